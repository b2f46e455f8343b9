"""iperf3 sends one TCP stream to a pod on the second of two nodes, as the median of seven rounds. Upstream routes its
pods' packets and never encrypts them, and neither does litek8s with the label `litek8s.dev/trusted-lan`. A client on
the LAN reaches the pod through the first node. Upstream has no VIPs, so its node port is the peer in all those rows.
The links are virtual, so the figures measure the CPU.

Both clusters run at the same time, each on one switch, and take turns. Upstream's nodes have a bridge, routes to each
other and kube-proxy in iptables mode. On a trusted LAN, litek8s' packets pass more nftables chains and routing rules
than upstream's: those that guard the pods' addresses, and those of VIPs and DNS.
"""

import contextlib
import json
import os
import statistics
import subprocess
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from harness.cluster import Cluster, DevCluster
from harness.objects import busybox, manifest
from harness.programs import KUBELET, run
from harness.report import UPSTREAM, Row, Table, main
from harness.upstream_cluster import upstream_with_defaults
from harness.waiting import eventually, expect

NODES = ("node-1", "node-2")
ROUTED_PROTOCOL = "119"
ROUNDS, SECONDS = int(os.environ.get("ROUNDS", "7")), 2
PORT, NODE_PORT = 5201, 30201
VIP, PRESERVING_VIP = "192.0.2.50", "192.0.2.51"


def megabytes_per_second(network: Path, address: str, port: int, seconds: int = SECONDS) -> float:
    flags = f"--client={address}", f"--port={port}", f"--time={seconds}", "--connect-timeout=2000", "--json"
    result = json.loads(run("nsenter", f"--net={network}", "iperf3", *flags))
    expect("error" not in result, result.get("error"))
    # The server needs a moment before it takes the next client.
    time.sleep(0.2)
    return float(result["end"]["sum_received"]["bits_per_second"]) / 8e6


class Stream:
    """A pod on each of two nodes, and iperf3's server in the second, also behind a node port."""

    def __init__(self, cluster: Cluster, cleanup: contextlib.ExitStack) -> None:
        pods = (manifest("v1/Pod", node, busybox() | {"nodeName": node}, labels={"app": node}) for node in NODES)
        service = {"type": "NodePort", "selector": {"app": NODES[1]}, "ports": [{"port": PORT, "nodePort": NODE_PORT}]}
        cluster.create(*pods, manifest("v1/Service", "iperf", service))
        cluster.kubectl("wait", "--for=condition=Ready", "--timeout=120s", "pod", *NODES)
        (_, client), (address, network) = map(cluster.find_pod, NODES)
        first_node = cluster.kubectl_get("pod", NODES[0])["status"]["hostIP"]
        self.from_pod = partial(megabytes_per_second, client, address, PORT)
        self.from_lan = partial(megabytes_per_second, cluster.network("outside"), first_node, NODE_PORT)
        server = subprocess.Popen(["nsenter", f"--net={network}", "iperf3", "--server"], stdout=subprocess.DEVNULL)
        cleanup.callback(server.wait)
        cleanup.callback(server.kill)
        eventually("a first transfer between the pods", lambda: self.from_pod(1))
        eventually("a first transfer from the LAN", lambda: self.from_lan(1))


def vips(cluster: DevCluster) -> list[Callable[[], float]]:
    """Gives the first node two VIPs for the pod of the second, and returns the transfers to them."""
    network = {
        "pool": [f"{VIP}-{PRESERVING_VIP}"],
        "nodeSelector": {"matchLabels": {"kubernetes.io/hostname": NODES[0]}},
    }
    cluster.create(manifest("netwrangler.dev/v1/VipConfig", "default", {}))
    cluster.create(manifest("netwrangler.dev/v1/VipNetwork", "lan", network))
    transfers = []
    for name, address in ("plain", VIP), ("preserving", PRESERVING_VIP):
        spec = {"type": "LoadBalancer", "loadBalancerIP": address, "selector": {"app": NODES[1]}}
        cluster.create(manifest("v1/Service", name, spec | {"ports": [{"port": PORT}]}))
        transfer: Callable[[], float] = partial(megabytes_per_second, cluster.network("outside"), address, PORT)
        eventually(f"a first transfer to {address}", transfer)
        transfers.append(transfer)
    return transfers


def preserve_source(cluster: DevCluster) -> None:
    cluster.kubectl("annotate", "service", "preserving", "litek8s.dev/preserve-client-address=true")
    for node in NODES:
        eventually("the tunnel on the LAN", partial(cluster.inside, node, "sh", "-c", "ip rule | grep 8475"))


def expect_routed(cluster: DevCluster) -> None:
    """Asks the kernel, because the API is out of reach once this process is in upstream's network."""
    for node in NODES:
        routes = cluster.inside(node, "ip", "-4", "route", "show", "table", "all", "proto", ROUTED_PROTOCOL)
        expect("/24 via" in routes, routes)


def compare(binary: Path) -> Table:
    with contextlib.ExitStack() as cleanup:
        cluster = DevCluster(binary, cleanup).up("nodes: 2")
        # As on upstream's switch, which does not pass bridged packets to netfilter.
        cluster.inside("lan", "sysctl", "-qew", "net.bridge.bridge-nf-call-iptables=0")
        ours = Stream(cluster, cleanup)
        encrypted = statistics.median(ours.from_pod() for _ in range(ROUNDS))
        cluster.kubectl("label", "node", *NODES, "litek8s.dev/trusted-lan=true")
        eventually("plain routing", lambda: expect_routed(cluster))
        to_vips = vips(cluster)
        preserve_source(cluster)
        theirs = Stream(upstream_with_defaults(cleanup, nodes=2), cleanup)
        transfers: list[Callable[[], float]] = [ours.from_pod, theirs.from_pod, ours.from_lan, theirs.from_lan]
        transfers += to_vips
        rounds = [[transfer() for transfer in transfers] for _ in range(ROUNDS)]
        expect_routed(cluster)
    routed, upstream, node_port, their_port, vip, preserving = map(statistics.median, zip(*rounds, strict=True))
    rows = [
        Row("pod to pod through WireGuard", "MB/s", [encrypted, upstream]),
        Row("pod to pod on a trusted LAN", "MB/s", [routed, upstream]),
        Row("a client on that LAN, through the other node's port", "MB/s", [node_port, their_port]),
        Row("that client, through a VIP on the other node", "MB/s", [vip, their_port]),
        Row("the same with its source IP preserved", "MB/s", [preserving, their_port]),
    ]
    return Table(UPSTREAM, rows, [f"Upstream is {run(KUBELET, '--version').strip()}."])


if __name__ == "__main__":
    main("trusted-lan", compare)
