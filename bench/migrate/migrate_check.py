"""`litek8s migrate check` reads a generated Flux repository, and a running cluster. Each application of the repository
has five files, one build by kubectl and one release of a local chart. Each workload of the cluster is a Deployment with
its ReplicaSet, a pending pod and a Service, and `kubectl get deployments,services -A -o json` is the comparison.
Figures are medians of three runs. Memory is the peak of the largest process.

Every object must be counted as working.
"""

import argparse
import json
import os
import subprocess
import tempfile
import time
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from harness.client import Client, Json
from harness.cluster import scratch_directory
from harness.programs import KUBECTL
from harness.report import Row, Table, parse_options, write_result
from harness.servers import Servers, free_ports
from harness.waiting import expect, wait_for

ROUNDS = int(os.environ.get("ROUNDS", 3))
# Of the smaller repository. Each has five files.
APPLICATIONS = int(os.environ.get("APPLICATIONS", 30))
WORKLOADS = 100, 1000
WORKLOADS_PER_NAMESPACE = 50
SOURCE = {"kind": "GitRepository", "name": "lab"}
DEPLOYMENT = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: "{{ .Values.image }}"}]}
"""


@dataclass(frozen=True)
class Run:
    seconds: float
    # With that of its children, such as kubectl and Helm.
    cpu_seconds: float
    mebibytes: float
    output: Json


def manifest(version: str, kind: str, name: str, **spec: object) -> Json:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}


def flux(name: str, path: str, **spec: object) -> Json:
    return manifest("kustomize.toolkit.fluxcd.io/v1", "Kustomization", name, path=path, sourceRef=SOURCE, **spec)


def application(name: str) -> dict[str, Json]:
    variables = {"substitute": {"APP": name, "PORT": "80"}}
    release = {"chart": {"spec": {"chart": "chart", "sourceRef": SOURCE}}, "values": {"image": "${APP}"}}
    return {
        "flux.yaml": flux(name, f"apps/{name}/app", targetNamespace=name, postBuild=variables),
        "app/kustomization.yaml": {"resources": ["namespace.yaml", "service.yaml", "release.yaml"]},
        "app/namespace.yaml": manifest("v1", "Namespace", "_"),
        "app/service.yaml": manifest("v1", "Service", "web", ports=[{"port": "${PORT}"}]),
        "app/release.yaml": manifest("helm.toolkit.fluxcd.io/v2", "HelmRelease", name, **release),
    }


def write_repository(root: Path, size: int) -> None:
    names = [f"app-{number}" for number in range(size)]
    files: dict[str, Json | str] = {
        "cluster.yaml": flux("apps", "apps"),
        "apps/kustomization.yaml": {"resources": [f"{name}/flux.yaml" for name in names]},
        "chart/Chart.yaml": {"apiVersion": "v2", "name": "web", "version": "1.0.0"},
        "chart/templates/deployment.yaml": DEPLOYMENT,
    }
    files |= {f"apps/{name}/{path}": content for name in names for path, content in application(name).items()}
    for path, content in files.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(content if isinstance(content, str) else json.dumps(content))


def timed(*command: str | Path) -> Run:
    began = time.monotonic()
    command = "time", "-f", "%U %S %M", *command
    done = subprocess.run(command, capture_output=True, text=True, timeout=1800, check=False)
    seconds = time.monotonic() - began
    expect(done.returncode == 0, done.stdout[:2000] + done.stderr)
    user, system, kibibytes = map(float, done.stderr.split()[-3:])
    return Run(seconds, user + system, kibibytes / 1024, json.loads(done.stdout))


def medians(runs: list[Run]) -> list[float]:
    return [
        median(run.seconds for run in runs),
        median(run.cpu_seconds for run in runs),
        median(run.mebibytes for run in runs),
    ]


def of_repository(binary: Path, size: int) -> list[float]:
    with tempfile.TemporaryDirectory() as root:
        write_repository(Path(root), size)
        runs = [timed(binary, "migrate", "check", "--offline", "-f", root, "--output=json") for _ in range(ROUNDS)]
    works = dict.fromkeys(("Deployment", "Namespace", "Service"), size)
    expect(all(run.output["works"] == works for run in runs), runs)
    return [5 * size, *medians(runs)]


def create_workloads(client: Client, size: int) -> None:
    for number in range(size):
        name, namespace = f"app-{number}", f"team-{number // WORKLOADS_PER_NAMESPACE}"
        if number % WORKLOADS_PER_NAMESPACE == 0:
            client.send("POST", "/api/v1/namespaces", manifest("v1", "Namespace", namespace))
        labels = {"app": name}
        container = {"name": "web", "image": "example.org/web:1", "ports": [{"containerPort": 80}]}
        template = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
        deployment = manifest("apps/v1", "Deployment", name, selector={"matchLabels": labels}, template=template)
        client.send("POST", f"/apis/apps/v1/namespaces/{namespace}/deployments", deployment)
        service = manifest("v1", "Service", name, selector=labels, ports=[{"port": 80}])
        client.send("POST", f"/api/v1/namespaces/{namespace}/services", service)
    wait_for("the pods", lambda: len(client.call("GET", "/api/v1/pods").body["items"]) == size, interval=1)


def of_cluster(binary: Path, size: int) -> list[float]:
    checks, lists = [], []
    with ExitStack() as cleanup:
        server = Servers(scratch_directory(cleanup), cleanup)
        server.flags = ["--advertise-address=127.0.0.1"]
        kubeconfig = server.litek8s(binary, *free_ports(2))
        wait_for("the server", lambda: server.is_ready(kubeconfig))
        create_workloads(Client(kubeconfig), size)
        flags = f"--kubeconfig={kubeconfig}", "--output=json"
        for _ in range(ROUNDS):
            checks.append(timed(binary, "migrate", "check", *flags))
            lists.append(timed(KUBECTL, "get", "deployments,services", "-A", f"--cache-dir={server.directory}", *flags))
    for check in checks:
        expect(check.output["works"]["Deployment"] == size and not check.output["findings"], check.output)
    seconds, cpu_seconds, mebibytes = medians(checks)
    of_kubectl = median(run.cpu_seconds for run in lists)
    return [size, seconds, cpu_seconds, mebibytes, of_kubectl, cpu_seconds / of_kubectl]


def measure(binary: Path) -> Table:
    costs = [("… time", "s"), ("… CPU time", "s"), ("… peak memory", "MiB")]
    names = [("files in the repository", ""), *costs, ("workloads in the cluster", ""), *costs]
    names += [("… CPU time of `kubectl get`", "s"), ("… CPU time, relative to `kubectl get`", "×")]
    sizes = zip((APPLICATIONS, 10 * APPLICATIONS), WORKLOADS, strict=True)
    small, large = (of_repository(binary, files) + of_cluster(binary, workloads) for files, workloads in sizes)
    rows = [Row(what, unit, values) for (what, unit), *values in zip(names, small, large, strict=True)]
    return Table(["small", "large"], rows)


if __name__ == "__main__":
    write_result("migrate-check", parse_options(argparse.ArgumentParser(description=__doc__)), measure)
