"""Runs the HAProxy configuration in front of three nodes. Only addresses are adapted."""

import contextlib
import itertools
import re
import shutil
import signal
import socket
import ssl
import subprocess
import time

import pytest
import yaml
from common import BINARY, ENVIRONMENT, ROOT, create_secrets, loopback_addresses, run, wait_until


@pytest.mark.skipif(not shutil.which("haproxy"), reason="haproxy is not installed")
@pytest.mark.parametrize("prefers_home", [False, True])
def test_a_client_that_connects_for_each_request_sees_no_error_while_a_node_stops(tmp_path, prefers_home):
    *addresses, balancer = loopback_addresses(4)
    hosts = dict(zip(("node-1", "node-2", "node-3"), addresses, strict=True))
    create_secrets(tmp_path, {name: f"{host},{balancer}" for name, host in hosts.items()})
    text = (ROOT / "deploy/haproxy/haproxy.cfg").read_text().replace("0.0.0.0", balancer)
    text, count = re.subn(r"server (node-\d) [\d.]+", lambda found: f"server {found[1]} {hosts[found[1]]}", text)
    assert count == len(re.findall(r"^ *server ", text, re.MULTILINE)) == 6
    if prefers_home:
        text = text.replace("# setenv", "setenv")
    (tmp_path / "haproxy.cfg").write_text(text)
    delay_ms = int(re.search(r"node.shutdown_delay_ms: (\d+)", text)[1])
    members = [{"name": name, "peer": f"{it}:17001", "client": f"{it}:7001"} for name, it in hosts.items()]
    ports = {"resp": 7001, "redis": 6379, "http": 8001, "peer": 17001}
    context = ssl.create_default_context(cafile=tmp_path / "ca.pem")
    key = (tmp_path / "admin.key").read_bytes().strip()

    def increment(counter):
        with context.wrap_socket(socket.create_connection((balancer, 6379), 30), server_hostname=balancer) as client:
            client.sendall(b"AUTH %s\r\nINCR counter-%d\r\n" % (key, counter))
            with client.makefile() as replies:
                return [replies.readline(), replies.readline()]

    def reached_address():
        with context.wrap_socket(socket.create_connection((balancer, 6379), 30), server_hostname=balancer) as client:
            client.sendall(b"AUTH %s\r\nCLIENT INFO\r\n" % key)
            with client.makefile() as replies:
                return re.search(r"laddr=([\d.]+)", "".join(replies.readline() for _ in range(3)))[1]

    with contextlib.ExitStack() as stack:

        def start(name, *command):
            log = stack.enter_context(open(tmp_path / f"{name}.log", "w"))
            process = subprocess.Popen(command, cwd=tmp_path, env=ENVIRONMENT, stdout=log, stderr=log)
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        nodes = []
        for name, host in hosts.items():
            config = {
                "node": {"name": name, "dir": name, "shutdown_delay_ms": delay_ms},
                "listen": {listener: f"{host}:{port}" for listener, port in ports.items()},
                "cluster": {"nodes": members, "shards": 1 if prefers_home else 3},
                "storage": {"disk_bytes_max": "1 GiB"},
                "tls": {"cert_file": f"{name}.pem", "key_file": f"{name}.key", "ca_file": "ca.pem", "peer": "require"},
                "auth": {"enabled": True, "admin_key_file": "admin.key"},
            }
            (tmp_path / f"{name}.yaml").write_text(yaml.safe_dump(config))
            run(BINARY, "config", "check", f"{name}.yaml", cwd=tmp_path)
            nodes.append(start(name, BINARY, "serve", f"--config={name}.yaml"))
        ready = (BINARY, "cluster", "ready", f"--address={addresses[0]}:7001")
        ready += ("--ca-file=ca.pem", "--token-file=admin.key")
        wait_until("the cluster is ready", lambda: run(*ready, cwd=tmp_path, check=False).returncode == 0, 60)
        start("haproxy", "haproxy", "-db", "-f", "haproxy.cfg")

        def accepts_connections():
            with socket.socket() as probe:
                return probe.connect_ex((balancer, 6379)) == 0

        wait_until("HAProxy listens", accepts_connections, 10)
        # Until a node has passed its first check, one failure removes it, which would make the stop
        # easier. Each node is checked within the first interval.
        time.sleep(1)
        reached = set()

        def reaches_expected_nodes():
            reached.clear()
            reached.update(reached_address() for _ in range(6))
            return len(reached) == (1 if prefers_home else 3)

        wait_until("the connections reach the expected nodes", reaches_expected_nodes, 30)
        stopped = addresses.index(min(reached))
        nodes[stopped].send_signal(signal.SIGTERM)
        deadline = time.monotonic() + 60
        # In each round, the counters reach all shards and the connections reach all nodes in service.
        for value in itertools.count(1):
            has_stopped = nodes[stopped].poll() is not None
            for counter in range(10):
                assert increment(counter) == ["+OK\n", f":{value}\n"]
            if has_stopped:
                break
            assert time.monotonic() < deadline, "the node does not stop"
        assert nodes[stopped].returncode == 0
        # The retries alone would hide most errors, so check that the probe removed the node first.
        log = (tmp_path / "haproxy.log").read_text()
        assert re.findall(r"^<\d>Server redis/(\S+) is DOWN.*?(?:code: (\d+)|$)", log, re.MULTILINE) == [
            (f"node-{stopped + 1}", "503")
        ], log
