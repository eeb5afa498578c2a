"""A new installation opens the Redis port, and an upgrade keeps it as it is."""

import json
import os
import re
import socket
import sys

import pytest
import yaml
from common import BINARY, ROOT, needs_helm, render_with_api, run, write

DEPLOY = ROOT / "deploy"


@pytest.mark.parametrize(
    "path",
    [
        "docker/Dockerfile",
        "docker/evenkeel.yaml",
        "docker/cluster.yaml",
        "docker/compose.yaml",
        "kubernetes/evenkeel.yaml",
    ],
)
def test_the_files_that_an_upgrade_replaces_keep_the_port_closed(path):
    assert not re.search(r"\b2?6379\b|redis:|sentinel", (DEPLOY / path).read_text())


def test_the_stack_opens_the_port_on_request_and_changes_no_instance():
    template = yaml.load((DEPLOY / "aws/cloudformation.yaml").read_text(), yaml.BaseLoader)
    assert template["Parameters"]["RedisEnabled"]["Default"] == "false"
    resources = template["Resources"]
    conditions = [it["Condition"] for it in resources.values() if "'6379'" in str(it)]
    assert conditions == ["HasRedisPort"] * 5 + ["HasSentinelPort"]
    assert "redis" not in str(resources["Fn::ForEach::Nodes"]).lower()


def test_only_the_first_installation_of_the_package_writes_the_configuration(packages, tmp_path):
    """Runs dpkg in a directory of its own, with mocks for the user database and systemd."""
    root, older, mocks = tmp_path / "root", tmp_path / "older", tmp_path / "bin"
    config = root / "etc/evenkeel/evenkeel.yaml"
    for name in ("getent", "systemctl"):
        write(mocks / name, "#!/bin/sh\n", 0o755)
    for directory in ("lib/dpkg", "lib/evenkeel", "log/evenkeel"):
        (root / "var" / directory).mkdir(parents=True)
    write(older / "DEBIAN/control", "Package: evenkeel\nVersion: 0.2.0\nArchitecture: all\n")
    write(older / "DEBIAN/conffiles", "/etc/evenkeel/evenkeel.yaml\n")
    write(older / "etc/evenkeel/evenkeel.yaml", "listen: {}\n")
    run("dpkg-deb", "--build", older)

    def dpkg(*arguments):
        options = (f"--root={root}", f"--log={tmp_path}/log", "--force-script-chrootless,not-root,depends")
        run("dpkg", *options, *arguments, env={"PATH": f"{mocks}:{os.environ['PATH']}:/usr/sbin:/sbin"})

    dpkg("--install", packages[1])
    assert yaml.safe_load(config.read_text())["listen"]["redis"] == "0.0.0.0:6379"
    dpkg("--purge", "evenkeel")
    assert not config.exists()
    for package in (tmp_path / "older.deb", packages[1]) * 2:
        dpkg("--install", package)
        assert config.read_text() == "listen: {}\n"


@needs_helm
def test_helm_opens_the_port_at_installation_and_keeps_its_state(api_server, tmp_path):
    def render(*options):
        """Returns the ConfigMap, and the port on which all resources agree."""
        found = render_with_api(tmp_path, *options)
        listen = yaml.safe_load(found["ConfigMap"]["data"]["evenkeel.yaml"])["listen"]
        ports = [int(listen["redis"].rpartition(":")[2])] if "redis" in listen else []
        (container,) = found["StatefulSet"]["spec"]["template"]["spec"]["containers"]
        assert [it["containerPort"] for it in container["ports"] if it["name"] == "redis"] == ports
        assert [it["port"] for it in found["Service"]["spec"]["ports"] if it["name"] == "redis"] == ports
        assert [it["port"] for it in found["NetworkPolicy"]["spec"]["ingress"][1]["ports"][3:]] == ports
        return found["ConfigMap"], ports

    def upgrade(*options):
        api_server["/api/v1/namespaces/test/configmaps/evenkeel"], ports = render("--is-upgrade", *options)
        return ports

    assert render()[1] == [6379]
    assert render("--set=config.listen.redis=0.0.0.0:6380")[1] == [6380]
    for setting in ("redis.enabled=false", "config.cluster.mode=redirect", "image.tag=0.2.0"):
        assert render(f"--set={setting}")[1] == [], setting
    # The values that --reuse-values takes from an older chart have no `redis`.
    reused = "--set=redis=null"
    assert upgrade() == upgrade() == upgrade(reused) == []
    assert upgrade("--set=redis.enabled=true") == upgrade() == upgrade(reused) == [6379]
    assert upgrade("--set=redis.enabled=false") == upgrade() == []


@needs_helm
def test_helm_refuses_the_port_in_redirect_mode():
    options = ("--kube-version=1.33.0", "--set=redis.enabled=true,config.cluster.mode=redirect")
    assert "needs proxy mode" in run("helm", "template", DEPLOY / "helm/evenkeel", *options, check=False).stderr


def test_the_role_opens_the_port_of_a_new_cluster_and_keeps_its_state(tmp_path):
    """Runs only the tasks that decide. Each case is one host."""
    opened, closed = "listen: {redis: '127.0.0.1:6379'}", "listen: {}"
    write(tmp_path / "older/releases/0/evenkeel", f"#!/bin/sh\necho '{closed}'\n", 0o755)
    write(tmp_path / "releases/0/evenkeel", f'#!/bin/sh\nexec "{BINARY}" "$@"\n', 0o755)
    with socket.create_server(("127.0.0.1", 0)) as busy, socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        # The cluster, the current configuration, the variables, and whether the port is open afterwards.
        cases = {
            "new": ("a", None, {}, True),
            "redirect": ("a", None, {"evenkeel_config": {"cluster": {"mode": "redirect"}}}, False),
            "same-port": ("a", None, {"evenkeel_resp_port": free.getsockname()[1]}, False),
            "busy": ("a", None, {"evenkeel_redis_port": busy.getsockname()[1]}, None),
            "closed": ("b", closed, {}, False),
            "joins-closed": ("b", None, {}, False),
            "opens": ("b", closed, {"evenkeel_redis_enabled": "true"}, True),
            "open": ("c", opened, {}, True),
            "joins-open": ("c", None, {}, True),
            "closes": ("c", opened, {"evenkeel_redis_enabled": False}, False),
            "rollback": ("c", opened, {"evenkeel_install_dir": str(tmp_path / "older")}, False),
            "limited": ("d", None, {}, False),
            "excluded": ("d", closed, {}, None),
        }
        shared = {
            "ansible_connection": "local",
            "ansible_python_interpreter": sys.executable,
            "evenkeel_install_dir": str(tmp_path),
            "evenkeel_tarball_file": {"stat": {"checksum": "0"}},
            "evenkeel_redis_port": free.getsockname()[1],
        }
        inventory = {group: {"hosts": {}, "vars": {**shared, "evenkeel_group": group}} for group in "abcd"}
        for host, (group, config, variables, _) in cases.items():
            inventory[group]["hosts"][host] = {"evenkeel_config_dir": str(tmp_path / host), **variables}
            if config:
                write(tmp_path / host / "evenkeel.yaml", config)
        tasks = [
            {"import_role": {"name": str(DEPLOY / "ansible/roles/evenkeel"), "tasks_from": "read_config"}},
            {"import_role": {"name": str(DEPLOY / "ansible/roles/evenkeel"), "tasks_from": "redis_port"}},
            {"debug": {"msg": "result {{ inventory_hostname }} {{ 'open' if evenkeel_opens_redis else 'closed' }}"}},
        ]
        write(tmp_path / "inventory.yaml", json.dumps(inventory))
        write(tmp_path / "play.yaml", json.dumps([{"hosts": "all", "gather_facts": False, "tasks": tasks}]))
        command = ("ansible-playbook", "--inventory=inventory.yaml", "--limit=!excluded", "play.yaml")
        output = run(*command, cwd=tmp_path, env={"ANSIBLE_PIPELINING": "1"}, check=False).stdout
    results = {host: state == "open" for host, state in re.findall(r'"result (\S+) (\w+)"', output)}
    assert results == {host: case[-1] for host, case in cases.items() if case[-1] is not None}, output
    assert re.search(r"\[busy\].*is in use. Change evenkeel_redis_port", output)
