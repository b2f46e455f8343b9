"""`litek8s migrate check` reads a generated Flux repository of two sizes. Each application has five files, one build by
kubectl and one release of a local chart. Figures are medians of three runs. Memory is the peak of the largest process.

Every object must be counted as working.
"""

import argparse
import json
import os
import subprocess
import tempfile
import time
from pathlib import Path
from statistics import median

from harness.client import Json
from harness.report import Row, Table, parse_options, write_result
from harness.waiting import expect

ROUNDS = int(os.environ.get("ROUNDS", 3))
# Of the smaller repository. Each has five files.
APPLICATIONS = int(os.environ.get("APPLICATIONS", 30))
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


def check(binary: Path, root: str, size: int) -> tuple[float, float, float]:
    """The seconds, the processor's seconds with kubectl and Helm, and the MiB of the largest process."""
    command = ["time", "-f", "%U %S %M", str(binary), "migrate", "check", "--offline", "-f", root, "--output=json"]
    began = time.monotonic()
    done = subprocess.run(command, capture_output=True, text=True, timeout=1800, check=False)
    seconds = time.monotonic() - began
    expect(done.returncode == 0, done.stdout[:2000] + done.stderr)
    works = json.loads(done.stdout)["works"]
    expect(works == dict.fromkeys(("Deployment", "Namespace", "Service"), size), works)
    user, system, kibibytes = map(float, done.stderr.split()[-3:])
    return seconds, user + system, kibibytes / 1024


def medians(binary: Path, size: int) -> list[float]:
    with tempfile.TemporaryDirectory() as root:
        write_repository(Path(root), size)
        return [median(column) for column in zip(*(check(binary, root, size) for _ in range(ROUNDS)), strict=True)]


def measure(binary: Path) -> Table:
    sizes = APPLICATIONS, 10 * APPLICATIONS
    seconds, cpu, memory = zip(*(medians(binary, size) for size in sizes), strict=True)
    rows = [Row("time", "s", seconds), Row("CPU time", "s", cpu), Row("peak memory", "MiB", memory)]
    return Table([f"{5 * size:,} files" for size in sizes], rows)


if __name__ == "__main__":
    write_result("migrate-check", parse_options(argparse.ArgumentParser(description=__doc__)), measure)
