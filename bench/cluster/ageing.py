"""What a control plane still holds after five rounds, each of which creates and deletes ten namespaces with a Job, a
Service, a policy and a CustomResourceDefinition. Two simulated nodes report the pods. The heap is the anonymous
proportional set size of the server with its monitoring, or of etcd and upstream's three programs.
"""

import argparse
import contextlib
import os
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from ageing_nodes import IMAGE, Nodes
from cluster_server import Server
from harness.client import Client, Json
from harness.cluster import scratch_directory
from harness.processes import mebibytes, processes
from harness.programs import BUSYBOX, TOOLS
from harness.report import UPSTREAM, Row, Table, parse_options, write_result
from harness.upstream_cluster import Settings, UpstreamCluster
from harness.waiting import eventually, wait_for

DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
ROUNDS, APPLICATIONS = 5, 10
# In seconds: after the start and after a round; after the last round; the most that a round may take.
PAUSE, QUIET, TIMEOUT = 12, 600, 1800
GROUP = "example.org"


def install(api: Client, name: str, pods: int) -> None:
    """A namespace with a Secret, a policy, a Service, a Job, and an object of a kind of its own."""

    def create(version: str, plural: str, kind: str, **fields: Json) -> None:
        path = f"/{'apis' if '/' in version else 'api'}/{version}/namespaces/{name}/{plural}"
        body = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}
        # A new kind is not served at once.
        eventually(f"{kind} {name} to be accepted", lambda: api.send("POST", path, body))

    api.send("POST", "/api/v1/namespaces", {"metadata": {"name": name, "labels": {"churn": "yes"}}})
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    names = {"plural": "things", "kind": "Thing"}
    spec = {"group": f"{name}.{GROUP}", "scope": "Namespaced", "names": names, "versions": [version]}
    metadata = {"name": f"things.{name}.{GROUP}", "labels": {"churn": "yes"}}
    api.send("POST", DEFINITIONS, {"metadata": metadata, "spec": spec})
    create("v1", "secrets", "Secret", stringData={"a": "b"})
    policy: Json = {"podSelector": {}, "ingress": [{"from": [{"podSelector": {}}]}]}
    create("networking.k8s.io/v1", "networkpolicies", "NetworkPolicy", spec=policy)
    create("v1", "services", "Service", spec={"selector": {"app": name}, "ports": [{"port": 80}]})
    volumes = [{"name": "scratch", "emptyDir": {}}, {"name": "secret", "secret": {"secretName": name}}]
    mounts = [{"name": volume, "mountPath": f"/{volume}"} for volume in ("scratch", "secret")]
    container = {"name": "app", "image": IMAGE, "args": ["sh", "-c", "echo done"], "volumeMounts": mounts}
    template = {"spec": {"restartPolicy": "Never", "volumes": volumes, "containers": [container]}}
    create("batch/v1", "jobs", "Job", spec={"completions": pods, "template": template})
    create(f"{name}.{GROUP}/v1", "things", "Thing")


def churn(api: Client, nodes: Nodes, number: int, pods: int) -> None:
    """One round. Every name is new."""

    def until_none(what: str, path: str, counts: Callable[[Json], bool] = bool) -> None:
        def is_over() -> bool:
            nodes.check()
            answer = api.call("GET", path)
            return answer.ok and not any(map(counts, answer.body["items"]))

        wait_for(what, is_over, TIMEOUT, interval=1)

    names = [f"app-{number}-{application}" for application in range(APPLICATIONS)]
    for name in names:
        install(api, name, pods // APPLICATIONS)
    until_none("the Jobs to complete", "/apis/batch/v1/jobs", lambda job: "completionTime" not in job["status"])
    for name in names:
        api.send("DELETE", f"/api/v1/namespaces/{name}")
    until_none("the namespaces to go", "/api/v1/namespaces?labelSelector=churn")
    api.send("DELETE", f"{DEFINITIONS}?labelSelector=churn")
    until_none("the definitions to go", f"{DEFINITIONS}?labelSelector=churn")


def measure(kubeconfig: Path, pods: int) -> list[float]:
    """The heap at the start, after each round and after the quiet time; then the series of deleted kinds."""
    # The programs of a control plane run in its directory.
    directory = next(parent for parent in kubeconfig.parents if any(parent.glob("*.log"))).resolve()
    programs = list(processes(lambda process: (process / "cwd").readlink() == directory))
    figures = []
    with contextlib.closing(Nodes(kubeconfig)) as nodes:

        def record(after: float) -> None:
            time.sleep(after)
            nodes.check()
            heaps = [mebibytes(program / "smaps_rollup", "Pss_Anon") for program in programs]
            if not heaps or not all(heaps):
                raise ChildProcessError(f"a program has ended: see the logs in {directory}")
            figures.append(sum(heaps))
            print(f"{len(programs)} programs: {sum(heaps):.1f} MiB", file=sys.stderr)

        record(PAUSE)
        for number in range(ROUNDS):
            churn(Client(kubeconfig), nodes, number, pods // ROUNDS)
            record(PAUSE)
        record(QUIET - PAUSE)
    series = Client(kubeconfig).send("GET", "/metrics").splitlines()
    return [*figures, sum(GROUP in line for line in series)]


def compare(binary: Path, pods: int) -> Table:
    with ThreadPoolExecutor() as threads, contextlib.ExitStack() as cleanup:
        upstream = UpstreamCluster(Settings(), BUSYBOX, scratch_directory(cleanup), cleanup)
        ours = Server(binary, scratch_directory(cleanup), cleanup, grace_period=3600)
        runs = [threads.submit(measure, cluster.kubeconfig, pods) for cluster in (ours, upstream)]
        start, *rounds, quiet, series = map(list, zip(*(run.result() for run in runs), strict=True))
    rows = [Row(f"heap after {pods // ROUNDS * n:,} Job pods", "MiB", pair) for n, pair in enumerate(rounds, 1)]
    rows.append(Row(f"heap after {QUIET // 60} quiet minutes", "MiB", quiet))
    return Table(UPSTREAM, [Row("heap at the start", "MiB", start), *rows, Row("series of deleted kinds", "", series)])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    step = ROUNDS * APPLICATIONS
    parser.add_argument("--pods", type=int, default=2000, help=f"the pods of all Jobs, a multiple of {step}")
    options = parse_options(parser)
    if options.pods <= 0 or options.pods % step:
        sys.exit(f"--pods must be a multiple of {step}")
    if os.geteuid() != 0 or not (TOOLS / "upstream/bin/kube-apiserver").exists():
        sys.exit("upstream's control plane needs root, and the programs of `scripts/tools.sh bench`")
    write_result("ageing", options, lambda binary: compare(binary, options.pods))


if __name__ == "__main__":
    main()
