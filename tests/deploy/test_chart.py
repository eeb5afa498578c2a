"""Runs real nodes and jobs from the chart's output. Only addresses and paths are adapted."""

import base64
import json
import re
import shutil
import signal
import ssl
import subprocess
import urllib.request

import pytest
import yaml
from common import BINARY, ENVIRONMENT, ROOT, create_secrets, loopback_addresses, run, wait_until

CHART = ROOT / "deploy/helm/evenkeel"
DOMAIN = "evenkeel-nodes.test.svc.cluster.local"


def render(*settings):
    """Returns the resources by kind and name."""
    options = [f"--set={setting}" for setting in settings]
    text = run("helm", "template", "evenkeel", CHART, "--namespace=test", "--kube-version=1.33.0", *options).stdout
    return {(it["kind"], it["metadata"]["name"]): it for it in yaml.safe_load_all(text) if it}


class Kubelet:
    """Turns a pod specification into a process, with a directory for each volume."""

    def __init__(self, directory, resources):
        self.directory = directory
        self.addresses = {f"evenkeel-{number}": address for number, address in enumerate(loopback_addresses(5))}
        self.processes = {}
        self.config = resources["ConfigMap", "evenkeel"]["data"]
        create_secrets(directory / "certs", self.addresses)
        run(BINARY, "key", "new", directory / "root.key")
        files = [path for path in (directory / "certs").iterdir() if path.name not in ("ca.key", "admin.key")]
        generated = resources["Secret", "evenkeel-admin"]["data"]
        self.secrets = {
            "evenkeel-tls": {path.name: path.read_bytes() for path in files},
            "evenkeel-admin": {name: base64.b64decode(value) for name, value in generated.items()},
            "root-key": {"root.key": (directory / "root.key").read_bytes()},
        }

    def adapt(self, text, pod, mounts):
        text = re.sub(rf"(evenkeel-\d)\.{DOMAIN}", lambda found: self.addresses[found[1]], text)
        text = text.replace("evenkeel.test.svc", self.addresses["evenkeel-0"])
        text = text.replace("0.0.0.0", self.addresses.get(pod, ""))
        paths = "|".join(mount["mountPath"] for mount in mounts)
        return re.sub(paths, lambda found: f"{self.directory / pod}{found[0]}", text)

    def mount(self, pod, spec, mounts):
        volumes = {volume["name"]: volume for volume in spec["volumes"]}
        for mount in mounts:
            target = self.directory / pod / mount["mountPath"].lstrip("/")
            volume = volumes.get(mount["name"], {})
            if "configMap" in volume:
                files = {name: self.adapt(text, pod, mounts).encode() for name, text in self.config.items()}
            elif "secret" in volume:
                files = self.secrets[volume["secret"]["secretName"]]
                if "items" in volume["secret"]:
                    files = {item["path"]: files[item["key"]] for item in volume["secret"]["items"]}
            else:
                (target / "lost+found").mkdir(parents=True, exist_ok=True)
                continue
            shutil.rmtree(target, ignore_errors=True)
            target.mkdir(parents=True)
            for name, contents in files.items():
                (target / name).write_bytes(contents)
                (target / name).chmod(volume.get("secret", {}).get("defaultMode", 0o644))

    def command(self, pod, spec):
        """Returns the arguments, the variables and the working directory of the pod's container."""
        (container,) = spec["containers"]
        assert "command" not in container
        mounts = container["volumeMounts"]
        variables = {}
        fields = {"metadata.name": pod, "spec.nodeName": "worker"}
        for variable in container["env"]:
            source = variable.get("valueFrom")
            value = fields[source["fieldRef"]["fieldPath"]] if source else variable["value"]
            variables[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], value)
        arguments = [self.adapt(argument, pod, mounts) for argument in container["args"]]
        variables = {name: self.adapt(value, pod, mounts) for name, value in variables.items()}
        return arguments, variables, self.adapt(container.get("workingDir", str(self.directory)), pod, mounts)

    def start(self, pod, spec):
        self.mount(pod, spec, spec["containers"][0]["volumeMounts"])
        arguments, variables, directory = self.command(pod, spec)
        with open(self.directory / f"{pod}.log", "a") as log:
            self.processes[pod] = subprocess.Popen(
                [BINARY, *arguments], env={**ENVIRONMENT, **variables}, cwd=directory, stdout=log, stderr=log
            )
        return self.processes[pod]

    def run_job(self, pod, spec):
        assert self.start(pod, spec).wait(300) == 0, (self.directory / f"{pod}.log").read_text()

    def stop(self, pod):
        self.processes[pod].send_signal(signal.SIGTERM)
        self.processes[pod].wait(60)

    def passes(self, pod, spec, probe):
        container = spec["containers"][0]
        request = container[probe]["httpGet"]
        (port,) = [port["containerPort"] for port in container["ports"] if port["name"] == request["port"]]
        url = f"{request['scheme'].lower()}://{self.addresses[pod]}:{port}{request['path']}"
        context = ssl.create_default_context(cafile=self.directory / "certs/ca.pem")
        opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
        )
        assert self.processes[pod].poll() is None, (self.directory / f"{pod}.log").read_text()
        try:
            return opener.open(url, timeout=10).status == 200
        except OSError:
            return False


@pytest.fixture
def kubelet(tmp_path):
    kubelet = Kubelet(tmp_path, render(*SETTINGS))
    yield kubelet
    for process in kubelet.processes.values():
        process.kill()
        process.wait()


# Few shards and a small volume keep the test quick.
SETTINGS = (
    "cluster.shards=10",
    "persistence.size=1Gi",
    "backup.enabled=true",
    "backup.keep=1",
    "encryption.secretName=root-key",
)


def test_the_chart_forms_a_cluster_scales_and_updates(kubelet):
    three, five = render(*SETTINGS), render(*SETTINGS, "replicas=5")
    template = three["StatefulSet", "evenkeel"]["spec"]["template"]
    assert five["StatefulSet", "evenkeel"]["spec"]["template"] == template, "scaling would restart the pods"
    assert five["ConfigMap", "evenkeel"] == three["ConfigMap", "evenkeel"]
    spec, pods = template["spec"], list(kubelet.addresses)

    def execute(*arguments, pod="evenkeel-0", check=True):
        return run(BINARY, *arguments, env=kubelet.command(pod, spec)[1], check=check)

    def start(names):
        for pod in names:
            kubelet.start(pod, spec)
        for pod in names:
            for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
                wait_until(f"{pod} passes its {probe}", lambda pod=pod, probe=probe: kubelet.passes(pod, spec, probe))

    def replicas():
        nodes = execute("cluster", "nodes", "--output=json", check=False).stdout
        return {node["name"]: node["votes"] for node in json.loads(nodes or "[]")}

    def write(key, pod):
        wait_until("a write succeeds", lambda: execute("set", key, key, pod=pod, check=False).returncode == 0, 30)

    start(pods[:3])
    keys = [f"key-{number}" for number in range(20)]
    for key in keys:
        write(key, "evenkeel-0")
    anonymous = {name: value for name, value in kubelet.command("evenkeel-0", spec)[1].items() if "TOKEN" not in name}
    assert run(BINARY, "get", keys[0], env=anonymous, check=False).returncode != 0

    start(pods[3:])
    wait_until("five nodes share the replicas", lambda: replicas() == dict.fromkeys(pods, 6))
    wait_until("the shards have settled", lambda: execute("cluster", "status", check=False).returncode == 0)

    for pod in reversed(pods):
        kubelet.stop(pod)
        write(f"while-{pod}-restarts", pods[pods.index(pod) - 1])
        start([pod])

    backup = three["CronJob", "evenkeel-backup"]["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    backups = kubelet.directory / "backup/backups"
    backups.mkdir(parents=True)
    (backups / "evenkeel-20200101T000000Z.backup").touch()
    kubelet.run_job("backup", backup)
    (file,) = backups.glob("*.backup")
    assert keys[0].encode() not in file.read_bytes()
    assert (
        "25 keys" in run(BINARY, "snapshot", "verify", file, "--backup-key-file", kubelet.directory / "root.key").stdout
    )

    shrink = render(*SETTINGS, "scaleDown.forceJob=true")["Job", "evenkeel-pre-upgrade"]
    kubelet.run_job("scale-down", shrink["spec"]["template"]["spec"])
    for pod in pods[3:]:
        kubelet.stop(pod)
    assert replicas() == dict.fromkeys(pods[:3], 10)
    assert [execute("get", key, pod="evenkeel-2").stdout for key in keys] == keys


@pytest.mark.parametrize("setting", ["replicas=33", "replicas=2", "persistence.size=20GB", "replica=3"])
def test_invalid_values_are_refused(setting):
    assert run("helm", "template", CHART, "--kube-version=1.33.0", f"--set={setting}", check=False).returncode != 0


def test_the_zone_is_passed_only_on_request():
    assert "EVENKEEL_NODE_ZONE" not in str(render())
    assert "EVENKEEL_NODE_ZONE" in str(render("replicas=32", "zoneFromPodLabel=true"))


def test_the_operator_resources_fit_the_rest_of_the_chart():
    resources = render("tls.certManager.enabled=true", "metrics.serviceMonitor=true", "metrics.alertRules=true")
    rules = yaml.safe_load((ROOT / "deploy/monitoring/alerts.yml").read_text())
    assert resources["PrometheusRule", "evenkeel"]["spec"] == rules
    monitor = resources["ServiceMonitor", "evenkeel"]["spec"]
    assert monitor["selector"]["matchLabels"] == resources["Service", "evenkeel-nodes"]["metadata"]["labels"]
    certificate = resources["Certificate", "evenkeel"]["spec"]
    assert monitor["endpoints"][0]["tlsConfig"]["serverName"] in certificate["dnsNames"]
    assert "urn:evenkeel:node:evenkeel-31" in certificate["uris"] and f"*.{DOMAIN}" in certificate["dnsNames"]
