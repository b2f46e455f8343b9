"""Runs the same images and pods on a litek8s node and under upstream's kubelet with containerd, and compares what the
containers see and the pods' statuses. A difference needs a line in node/differences.txt."""

import argparse
import contextlib
import functools
import json
import re
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

import pulls
from harness.client import Json, condition
from harness.cluster import Cluster, DevCluster
from harness.hosts import leave_network
from harness.objects import manifest
from harness.programs import prepare_process
from harness.upstream_cluster import Settings, UpstreamCluster
from harness.waiting import eventually, expect
from node_cases import FILES, PODS, write_images

# Values by `POD KEY`.
Observations = dict[str, str]


def final_status(pod: Json) -> Observations:
    """Raises while the pod is on its way."""
    status, ready = pod["status"], condition(pod, "Ready").get("status")
    fields = {key: status.get(key) for key in ("phase", "reason", "qosClass")}
    if not status.get("reason"):
        [(state, details)] = status["containerStatuses"][0]["state"].items()
        serves = ready == "True" and "readinessProbe" in pod["spec"]["containers"][0]
        is_stuck = state == "waiting" and details["reason"].endswith("Error")
        expect(status["phase"] in ("Succeeded", "Failed") or serves or is_stuck, (pod["metadata"]["name"], status))
        fields |= {"ready": ready, "state": (state, details.get("reason"), details.get("exitCode"))}
        if details.get("reason") == "Error":
            fields["message"] = details.get("message")
    return {key: json.dumps(value) for key, value in fields.items()}


def observe(cluster: Cluster, directory: Path, log: Callable[[str], str]) -> Observations:
    def statuses() -> dict[str, Observations]:
        pods = json.loads(cluster.kubectl("get", "--raw=/api/v1/namespaces/default/pods"))["items"]
        return {pod["metadata"]["name"]: final_status(pod) for pod in pods}

    def printed(name: str) -> Observations:
        found = {key: value for key, _, value in (line.partition(": ") for line in log(name).splitlines())}
        expect("complete" in found, found)
        return found

    cluster.create(*(manifest("v1/Pod", name, spec) for name, spec in PODS.items()))
    observations: Observations = {}
    for name, status in eventually("the pods' results", statuses).items():
        if status["phase"] == '"Succeeded"':
            status |= eventually(f"the log of {name}", functools.partial(printed, name))
        observations |= {f"{name} {key}": value for key, value in status.items()}
    expect("image-plain complete" in observations, observations)
    return observations | pulls.observe(cluster, directory)


def on_litek8s(binary: Path, images: Path) -> Observations:
    leave_network()
    with contextlib.ExitStack() as cleanup:
        registries = f"--private-registry={pulls.write_registries_yaml(images.parent)}"
        cluster = DevCluster(binary, cleanup, "node").up("nodes: 1", registries, image=images)
        return observe(cluster, images.parent, lambda pod: cluster.kubectl("logs", pod, "--container=c"))


def on_upstream(images: Path) -> Observations:
    def log(pod: str) -> str:
        files = images.parent.glob(f"node-1/log/pods/default_{pod}_*/c/0.log")
        # Each line begins with its time, its stream and a tag.
        return re.sub(r"(?m)^(\S+ ){3}", "", "".join(file.read_text() for file in files))

    with contextlib.ExitStack() as cleanup:
        settings = Settings(kubelet_flags=("--cluster-domain=cluster.local", "--registry-qps=0"))
        cluster = UpstreamCluster(settings, images, images.parent, cleanup)
        try:
            cluster.add_nodes(1)
            [node] = cluster.nodes.values()
            pulls.write_hosts_toml(images.parent, node.directory)
            return observe(cluster, images.parent, log)
        except Exception:
            cluster.describe()
            raise


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="litek8s")
    binary = parser.parse_args().binary.resolve()
    prepare_process()
    with tempfile.TemporaryDirectory(prefix="litek8s-node-", dir="/var/tmp") as directory:
        images = write_images(Path(directory))
        ours, theirs = on_litek8s(binary, images), on_upstream(images)
    keys = sorted(ours | theirs)
    differences = [f"{x}: {ours.get(x)} here, {theirs.get(x)} upstream" for x in keys if ours.get(x) != theirs.get(x)]
    known = [line for line in (FILES / "differences.txt").read_text().splitlines() if line and line[0] != "#"]
    unexplained = [line for line in differences if not any(re.search(pattern, line) for pattern in known)]
    summary = f"{len(PODS)} pods, {len(keys)} values, {len(differences)} differ, {len(unexplained)} without a reason"
    print(*unexplained, f"node: {summary}", f"node: {pulls.summary(ours, theirs)}", sep="\n")
    sys.exit(bool(unexplained))


if __name__ == "__main__":
    main()
