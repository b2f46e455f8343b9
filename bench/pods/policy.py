"""A NetworkPolicy changes 300 times, beside 50 others for the same pod. A change is timed from its request until a
datagram from the other node arrives, and a pod's start until a watch shows `Running`.

`POLICY_SAMPLES=N` in the environment makes a shorter run.
"""

import os
import select
import socket
import statistics
import time
from contextlib import ExitStack
from pathlib import Path

from harness.client import Json
from harness.cluster import DevCluster
from harness.hosts import inside
from harness.objects import POLICIES, ingress_policy
from harness.report import Row, Table, main
from pod_api import PodApi

SAMPLES = int(os.environ.get("POLICY_SAMPLES", "300"))
# Policies that select the same pod beside the one that changes, and the pods that they allow.
OTHER_POLICIES, OTHER_PODS = 50, 10
TIMEOUT = 30


def policy(name: str, app: str, peer: str, port: int) -> Json:
    """Pods of `app` accept those of `peer` on one UDP port."""
    rule = {"from": [{"podSelector": {"matchLabels": {"app": peer}}}], "ports": [{"protocol": "UDP", "port": port}]}
    return ingress_policy(name, app, rule)


def udp_socket(network: Path) -> socket.socket:
    with inside(network):
        return socket.socket(socket.AF_INET, socket.SOCK_DGRAM)


def await_enforced(node: DevCluster, name: str) -> None:
    node.kubectl("wait", "--for=create", "--for=condition=Enforced", f"netpolstatus/{name}", f"--timeout={TIMEOUT}s")


def start_times(api: PodApi, prefix: str, count: int) -> list[float]:
    times = []
    for index in range(count):
        times.append(api.start([f"{prefix}-{index}"], app="new") * 1000)
        api.delete([f"{prefix}-{index}"])
    return times


def starts(node: DevCluster, api: PodApi) -> list[Row]:
    """The three cases take turns, so that a slow phase of the machine meets all of them."""
    cases = {"no policy": None, "isolated": ("new", "client"), "allowed by a pod of the other node": ("server", "new")}
    times: dict[str, list[float]] = {case: [] for case in cases}
    for turn in range(3):
        for index, (case, apps) in enumerate(cases.items()):
            if apps:
                api.connect().send("POST", POLICIES, policy(f"start-{turn}-{index}", *apps, 9))
                await_enforced(node, f"start-{turn}-{index}")
            times[case] += start_times(api, f"new-{turn}-{index}", max(SAMPLES // 30, 1))
            api.connect().send("DELETE", POLICIES)
    plain = statistics.median(times.pop("no policy"))
    added = (Row(f"added when it is {case}", "ms", [statistics.median(one) - plain]) for case, one in times.items())
    return [Row("a pod's start without policies", "ms", [plain]), *added]


def changes(node: DevCluster, api: PodApi) -> list[Row]:
    """Each change allows another port, to which a pod of the other node sends a datagram every millisecond."""
    (address, server), (_, client) = node.find_pod("server"), node.find_pod("client")
    api.start([f"other-{index}" for index in range(OTHER_PODS)], app="other")
    connection = api.connect()
    for index in range(OTHER_POLICIES):
        connection.send("POST", POLICIES, policy(f"other-{index}", "server", "other", 1000 + index))
    connection.send("POST", POLICIES, policy("changing", "server", "client", 9))
    await_enforced(node, "changing")
    times = []
    with udp_socket(client) as sender:
        for port in range(10000, 10000 + SAMPLES):
            with udp_socket(server) as receiver:
                receiver.bind(("", port))
                target = (address, port)
                sender.sendto(b"early", target)
                if select.select([receiver], [], [], 0.05)[0]:
                    raise RuntimeError(f"port {port} was open before a policy allowed it")
                began = time.monotonic()
                connection.send("PUT", f"{POLICIES}/changing", policy("changing", "server", "client", port))
                while sender.sendto(b"probe", target) and not select.select([receiver], [], [], 0.001)[0]:
                    if time.monotonic() > began + TIMEOUT:
                        raise TimeoutError(f"port {port} is not open after {TIMEOUT} s")
                times.append((time.monotonic() - began) * 1000)
    p99 = statistics.quantiles(times, n=100, method="inclusive")[98]
    return [Row("policy written to in force", "ms", [statistics.median(times), p99])]


def measure(binary: Path) -> Table:
    with ExitStack() as cleanup:
        node = DevCluster(binary, cleanup).up("nodes: 2")
        api = PodApi(node.kubeconfig)
        # The server runs on node-1, and all other pods on node-2.
        node.kubectl("cordon", "node-2")
        api.start(["server"], app="server")
        node.kubectl("cordon", "node-1")
        node.kubectl("uncordon", "node-2")
        api.start(["client"], app="client")
        rows = starts(node, api) + changes(node, api)
    return Table(["median", "p99"], rows)


if __name__ == "__main__":
    main("policy", measure)
