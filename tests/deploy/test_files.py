"""Properties of the deployment files whose platforms do not run in the tests."""

import re
import shlex
import signal
import subprocess
from fnmatch import fnmatch

import pytest
import yaml
from common import ROOT, run


def read(path):
    return (ROOT / path).read_text()


def unit_values(key):
    return re.findall(rf"^{key}=(.*)", read("deploy/evenkeel.service"), re.MULTILINE)


def test_the_health_checks_ignore_shards_without_a_leader():
    for path in ("aws/cloudformation.yaml", "aws/terraform/network.tf", "kubernetes/evenkeel.yaml"):
        assert set(re.findall(r"/readyz[?=\w]*", read(f"deploy/{path}"))) == {"/readyz?scope=node"}, path
    assert '"health", "--node"' in read("deploy/docker/Dockerfile")


def test_an_aws_node_serves_until_the_balancer_has_removed_it_and_stops_within_the_timeout():
    delay_s = int(re.search(r"shutdown_delay_ms: (\d+)", read("deploy/aws/setup-node"))[1]) / 1000
    for path, pattern in (
        ("cloudformation.yaml", r"IntervalSeconds: (\d+).*?UnhealthyThresholdCount: (\d+)"),
        ("terraform/network.tf", r"interval += (\d+).*?unhealthy_threshold += (\d+)"),
    ):
        checks = re.findall(pattern, read(f"deploy/aws/{path}"), re.DOTALL)
        assert max(int(interval) * int(threshold) for interval, threshold in checks) + 5 <= delay_s, path
    assert delay_s + 45 + 10 <= int(unit_values("TimeoutStopSec")[0])


def test_read_only_containers_have_a_temporary_directory():
    services = yaml.safe_load(read("deploy/docker/compose.yaml"))["services"]
    assert all("/tmp" in it["volumes"] for it in services.values() if it.get("read_only"))


def test_the_unit_may_write_the_documented_log_files():
    documented = set(re.findall(r"/var/log/(\w+)/", read("docs/operations/logging.md")))
    assert documented == set(unit_values("LogsDirectory"))


def test_the_unit_sends_sighup_with_only_a_shell():
    command = shlex.split(unit_values("ExecReload")[-1])
    assert command[0] == "/bin/sh"
    # The signal stays ignored if the tests run under nohup, unless the child resets it.
    script = ["env", "--default-signal=HUP", "sh", "-c", "echo; read -r line"]
    with subprocess.Popen(script, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as node:
        node.stdout.readline()
        run(*command, env={"MAINPID": str(node.pid), "PATH": "/nonexistent"})
    assert node.returncode == -signal.SIGHUP


@pytest.mark.parametrize("file", [".gitignore", ".dockerignore"])
def test_the_secrets_that_the_documentation_creates_are_ignored(file):
    patterns = [line.removeprefix("**").removeprefix("/") for line in read(file).splitlines()]
    for name in ("certs", "ca.key", "admin.key", "backup.key", "token", "cluster.backup", "terraform.tfstate"):
        assert any(fnmatch(name, pattern) for pattern in patterns), name
