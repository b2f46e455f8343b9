"""A client sends ten requests a second, each on a new connection and with 1 s for its answer. A figure is the time from
the event to the last failed request. A second client keeps connections open, and reconnects only after a reset. The
node that dies has one of three replicas, a single replica and the VIP. Upstream is Kubernetes 1.34, and all settings
are the defaults.

A round begins when all replicas answer, and ends after 5 s without a failure. The four clusters run side by side. The
second client has a byte echoed ten times a second on six connections to each address except Traefik's. Its figure is
the longest wait for an echo. A connection that still hangs 60 s after the other client is served again is "over 60 s".

The cluster in which a node dies has a server and three nodes. A pod asks the cluster IPs, and a machine outside asks
the VIP, a live node's port, and Traefik 3.7 on that node. Upstream has no VIP, and its node loses its links. It removes
the endpoints after about 50 s, as Traefik's row shows. Through kube-proxy, single requests fail for up to 120 s more,
because conntrack keeps the unanswered connections to the dead pod, whose source ports the client uses again.

The home has two nodes and its server on a cloud VM, each with a replica. A pod in the home asks the cluster IP, and a
laptop the VIP. The internet connection is cut for 15 s, and every fifth time for 60 s. When the home boots, the time
counts from switching the first node on.
"""

import contextlib
import math
import os
import random
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from bad_days_client import connected, duration, longest_waits
from harness.client import condition
from harness.cluster import Cluster, DevCluster
from harness.programs import TRAEFIK
from harness.report import Row, Table, main
from harness.upstream_cluster import upstream_with_defaults
from harness.waiting import eventually, expect
from outage_client import INTERVAL, Target, asking

ROUNDS = int(os.environ.get("ROUNDS", 20))
UPSTREAM_ROUNDS = int(os.environ.get("UPSTREAM_ROUNDS", min(ROUNDS, 3)))
HOME = "{serversAreNodes: true, homes: [{nodes: 2}]}"
WEB_PORT, TRAEFIK_PORT, ECHO_PORT = 30080, 30081, 30007
EVENTS = {
    "Traefik": "a node dies: requests through Traefik",
    "VIP": "a node dies: requests to the VIP",
    "cluster IP": "a node dies: requests to a cluster IP",
    "node port": "a node dies: requests to a node port",
    "single": "a node dies: a single stateless replica",
    "cut": "a home loses the internet: requests there",
    "boot": "a home boots without the internet: requests to the VIP",
}

Round = dict[str, float]
Scenario = Callable[[Path, contextlib.ExitStack], Iterator[Round]]


def apply(cluster: Cluster, manifest: str, **variables: str) -> None:
    text = Path(__file__).with_name(manifest).read_text()
    for name, value in variables.items():
        text = text.replace(f"${name}", value)
    cluster.kubectl("apply", "--filename=-", stdin=text)


def await_pods(cluster: Cluster, app: str, count: int) -> list[str]:
    """Waits until the application has so many pods, all ready. Returns their nodes."""

    def attempt() -> list[str]:
        time.sleep(0.8)
        pods = cluster.kubectl_get("pods", f"--selector=app={app}")["items"]
        ready = [pod for pod in pods if condition(pod, "Ready").get("status") == "True"]
        ready = [pod for pod in ready if "deletionTimestamp" not in pod["metadata"]]
        expect(len(ready) == len(pods) == count, f"{len(ready)} of {len(pods)} are ready")
        return [pod["spec"]["nodeName"] for pod in pods]

    return eventually(f"{count} pods of {app}", attempt)


def deploy(cluster: Cluster, client_node: str) -> Target:
    """Starts `web` on every node. Returns its cluster IP, as the pod `client` asks it."""
    apply(cluster, "web.yaml", NODE=client_node)
    await_pods(cluster, "web", 3)
    await_pods(cluster, "client", 1)
    return Target(cluster.find_pod("client")[1], cluster.kubectl_get("service", "web")["spec"]["clusterIP"])


def deaths(cluster: Cluster, rounds: int, vip: dict[str, Target]) -> Iterator[Round]:
    """The node that dies has a replica of `web`, the only one of `single`, and the VIP."""
    cluster_ip = deploy(cluster, "node-3")
    apply(cluster, "single.yaml")
    node_ip = cluster.kubectl_get("pod", "client")["status"]["hostIP"]
    node_port = Target(cluster.network("outside"), node_ip, WEB_PORT, echo_port=ECHO_PORT)
    services = vip | {"cluster IP": cluster_ip, "node port": node_port}
    targets = services | {
        "single": Target(
            cluster_ip.network, cluster.kubectl_get("service", "single")["spec"]["clusterIP"], app="single", replicas=1
        ),
    }
    # A connection to Traefik ends on a live node, so the death does not touch it.
    echoing = dict(targets)
    apply(cluster, "traefik.yaml", TRAEFIK=str(TRAEFIK))
    targets["Traefik"] = Target(cluster.network("outside"), node_ip, TRAEFIK_PORT)
    for _ in range(rounds):
        await_pods(cluster, "web", 3)
        [victim] = await_pods(cluster, "single", 1)
        if vip and cluster.kubectl_get("vipaddresses")["items"][0]["spec"]["node"] != victim:
            cluster.kubectl("cordon", victim)
            cluster.kubectl("delete", "pods", "--selector=app=single")
            other, [victim] = victim, await_pods(cluster, "single", 1)
            cluster.kubectl("uncordon", other)
        with asking(targets) as requests:
            requests.await_all_replicas()
            with connected(echoing, INTERVAL) as connections:
                # The random part spreads the deaths over the periods of probes and Leases.
                requests.await_served(5 + random.uniform(0, 2))
                died = time.monotonic()
                cluster.set_power(victim, on=False)
                requests.await_served(5)
                waits = longest_waits(connections)
        last = {name: requests.last_failure(name, died) for name in targets}
        yield last | {f"{name}, open": seconds for name, seconds in waits.items()}
        cluster.set_power(victim, on=True)


def node_dies(binary: Path, cleanup: contextlib.ExitStack) -> Iterator[Round]:
    cluster = DevCluster(binary, cleanup).up("{nodes: 3}", "--lossy-disks")
    apply(cluster, "vip.yaml", INTERFACE="eth1", PREFIX="203.0.113", ROUTER="254")
    return deaths(cluster, ROUNDS, {"VIP": Target(cluster.network("outside"), "203.0.113.50")})


def upstream_node_dies(_: Path, cleanup: contextlib.ExitStack) -> Iterator[Round]:
    return deaths(upstream_with_defaults(cleanup), UPSTREAM_ROUNDS, {})


def home(binary: Path, cleanup: contextlib.ExitStack) -> tuple[DevCluster, dict[str, Target]]:
    cluster = DevCluster(binary, cleanup).up(HOME, "--lossy-disks")
    apply(cluster, "vip.yaml", INTERFACE="eth0", PREFIX="10.99.0", ROUTER="1")
    return cluster, {"cluster IP": deploy(cluster, "node-2"), "VIP": Target(cluster.add_laptop(), "10.99.0.50")}


def line_is_cut(binary: Path, cleanup: contextlib.ExitStack) -> Iterator[Round]:
    cluster, targets = home(binary, cleanup)
    for number in range(ROUNDS):
        with asking(targets) as requests, connected(targets, INTERVAL) as connections:
            requests.await_all_replicas()
            requests.await_served(2 + random.uniform(0, 2))
            cut = time.monotonic()
            cluster.dev("disconnect", "home-1")
            # Some outages outlast the grace period of a Node.
            time.sleep(15 if number % 5 else 60)
            last, returned = max(requests.last_failure(name, cut) for name in targets), time.monotonic()
            cluster.dev("reconnect", "home-1")
            await_pods(cluster, "web", 3)
            requests.await_all_replicas()
            requests.await_served(5)
            wait = max(longest_waits(connections).values())
        yield {"cut": last, "cut, open": wait, "return": requests.failures(returned)}


def home_boots(binary: Path, cleanup: contextlib.ExitStack) -> Iterator[Round]:
    cluster, targets = home(binary, cleanup)
    laptop = {"VIP": targets["VIP"]}
    for _ in range(ROUNDS):
        with asking(laptop) as requests, connected(laptop, INTERVAL) as connections:
            requests.await_all_replicas()
            requests.await_served(5)
            cluster.dev("disconnect", "home-1")
            for node in ("node-1", "node-2"):
                cluster.set_power(node, on=False)
            booted = time.monotonic()
            for node in ("node-1", "node-2"):
                cluster.set_power(node, on=True)
            requests.await_served(5)
            wait = longest_waits(connections)["VIP"]
        yield {"boot": requests.last_failure("VIP", booted), "boot, open": wait}
        cluster.dev("reconnect", "home-1")
        await_pods(cluster, "web", 3)


def measure(scenario: Scenario, binary: Path) -> dict[str, list[float]]:
    figures: dict[str, list[float]] = {}
    with contextlib.ExitStack() as cleanup:
        for number, result in enumerate(scenario(binary, cleanup), 1):
            shown = ", ".join(f"{name} {value:.1f}" for name, value in result.items())
            print(f"{scenario.__name__} {number}: {shown}", file=sys.stderr)
            for name, value in result.items():
                figures.setdefault(name, []).append(value)
    return figures


def compare(binary: Path) -> Table:
    scenarios = [upstream_node_dies, node_dies, line_is_cut, home_boots]
    # The clusters mostly wait. Each has a process, because upstream's takes over the network namespace of its own.
    with ProcessPoolExecutor(len(scenarios)) as pool:
        theirs, *parts = pool.map(measure, scenarios, [binary] * len(scenarios))
    ours = {name: values for part in parts for name, values in part.items()}

    def row(what: str, name: str, unit: str = "s") -> Row:
        figures = [statistics.median(ours[name]), max(ours[name])]
        figures += [statistics.median(theirs[name])] if name in theirs else []
        return Row(what, unit, [duration(one) if math.isinf(one) else round(one, 1) for one in figures])

    rows = []
    for name, what in EVENTS.items():
        rows.append(row(what, name))
        if f"{name}, open" in ours:
            rows.append(row("… an open connection waits", f"{name}, open"))
    rows.append(row("failed requests when the internet returns", "return", unit=""))
    note = f"Each event has {ROUNDS} rounds, and upstream has {UPSTREAM_ROUNDS}."
    return Table(["median", "worst", "upstream, median"], rows, [note])


if __name__ == "__main__":
    main("outages", compare, (TRAEFIK,))
