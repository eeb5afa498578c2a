"""Every deployment file gives a node the time that it is configured to take to stop."""

import json
import math
import re

import pytest
import yaml
from common import BINARY, ROOT, needs_helm, run, write

MARGIN_S = 10
# The value of `config` or `evenkeel_config`, and the seconds that the node may need.
CASES = [
    ({"node": {"shutdown_delay_ms": 0}}, 45),
    ({"node": {"shutdown_delay_ms": "1m", "shutdown_timeout_ms": "1s"}}, 105),
    ({"node": {"shutdown_delay_ms": "1m 30s", "shutdown_timeout_ms": "300_000"}}, 390),
    ({"node": {"shutdown_delay_ms": "090000", "shutdown_timeout_ms": "1.5 Minutes500ms 500000us"}}, 181),
    ({"node.shutdown_delay_ms": "20sec", "Node": {"Shutdown-Timeout-MS": "0.5h"}}, 1820),
    ({"node": {"shutdown_delay_ms": 600000, "shutdown_timeout_ms": 3600000}}, 4200),
]


def render(directory, config, check=True):
    write(directory / "values.yaml", json.dumps({"config": config}))
    options = ("--kube-version=1.33.0", f"--values={directory}/values.yaml")
    return run("helm", "template", "evenkeel", ROOT / "deploy/helm/evenkeel", *options, check=check)


@needs_helm
@pytest.mark.parametrize(("config", "seconds"), CASES)
def test_the_chart_reads_the_settings_as_the_node_does(config, seconds, tmp_path):
    resources = {it["kind"]: it for it in yaml.safe_load_all(render(tmp_path, config).stdout) if it}
    pod = resources["StatefulSet"]["spec"]["template"]["spec"]
    assert pod["terminationGracePeriodSeconds"] == seconds + MARGIN_S
    (container,) = pod["containers"]
    # The variable would override the file.
    assert "EVENKEEL_NODE_SHUTDOWN_DELAY_MS" not in str(container["env"])

    write(tmp_path / "node.yaml", json.dumps(config))
    node = yaml.safe_load(run(BINARY, "config", "show", tmp_path / "node.yaml").stdout)["node"]
    stop_s = max(45, node["shutdown_timeout_ms"] / 1000)
    assert math.ceil(node["shutdown_delay_ms"] / 1000 + stop_s) == seconds
    probe = container["startupProbe"]
    assert probe["periodSeconds"] * probe["failureThreshold"] == 3600 + 4 * (stop_s - 45)


@needs_helm
@pytest.mark.parametrize("value", ["soon", "", "1m 30", "5 ms later", -1, 1.5, True, [1]])
def test_the_chart_names_the_key_that_it_cannot_read(value, tmp_path):
    result = render(tmp_path, {"node": {"shutdown_timeout_ms": value}}, check=False)
    assert result.returncode != 0 and "`config.node.shutdown_timeout_ms` is" in result.stderr


def test_the_role_derives_the_stop_timeout_from_both_settings(tmp_path):
    """Runs only the task that reads the settings. Each case is one host."""
    # This release has no `config show`.
    write(tmp_path / "older/evenkeel", "#!/bin/sh\nexit 2\n", 0o755)
    (tmp_path / "evenkeel").symlink_to(BINARY)
    cases = [(tmp_path, *it) for it in CASES] + [(tmp_path / "older", {}, 45)]
    hosts = {}
    for number, (release, config, _) in enumerate(cases):
        write(tmp_path / f"{number}/evenkeel.yaml", json.dumps(config))
        hosts[f"host{number}"] = {"release": str(release), "evenkeel_config_dir": str(tmp_path / str(number))}
    tasks = [
        {"import_role": {"name": str(ROOT / "deploy/ansible/roles/evenkeel"), "tasks_from": "effective_config"}},
        {"debug": {"msg": "{{ inventory_hostname }} stops in {{ evenkeel_stop_timeout_s }}"}},
    ]
    write(tmp_path / "inventory.yaml", json.dumps({"all": {"hosts": hosts}}))
    write(tmp_path / "play.yaml", json.dumps([{"hosts": "all", "gather_facts": False, "tasks": tasks}]))
    variables = {"evenkeel_release_dir": "{{ release }}", "ansible_python_interpreter": "{{ ansible_playbook_python }}"}
    options = ("--inventory=inventory.yaml", "--connection=local", f"--extra-vars={json.dumps(variables)}")
    output = run("ansible-playbook", *options, "play.yaml", cwd=tmp_path, env={"ANSIBLE_PIPELINING": "1"}).stdout
    for host, (*_, seconds) in zip(hosts, cases, strict=True):
        assert f'"{host} stops in {max(90, seconds + MARGIN_S)}"' in output


@pytest.mark.parametrize(
    ("path", "pattern"),
    [
        ("deploy/docker/compose.yaml", r"stop_grace_period: (\d+)s"),
        ("docs/deployment/docker.md", r"--stop-timeout (\d+)"),
        ("deploy/ansible/roles/evenkeel/tasks/restart.yaml", r"TERM/(\d+)/"),
    ],
)
def test_a_fixed_timeout_covers_the_largest_settings(path, pattern):
    def largest_s(key):
        error = run(BINARY, "config", "show", env={f"EVENKEEL_NODE_SHUTDOWN_{key}_MS": "7d"}, check=False).stderr
        return int(re.search(r"must be \d+ to (\d+)", error)[1]) / 1000

    timeout_s = int(re.search(pattern, (ROOT / path).read_text())[1])
    assert largest_s("DELAY") + largest_s("TIMEOUT") + MARGIN_S <= timeout_s
