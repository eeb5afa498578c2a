"""What the deployment tests share. EVENKEEL_TEST_BINARY names the binary under test."""

import itertools
import os
import socket
import ssl
import subprocess
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
BINARY = str(Path(os.environ.get("EVENKEEL_TEST_BINARY", ROOT / "target/debug/evenkeel")).resolve())
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("EVENKEEL_")}
# Without cached bytecode, Ansible compiles its modules again for each task and host.
ENVIRONMENT.pop("PYTHONDONTWRITEBYTECODE", None)
NETWORKS = itertools.count(1)


def run(*arguments, check=True, env=None, **options):
    result = subprocess.run(
        [str(argument) for argument in arguments],
        env={**ENVIRONMENT, **(env or {})},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
        **options,
    )
    assert not check or result.returncode == 0, f"{arguments}: {result.returncode}\n{result.stdout}\n{result.stderr}"
    return result


def wait_until(what, condition, seconds=180):
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.2)


def loopback_addresses(count):
    """Returns addresses that no other test uses, so that every node can have the standard ports."""
    network = f"127.77.{next(NETWORKS)}"
    return [f"{network}.{number + 1}" for number in range(count)]


def create_secrets(directory, hosts):
    """Creates a CA, an admin key, and a certificate for each node name in `hosts`."""
    run(BINARY, "certs", "ca", "--dir", directory)
    for name, host in hosts.items():
        run(BINARY, "certs", "node", name, "--host", host, "--dir", directory)
    run(BINARY, "auth", "key", "new-admin", directory / "admin.key")


def selects_database(host, secrets, port=6379):
    """Returns whether the admin can select database 15 over TLS, with the certificate of node-1."""
    context = ssl.create_default_context(cafile=secrets / "ca.pem")
    context.load_cert_chain(secrets / "node-1.pem", secrets / "node-1.key")
    with context.wrap_socket(socket.create_connection((host, port), 30), server_hostname=host) as connection:
        connection.sendall(b"AUTH %s\r\nSELECT 15\r\n" % (secrets / "admin.key").read_bytes().strip())
        with connection.makefile() as replies:
            return [replies.readline(), replies.readline()] == ["+OK\n"] * 2


def build_packages(directory):
    # The default levels take several times as long for a debug binary.
    fastest = {"GZIP": "-1", "DPKG_DEB_COMPRESSOR_LEVEL": "1"}
    run("cargo", "xtask", "dist", "--binary", BINARY, "--out", directory, cwd=ROOT, env=fastest)
    return next(directory.glob("*.tar.gz")), next(directory.glob("*.deb"))
