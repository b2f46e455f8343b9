"""A pod connects to server pods on its node, whose policies allow few or many pairs of peer and port. A figure is the
median of 10,000 TCP handshakes, with Python's own time for them.

The servers take turns every 100 connections. The client is allowed by the same kind of peer as all others. Before the
measurement, each isolated server is seen to drop connections to another port.
"""

import re
import statistics
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from harness.client import Json
from harness.objects import POLICIES, busybox, ingress_policy, manifest
from harness.programs import run
from harness.report import Row, Table, main
from pod_api import PODS, PodApi
from pod_node import Node, running
from service_probe import Backend, connects, threads_in, when

PORT, CLOSED_PORT, PEERS, PORTS, ROUNDS, BATCH = 8080, 8081, 300, 100, 100, 100


@dataclass
class Server:
    name: str
    what: str
    # The one ingress rule of each of its policies.
    rules: list[Json]


def rule(peers: list[Json], ports: int) -> Json:
    """Numbers that do not touch, so that none are merged into a range."""
    return {"from": peers, "ports": [{"port": PORT + 2 * index} for index in range(ports)]}


def blocks(first: int, count: int) -> list[Json]:
    numbers = range(2 * first, 2 * (first + count), 2)
    return [{"ipBlock": {"cidr": f"198.18.{number // 256}.{number % 256}/32"}} for number in numbers]


def servers(client: str) -> list[Server]:
    by_address: Json = {"ipBlock": {"cidr": f"{client}/32"}}
    by_label: Json = {"podSelector": {"matchLabels": {"app": "client"}}}
    many = [rule(blocks(PORTS * index, PORTS), 1) for index in range(PEERS - 1)]
    many.append(rule([by_address, *blocks(PORTS * PEERS, PORTS - 1)], 1))
    return [
        Server("few", "10 pairs: 5 addresses, 2 ports", [rule([by_address, *blocks(0, 4)], 2)]),
        Server("open", "no policy", []),
        Server("pods", f"30,000 pairs: {PEERS} pods, {PORTS} ports", [rule([by_label], PORTS)]),
        Server(
            "blocks",
            f"30,000 pairs: {PEERS} addresses, {PORTS} ports",
            [rule([by_address, *blocks(0, PEERS - 1)], PORTS)],
        ),
        Server("policies", f"30,000 pairs: {PEERS} policies of {PORTS} addresses, one port", many),
    ]


def remote_address(index: int) -> str:
    """No two touch, so that none are merged into a range."""
    return f"198.19.{index // 100}.{2 * (index % 100) + 1}"


def has_remote_clients(node: Node) -> bool:
    rules = run("nsenter", f"--net={node.netns}", "nft", "list", "table", "inet", "litek8s-policy")
    return len(set(re.findall(r"198\.19\.\d+\.\d+", rules))) == PEERS - 1


def add_remote_clients(api: PodApi) -> None:
    """Pods with addresses on a node that has no agent."""
    client = api.connect()
    client.send("POST", "/api/v1/nodes", {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "far"}})
    for index in range(PEERS - 1):
        pod = manifest("v1/Pod", f"far-{index}", busybox() | {"nodeName": "far"}, labels={"app": "client"})
        client.send("POST", PODS, pod)
        address = remote_address(index)
        status = {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}]}
        client.send("PUT", f"{PODS}/far-{index}/status", {**pod, "status": status})


def add_policies(api: PodApi, server: Server) -> None:
    client = api.connect()
    for index, ingress in enumerate(server.rules):
        client.send("POST", POLICIES, ingress_policy(f"{server.name}-{index}", server.name, ingress))


def is_isolated(backend: Backend, address: str) -> bool:
    return not connects((address, CLOSED_PORT), 0.2) and backend.is_behind((address, PORT))


def compare(binary: Path) -> Table:
    with running(binary) as node, ExitStack() as stack:
        api = PodApi(node.kubeconfig)
        api.start(["client"], app="client")
        client_address, netns = node.find_pod("client")
        client, targets = stack.enter_context(threads_in(netns)), []
        for server in servers(client_address):
            api.start([server.name], app=server.name)
            address, netns = node.find_pod(server.name)
            inside = stack.enter_context(threads_in(netns))
            backend, closed = (inside.submit(Backend, port).result() for port in (PORT, CLOSED_PORT))
            targets.append((server, address, backend, closed, list[float]()))
        add_remote_clients(api)
        for server, address, backend, _, _ in targets:
            add_policies(api, server)
            if server.rules:
                client.submit(when, f"the policies of {server.name}", partial(is_isolated, backend, address)).result()
        when("the remote clients in the node's table", partial(has_remote_clients, node))
        for _ in range(ROUNDS):
            for _, address, backend, _, times in targets:
                times += client.submit(backend.connect_time, (address, PORT), BATCH).result()

    rows = [Row(server.what, "µs", [1e6 * statistics.median(times)]) for server, _, _, _, times in targets]
    return Table(["a new connection"], rows)


if __name__ == "__main__":
    main("policy-connections", compare)
