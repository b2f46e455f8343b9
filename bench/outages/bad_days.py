"""Silences and slow connections that end by themselves. litek8s and Kubernetes 1.34 share a cloud VM and a home of two
nodes, and meet each fault once, at the same moment. Five clients each send four requests a second, with 5 s for an
answer, and keep six connections open. Failed requests are those of the client that lost most. Each cell has litek8s /
upstream.

One application has a single replica on the first home node, which needs 30 s to start. Another has a replica on each
node. A pod on the second home node and one on the VM ask both cluster IPs. A laptop asks the single replica's VIP;
upstream has none, so there it asks the address of the replica's node. Upstream has no mesh, so the home's router routes
its pods' packets. Its etcd does not sync. All settings are the defaults.

A paused node's processes stop, and its cable passes nothing. A silent switch or line keeps its carrier. `fsfreeze`
makes the disk hang. A slow line lasts 30 s. The silences of a day follow each other within minutes, so litek8s meets
the later ones as those of a node that has been flapping.

Failures count from the fault's beginning until none has occurred for 10 s, all pods are ready and the stand-ins are
gone. An open connection has a byte echoed each second. It is broken if it ends, or still echoes nothing 60 s after
that. `DAYS=node,line` in the environment selects days, and `SILENCES=8,20` their lengths.
"""

import contextlib
import multiprocessing
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path

from bad_days_client import connected, count_broken, duration, longest_waits
from bad_days_home import Home
from harness.report import UPSTREAM, Row, Table, main
from outage_client import asking

SILENCES = (1, 3, 8, 20, 35)
ROUND_TRIPS, SLOW_SECONDS = (0.3, 1.0), 30
INTERVAL, TIMEOUT = 0.25, 5.0
CLIENTS = ("single laptop", "single home", "single vm", "web home", "web vm")

Fault = contextlib.AbstractContextManager[None]
# Starts its clusters, calls its last argument to wait for those of the other days, and yields rows.
Day = Callable[[Path, contextlib.ExitStack, Callable[[], object]], Iterator[Row]]


def endure(home: Home, what: str, fault: Fault, seconds: float) -> Row:
    home.restore()
    with asking(home.targets, INTERVAL, TIMEOUT) as requests:
        requests.await_all_replicas()
        with connected(home.targets) as connections:
            requests.await_served(0)
            began = time.monotonic()
            with fault:
                time.sleep(seconds)
            requests.await_served(5)
            home.await_pods()
            broken, waits = count_broken(connections), longest_waits(connections)
            requests.await_served(0)
    failed = {name: sum(sent >= began for sent in times) for name, times in requests.failed.items()}
    for name in home.targets:
        if failed[name] or broken[name]:
            last = requests.last_failure(name, began)
            print(f"{what}: {name}: {failed[name]} failed until {last:.1f} s, {broken[name]} broken", file=sys.stderr)

    def of(figures: Mapping[str, float], application: str = "") -> list[list[float]]:
        """Those of the clients of litek8s, and of upstream."""
        clients = [client for client in CLIENTS if client.startswith(application)]
        return [[figures[f"{side} {client}"] for client in clients] for side in UPSTREAM]

    counts = map(max, of(failed, "single")), map(max, of(failed, "web")), map(sum, of(broken))
    longest = (duration(max(side)) for side in of(waits))
    return Row(what, "", [" / ".join(map(str, pair)) for pair in (*counts, longest)])


def silences(
    what: str,
    fault: Callable[[Home], Fault],
    lengths: tuple[int, ...],
    binary: Path,
    cleanup: contextlib.ExitStack,
    start: Callable[[], object],
) -> Iterator[Row]:
    home = Home(binary, cleanup)
    start()
    for seconds in map(int, os.environ["SILENCES"].split(",")) if "SILENCES" in os.environ else lengths:
        yield endure(home, f"{what} for {seconds} s", fault(home), seconds)


def slow_line(binary: Path, cleanup: contextlib.ExitStack, start: Callable[[], object]) -> Iterator[Row]:
    home = Home(binary, cleanup)
    start()
    for round_trip in ROUND_TRIPS:
        what = f"the line has a round trip of {round_trip:g} s"
        yield endure(home, what, home.ours.delayed("home-1", round_trip), SLOW_SECONDS)


DAYS: dict[str, Day] = {
    # 12 s come first, while no earlier silence has made the servers wait longer for this node.
    "node": partial(silences, "a node pauses", Home.paused_node, (12, *SILENCES)),
    "switch": partial(silences, "the switch is silent", Home.silent_switch, SILENCES),
    "line": partial(silences, "the line is silent", Home.silent_line, SILENCES),
    "disk": partial(silences, "the server's disk hangs", Home.frozen_disk, SILENCES),
    "delay": slow_line,
}


def measure(binary: Path, started: threading.Barrier, day: Day) -> list[Row]:
    def start() -> None:
        with contextlib.suppress(threading.BrokenBarrierError):
            started.wait()

    rows = []
    with contextlib.ExitStack() as cleanup:
        # Nobody waits for a day that has failed to start.
        cleanup.callback(started.abort)
        for row in day(binary, cleanup, start):
            print(row, file=sys.stderr)
            rows.append(row)
    return rows


def side_by_side(binary: Path, days: list[Day]) -> list[Row]:
    """Each day runs in a process of its own."""
    with multiprocessing.Manager() as manager, ProcessPoolExecutor(len(days)) as pool:
        return [row for rows in pool.map(partial(measure, binary, manager.Barrier(len(days))), days) for row in rows]


def compare(binary: Path) -> Table:
    chosen = os.environ.get("DAYS", ",".join(DAYS)).split(",")
    if unknown := [name for name in chosen if name not in DAYS]:
        sys.exit(f"DAYS has {', '.join(unknown)}: choose from {', '.join(DAYS)}")
    columns = ["failed, one replica", "failed, three replicas", "broken connections", "their longest wait"]
    return Table(columns, side_by_side(binary, [day for name, day in DAYS.items() if name in chosen]))


if __name__ == "__main__":
    main("bad-days", compare)
