"""Measures pods on a trusted LAN beside upstream's routed pod network. Writes trusted-lan.md; asserts no speed."""

import contextlib
import json
import statistics
import subprocess
import time
from pathlib import Path

from harness.cluster import Cluster, DevCluster
from harness.objects import busybox, manifest
from harness.programs import KUBELET, run
from harness.report import RATIO_HEADER, cells, main, number
from harness.upstream_cluster import upstream_with_defaults
from harness.waiting import eventually, expect

NODES = ("node-1", "node-2")
ROUTED_PROTOCOL = "119"
ROUNDS, SECONDS, TARGET = 7, 3, 0.8

METHOD = f"""## Method

`make bench BENCH_ARGS="--part trusted-lan"`. Both clusters run at the same time, each with two nodes on one switch and
one pod on each node. iperf3 sends one TCP stream for {SECONDS} s from pod to pod. The clusters take turns, and each
figure is the median of {ROUNDS} rounds. Upstream's nodes have a bridge, routes to each other and kube-proxy in iptables
mode. The links are veth pairs, so the figures measure processor time, not a network card.

Both paths are entirely in the kernel. litek8s' packets pass more nftables chains and routing rules: those that guard
the pods' addresses, and those of VIPs and DNS. No single one of them accounts for the difference.
"""


class Stream:
    """A pod on each of two nodes, and iperf3's server in the second."""

    def __init__(self, cluster: Cluster, cleanup: contextlib.ExitStack) -> None:
        cluster.create(*(manifest("v1/Pod", node, busybox() | {"nodeName": node}) for node in NODES))
        cluster.kubectl("wait", "--for=condition=Ready", "--timeout=120s", "pod", *NODES)
        (_, self._client), (self._address, network) = map(cluster.find_pod, NODES)
        server = subprocess.Popen(["nsenter", f"--net={network}", "iperf3", "--server"], stdout=subprocess.DEVNULL)
        cleanup.callback(server.wait)
        cleanup.callback(server.kill)
        eventually("a first transfer", lambda: self.megabytes_per_second(1))

    def megabytes_per_second(self, seconds: int = SECONDS) -> float:
        flags = f"--client={self._address}", f"--time={seconds}", "--connect-timeout=2000", "--json"
        result = json.loads(run("nsenter", f"--net={self._client}", "iperf3", *flags))
        expect("error" not in result, result.get("error"))
        # The server needs a moment before it takes the next client.
        time.sleep(0.2)
        return float(result["end"]["sum_received"]["bits_per_second"]) / 8e6


def expect_routed(cluster: DevCluster) -> None:
    """Asks the kernel, because the API is out of reach once this process is in upstream's network."""
    for node in NODES:
        routes = cluster.inside(node, "ip", "-4", "route", "show", "table", "all", "proto", ROUTED_PROTOCOL)
        expect("/24 via" in routes, routes)


def compare(binary: Path) -> list[str]:
    with contextlib.ExitStack() as cleanup:
        cluster = DevCluster(binary, cleanup).up("nodes: 2")
        # As on upstream's switch, which does not pass bridged packets to netfilter.
        cluster.inside("lan", "sysctl", "-qew", "net.bridge.bridge-nf-call-iptables=0")
        ours = Stream(cluster, cleanup)
        encrypted = statistics.median(ours.megabytes_per_second() for _ in range(ROUNDS))
        cluster.kubectl("label", "node", *NODES, "litek8s.dev/trusted-lan=true")
        eventually("plain routing", lambda: expect_routed(cluster))
        theirs = Stream(upstream_with_defaults(cleanup, nodes=2), cleanup)
        rounds = [(ours.megabytes_per_second(), theirs.megabytes_per_second()) for _ in range(ROUNDS)]
        expect_routed(cluster)
    routed, upstream = map(statistics.median, zip(*rounds, strict=True))

    def figures(own: float) -> tuple[str, str, str]:
        return f"{number(own)} MB/s", f"{number(upstream)} MB/s", f"{own / upstream:.2f}×"

    return [
        f"The comparison is with {run(KUBELET, '--version').strip()} and a routed pod network.",
        *("", *RATIO_HEADER),
        cells("one stream on a trusted LAN", *figures(routed), f"≥ {TARGET}×", met=routed >= TARGET * upstream),
        cells("one stream through WireGuard", *figures(encrypted), "–"),
        *("", METHOD),
    ]


if __name__ == "__main__":
    main("trusted-lan", compare)
