"""The bytes that a server sends to its agents, in one run. Each phase of the real agents lasts at least 15 s. Simulated
agents only watch the Nodes, renew a Lease and report the death. Upstream is kube-apiserver with litek8s' mesh
controller.

Real agents have no pods and no relay, and their phases include the cost at rest. Simulated agents have the Node of a
real one, send an agent's headers, apply the deltas, use HTTP/1.1, and send no probes.
"""

import argparse
import asyncio
import contextlib
import json
import os
import resource
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

from harness.async_client import AsyncClient
from harness.client import Client, Json
from harness.cluster import DevCluster, scratch_directory
from harness.hosts import leave_network
from harness.programs import TOOLS, run
from harness.report import UPSTREAM, Row, Table, parse_options, write_result
from harness.servers import Servers, free_ports
from harness.waiting import TIMEOUT, eventually, wait_for
from size_agent import NODES, ROUTES, Agent, headers

# Seconds for which the real cluster's bytes are counted, at least. They include what it costs at rest.
WINDOW = 15
# Seconds without a write to a Node, after which a cluster counts as settled.
QUIET = 3
# The simulated agents connect from here, so that the bytes for the controllers and the observer do not count.
AGENTS = "127.0.0.2"


def routes(nodes: list[Json]) -> dict[str, dict[str, str]]:
    annotations = {node["metadata"]["name"]: node["metadata"].get("annotations", {}) for node in nodes}
    return {name: json.loads(of_node.get(ROUTES, "{}")) for name, of_node in annotations.items()}


def is_meshed(nodes: list[Json], size: int) -> bool:
    direct = [list(of_node.values()) for of_node in routes(nodes).values()]
    return len(nodes) == size and all(ways in (["direct"], ["direct"] * (size - 1)) for ways in direct)


def measure_real(binary: Path, size: int) -> tuple[dict[str, float], Json]:
    """The MB that the server sends in each phase, and one agent's Node."""
    with contextlib.ExitStack() as cleanup:
        cluster, victim, figures = DevCluster(binary, cleanup), f"node-{size}", {}
        cluster.dev("up", f"--nodes={size}", "--kubeconfig", cluster.kubeconfig)

        def nodes() -> list[Json]:
            # While all agents start, a request can time out.
            return list(eventually("the Nodes", lambda: cluster.kubectl_get("nodes"))["items"])

        def sent() -> int:
            [port] = json.loads(cluster.inside("lan", "ip", "-json", "-stats", "link", "show", "lan-server"))
            return int(port["stats64"]["rx"]["bytes"])

        def is_dead() -> bool:
            return all(ways.get(victim) == "unreachable" for name, ways in routes(nodes()).items() if name != victim)

        @contextlib.contextmanager
        def phase(name: str, is_over: Callable[[], bool]) -> Iterator[None]:
            before = sent()
            yield
            time.sleep(WINDOW)
            wait_for(f"the end of {name}", is_over, interval=1)
            figures[name] = (sent() - before) / 1e6

        wait_for("all paths to be direct", lambda: is_meshed(nodes(), size), interval=2)
        time.sleep(WINDOW)
        model = nodes()[0]
        with phase("rest", lambda: True):
            pass
        with phase("a death", is_dead):
            cluster.dev("power-off", victim)
        cluster.kubectl("delete", "node", victim)
        # A token serves one join, and the lab has only one.
        Path(f"/var/lib/litek8s-dev/{cluster.name}/{victim}/agent/used-token").unlink()
        wait_for("the routes to forget it", lambda: is_meshed(nodes(), size - 1), interval=2)
        time.sleep(QUIET)
        with phase("a join", lambda: is_meshed(nodes(), size)):
            cluster.dev("start", victim)
        return figures, model


def sent_to_agents() -> float:
    """In MB of IP packets."""
    counter = json.loads(run("nft", "--json", "list", "counter", "ip", "bench", "agents"))["nftables"][1]["counter"]
    return int(counter["bytes"]) / 1e6


async def simulate(servers: Servers, kubeconfig: Path, size: int, model: Json) -> tuple[float, float]:
    """The MB with which all agents list the Nodes, and those of a death."""
    admin = Client(kubeconfig)
    port, names = admin.connection.port, [f"node-{number + 1}" for number in range(size)]
    observer = AsyncClient(port, admin.tls, 1, admin.headers)
    clients = [AsyncClient(port, admin.tls, 1, admin.headers | headers(name), AGENTS) for name in names]
    agents = [Agent(name, names, client) for name, client in zip(names, clients, strict=True)]
    *survivors, victim = agents

    async def until(what: str, holds: Callable[[list[Json]], bool]) -> None:
        """Waits until it holds of the Nodes, and they do not change any more."""
        deadline, earlier = time.monotonic() + TIMEOUT, None
        while (nodes := (await observer.get(NODES))["items"]) != earlier or not holds(nodes):
            servers.check()
            if time.monotonic() > deadline:
                raise TimeoutError(f"waited {TIMEOUT} s for {what}")
            earlier = nodes
            await asyncio.sleep(QUIET)

    async def counted(phase: Awaitable[None]) -> float:
        before = sent_to_agents()
        await phase
        return sent_to_agents() - before

    async with asyncio.TaskGroup() as group:
        tasks: dict[str, list[asyncio.Task[None]]] = {}

        async def watch() -> None:
            for agent in agents:
                tasks[agent.name].append(group.create_task(agent.follow()))
                while not agent.is_watching:
                    await asyncio.sleep(0.01)

        async def die() -> None:
            for task in tasks[victim.name]:
                task.cancel()
            await asyncio.gather(*(agent.report(victim.name) for agent in survivors))
            await until("all to know of the death", lambda _: all(agent.knows(victim.name) for agent in survivors))

        for agent in agents:
            await agent.register(model)
            tasks[agent.name] = [group.create_task(agent.renew())]
        await until("all paths to be direct", lambda nodes: is_meshed(nodes, size))
        figures = await counted(watch()), await counted(die())
        for task in (task for of_agent in tasks.values() for task in of_agent):
            task.cancel()
    for client in (observer, *clients):
        client.close()
    return figures


def measure_simulated(binary: Path, size: int, model: Json, is_upstream: bool) -> tuple[float, float]:
    with contextlib.ExitStack() as cleanup:
        servers, ports = Servers(scratch_directory(cleanup), cleanup), free_ports(3)
        if is_upstream:
            kubeconfig = servers.upstream(TOOLS / "upstream/bin", *ports)
        else:
            kubeconfig = servers.litek8s(binary, *ports[:2])
        wait_for("the server", lambda: servers.is_ready(kubeconfig))
        if is_upstream:
            servers.start(binary, "controllers", f"--kubeconfig={kubeconfig}", "--mesh=true")
        figures = asyncio.run(simulate(servers, kubeconfig, size, model))
        print(figures, file=sys.stderr)
        return figures


def compare(binary: Path, real: int, simulated: int) -> Table:
    figures, model = measure_real(binary, real)
    print(figures, file=sys.stderr)
    leave_network()
    rule = f"type filter hook output priority 0; ip daddr {AGENTS} counter name agents;"
    run("nft", f"table ip bench {{ counter agents {{}}; chain sent {{ {rule} }}; }}")
    lists, deaths = zip(*(measure_simulated(binary, simulated, model, x) for x in (False, True)), strict=True)
    rows = [Row(f"{real} real agents: {name}", "MB", [sent]) for name, sent in figures.items()]
    rows.append(Row(f"{simulated} simulated agents: a death", "MB", deaths))
    rows.append(Row(f"{simulated} simulated agents: all list the Nodes", "MB", lists))
    return Table(UPSTREAM, rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--real", type=int, default=30, help="the number of real agents, 3 to 64")
    parser.add_argument("--simulated", type=int, default=250, help="that of simulated ones, 3 to 255")
    options = parse_options(parser)
    if not (3 <= options.real <= 64 and 3 <= options.simulated <= 255):
        sys.exit("--real must be 3 to 64, and --simulated 3 to 255: the pod network has room for no more")
    if os.geteuid() != 0:
        sys.exit("the nodes need root")
    if not (TOOLS / "upstream/bin/kube-apiserver").exists():
        sys.exit("kube-apiserver is missing: run `scripts/tools.sh bench`")
    # Two connections for each simulated agent.
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    write_result("size", options, lambda binary: compare(binary, options.real, options.simulated))


if __name__ == "__main__":
    main()
