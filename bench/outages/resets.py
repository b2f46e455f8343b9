"""A node with one of three replicas loses power, and the VIP's holder lives. 18 busy connections to each address
reconnect only after a reset, and a figure is the longest wait for an echo. The false alarm is a home's switch that
passes nothing for 8 s. In a third cluster, a node without UDP loses the one of three servers that relays it over TLS.

A pod asks the cluster IP, and a machine outside the VIP and a live node's port. In the home, a laptop asks the VIP, and
a pod the cluster IP. The relayed pod sends ten requests a second to a pod on each of the other servers, with 1 s for an
answer, and the figure is the time to the last failed one. The clusters run side by side, and meet their fault once.
"""

import contextlib
import json
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from bad_days import side_by_side
from bad_days_client import CONNECTIONS, connected, count_broken, duration, longest_waits
from harness.cluster import DevCluster
from harness.report import Row, Table, main
from harness.waiting import wait_for
from outage_client import INTERVAL, Target, asking
from outages import ECHO_PORT, WEB_PORT, apply, deploy, home

SILENCE = 8
WITHOUT_UDP = "{servers: 3, serversAreNodes: true, homes: [{nodes: 1, drops: udp}]}"


def node_dies(binary: Path, cleanup: contextlib.ExitStack, start: Callable[[], object]) -> Iterator[Row]:
    cluster = DevCluster(binary, cleanup).up("{nodes: 3}", "--lossy-disks")
    apply(cluster, "vip.yaml", INTERFACE="eth1", PREFIX="203.0.113", ROUTER="254")
    cluster_ip, outside = deploy(cluster, "node-3"), cluster.network("outside")
    node_ip = cluster.kubectl_get("pod", "client")["status"]["hostIP"]
    targets = {
        "the VIP": Target(outside, "203.0.113.50"),
        "a cluster IP": cluster_ip,
        "a node port": Target(outside, node_ip, WEB_PORT, echo_port=ECHO_PORT),
    }
    with asking(targets) as requests:
        requests.await_all_replicas()
    holder = cluster.kubectl_get("vipaddresses")["items"][0]["spec"]["node"]
    start()
    # Six connections would miss the replica that dies in one of eleven runs.
    groups = {f"{name}/{group}": target for name, target in targets.items() for group in range(3)}
    with connected(groups, INTERVAL) as opened:
        cluster.set_power("node-2" if holder == "node-1" else "node-1", on=False)
        waits = longest_waits(opened)
    for name in targets:
        longest = max(wait for group, wait in waits.items() if group.startswith(name))
        yield Row(f"a pod's node dies: an open connection to {name} waits", "", [duration(longest)])


def switch_is_silent(binary: Path, cleanup: contextlib.ExitStack, start: Callable[[], object]) -> Iterator[Row]:
    cluster, targets = home(binary, cleanup)
    with asking(targets) as requests:
        requests.await_all_replicas()
    start()
    with connected(targets) as connections:
        with cluster.silent("h1-home-1", "h1-node-1", "h1-node-2"):
            time.sleep(SILENCE)
        # A reset would have come by then.
        time.sleep(2 * SILENCE)
        broken = sum(count_broken(connections).values())
    what = f"open connections broken by {SILENCE} s without the switch"
    yield Row(what, "", [f"{broken} of {len(targets) * CONNECTIONS}"])


def relay_dies(binary: Path, cleanup: contextlib.ExitStack, start: Callable[[], object]) -> Iterator[Row]:
    cluster = DevCluster(binary, cleanup).up(WITHOUT_UDP, "--lossy-disks")
    cluster.kubectl("cordon", "node-1")
    client = deploy(cluster, "node-1").network

    def carrier() -> str | None:
        report = cluster.kubectl_get("node", "node-1")["metadata"]["annotations"].get("litek8s.dev/wireguard-paths")
        peers = json.loads(report or "{}").get("peers", {})
        return next((str(name) for name, path in peers.items() if path["kind"] == "tls"), None)

    victim = wait_for("a relay over TLS", carrier, interval=0.5)
    pods = cluster.kubectl_get("pods", "--selector=app=web")["items"]
    addresses = {pod["spec"]["nodeName"]: pod["status"]["podIP"] for pod in pods}
    targets = {node: Target(client, address, replicas=1) for node, address in addresses.items() if node != victim}
    start()
    with asking(targets) as requests:
        requests.await_served(5)
        died = time.monotonic()
        cluster.set_power(victim, on=False)
        requests.await_served(5)
    outage = max(requests.last_failure(name, died) for name in targets)
    yield Row("the server that relays over TLS dies: requests between pods", "", [duration(outage)])


def compare(binary: Path) -> Table:
    return Table(["litek8s"], side_by_side(binary, [node_dies, switch_is_silent, relay_dies]))


if __name__ == "__main__":
    main("resets", compare)
