"""For the API, three sites each have a server and a member of etcd, and the site of both leaders has a slow connection
for 30 s. Requests count from its fifth second. The mesh's upload is that of a home with three idle nodes. A planned
move drains the VIP's holder.

A client on each machine reads and then writes, with 5 s for each, and pauses 0.5 s. The upload is the UDP that leaves
the home in 30 s. Six connections are opened before each move, and all are kept to the end.
"""

import contextlib
import re
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from bad_days import ROUND_TRIPS, SLOW_SECONDS, side_by_side
from bad_days_api import Sites
from bad_days_client import CONNECTIONS, connected, count_broken
from bad_days_home import VIP, add_vip, deploy
from harness.cluster import DevCluster
from harness.open_connection import OpenConnection
from harness.report import Row, Table, main
from harness.waiting import wait_for
from outage_client import Target
from outages import HOME, await_pods

MOVES = 20


def slow_leader(binary: Path, cleanup: contextlib.ExitStack, start: Callable[[], object]) -> Iterator[Row]:
    sites = Sites(binary, cleanup)
    start()
    for round_trip in ROUND_TRIPS:
        ours, theirs = sites.slow_leader(round_trip, SLOW_SECONDS)
        figures = [f"{served.count(False)} of {len(served)}" for served in (ours, theirs)]
        yield Row(f"API requests failed at a round trip of {round_trip:g} s", "", figures)


def mesh_traffic(binary: Path, cleanup: contextlib.ExitStack, start: Callable[[], object]) -> Iterator[Row]:
    cluster = DevCluster(binary, cleanup).up("{serversAreNodes: true, homes: [{nodes: 3}]}")
    rule = "type filter hook forward priority 0; oifname eth0 ip protocol udp counter;"
    cluster.inside("home-1", "nft", f"table ip upload {{ chain sent {{ {rule} }}; }}")

    def sent() -> int:
        return int(re.findall(r"bytes (\d+)", cluster.inside("home-1", "nft", "list table ip upload"))[0])

    def kilobits() -> float:
        before = sent()
        time.sleep(SLOW_SECONDS)
        return (sent() - before) * 8 / 1000 / SLOW_SECONDS

    start()
    # A new mesh searches for paths and their MTUs.
    time.sleep(SLOW_SECONDS)
    rest = kilobits()
    with cluster.delayed("home-1", 1.2):
        slow = kilobits()
    yield Row("the mesh's upload at rest", "kbit/s", [rest])
    yield Row("… at a round trip of 1.2 s", "kbit/s", [slow])


def planned_moves(binary: Path, cleanup: contextlib.ExitStack, start: Callable[[], object]) -> Iterator[Row]:
    cluster = DevCluster(binary, cleanup).up(HOME)
    deploy(cluster, "web")
    await_pods(cluster, "web", 3)
    add_vip(cluster, "web")
    target = Target(cluster.add_laptop(), VIP)

    def holder(other_than: str = "") -> str | None:
        nodes = [node for node in ("node-1", "node-2") if f" {VIP}/" in cluster.inside(node, "ip", "address")]
        return nodes[0] if len(nodes) == 1 and other_than not in nodes else None

    start()
    connections: dict[str, list[OpenConnection]] = {}
    for move in range(MOVES):
        node = wait_for("a holder", holder)
        connections |= cleanup.enter_context(connected({str(move): target}))
        cluster.kubectl("annotate", "node", node, "netwrangler.dev/drain=true")
        wait_for("the VIP to move", partial(holder, node), interval=0.5)
        cluster.kubectl("annotate", "node", node, "netwrangler.dev/drain-")
        time.sleep(3)
    broken = sum(count_broken(connections).values())
    what = f"connections broken by {MOVES} planned moves of a VIP"
    yield Row(what, "", [f"{broken} of {MOVES * CONNECTIONS}"])


def compare(binary: Path) -> Table:
    return Table(["litek8s", "etcd"], side_by_side(binary, [slow_leader, mesh_traffic, planned_moves]))


if __name__ == "__main__":
    main("disturbances", compare)
