"""One server with simulated nodes of 30 pods each, on the same machine. CPU time and memory are the server's alone. The
small cluster's figures are medians of six runs, and the large one runs once.

Each node has a connection on which it watches its own pods, reports them ready, ends them, and renews its Lease every 5
s. The nodes use the administrator's certificate, so the node authorizer is not measured. All pods are in one namespace,
a policy isolates them, and the large Deployment has a VIP.

Each phase ends when all pods run, and statuses and EndpointSlices say so. The first creates a DaemonSet, one Deployment
with a tenth of the pods, and one of 26 pods for each node, each Deployment with a Service. In the rollout, the
DaemonSet, the large Deployment and a tenth of the small ones get a new image. Then 2 % of the nodes stop; once they are
`Unknown`, the clock starts and they are tainted `out-of-service`. Last, the server is killed and started, and when all
nodes watch again, a Deployment gets one more pod.
"""

import argparse
import asyncio
import collections
import contextlib
import resource
import statistics
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

from cluster_node import RENEWAL, Node
from cluster_server import Server
from harness.async_client import AsyncClient
from harness.client import Client
from harness.report import Row, Table, parse_options, write_result

APPS = "/apis/apps/v1/namespaces/default"
SUITE = "/apis/netwrangler.dev/v1"
OLD, NEW = "registry.example/app:1", "registry.example/app:2"
# Each node stands for thirty pods: one of the DaemonSet, some of the large Deployment, and a small Deployment.
LARGE, SMALL = 3, 26
TIMEOUT = 900
# The small cluster's phases take a second or two and vary by a third, so it runs this often before and after the large.
SMALL_RUNS = 3
# Seconds and the server's processor seconds of each phase, and its memory, by the text and unit of the row.
Figures = dict[tuple[str, str], float]


def workload(name: str, **spec: Any) -> Any:
    labels = {"app.kubernetes.io/name": name, "app.kubernetes.io/part-of": "shop"}
    container = {
        "name": "app",
        "image": OLD,
        "ports": [{"name": "http", "containerPort": 8080}],
        "env": [{"name": f"SETTING_{number}", "value": "value"} for number in range(5)],
        "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "256Mi"}},
        "readinessProbe": {"httpGet": {"path": "/ready", "port": "http"}},
    }
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
    return {"metadata": {"name": name}, "spec": {"selector": {"matchLabels": labels}, "template": template, **spec}}


class Simulation:
    def __init__(self, server: Server, size: int) -> None:
        self.server, self.size = server, size
        self.figures: Figures = {}
        self.has_vip_network = False
        tls = Client(server.kubeconfig).tls
        self.admin, *self.pools = (AsyncClient(server.port, tls, connections) for connections in (8, 32, 8))
        self.running = collections.Counter[str]()
        self.nodes = [Node(number, self.pools[0], self.pools[1], self.running) for number in range(size)]
        self.replicas = {"large": LARGE * size} | {f"small-{number}": SMALL for number in range(size)}

    @contextlib.asynccontextmanager
    async def nodes_running(self, cleanup: contextlib.ExitStack) -> AsyncIterator[list[asyncio.Task[None]]]:
        for client in (self.admin, *self.pools):
            cleanup.callback(client.close)
        await asyncio.gather(*(node.register() for node in self.nodes))
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(node.run()) for node in self.nodes]
            yield tasks
            for task in tasks:
                task.cancel()

    @contextlib.asynccontextmanager
    async def phase(self, name: str) -> AsyncIterator[None]:
        began, cpu = time.monotonic(), self.server.cpu_seconds()
        yield
        took, used = time.monotonic() - began, self.server.cpu_seconds() - cpu
        self.figures |= {(name, "s"): took, (f"{name}: CPU time", "s"): used}
        print(f"{self.size} nodes, {name}: {took:.1f} s, {used:.1f} s of processor time", file=sys.stderr)

    async def settle(self, new: int) -> None:
        """Waits until the nodes run all pods, `new` of them updated, and statuses and EndpointSlices say so."""
        wanted = collections.Counter({OLD: sum(self.replicas.values()) + len(self.nodes) - new, NEW: new})

        async def is_settled() -> bool:
            if +self.running != +wanted:
                return False
            for deployment in (await self.admin.get(f"{APPS}/deployments"))["items"]:
                counts = (deployment["status"].get(x) for x in ("replicas", "updatedReplicas", "availableReplicas"))
                if set(counts) != {deployment["spec"]["replicas"]}:
                    return False
            path = "/apis/discovery.k8s.io/v1/endpointslices?labelSelector=kubernetes.io/service-name!%3Dkubernetes"
            slices = (await self.admin.get(path))["items"]
            ready = [endpoint["conditions"]["ready"] for it in slices for endpoint in it.get("endpoints") or []]
            return ready == [True] * sum(self.replicas.values())

        await until(self.server, f"{dict(wanted)} pods run", is_settled)

    async def configure(self) -> None:
        """Creates a NetworkPolicy that isolates all pods, and the network of the large Deployment's VIP."""
        rule = {"from": [{"ipBlock": {"cidr": "203.0.113.0/24"}}], "ports": [{"port": 8080}]}
        policy = {"metadata": {"name": "lan"}, "spec": {"podSelector": {}, "ingress": [rule]}}
        await self.admin.send("POST", "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies", policy)

        async def are_served() -> bool:
            definitions = (await self.admin.get("/apis/apiextensions.k8s.io/v1/customresourcedefinitions"))["items"]
            served = {it.get("status", {}).get("acceptedNames", {}).get("kind") for it in definitions}
            return {"VipConfig", "VipNetwork", "NodePolicy"} <= served

        await until(self.server, "the controllers' kinds are served", are_served)
        config: Any = {"firewallMark": 1, "firewallMarkMask": 127, "routeTable": 20001, "routingPriority": 20001}
        config |= {"maxAddressCount": 127, "clusterCIDRs": ["10.42.0.0/16", "10.43.0.0/16"]}
        network: Any = {"interface": "eth1", "gatewayIP": "203.0.113.254", "networkCIDR": "203.0.113.0/24"}
        network["sourceCIDRs"] = ["0.0.0.0/0"]
        for kind, spec in ("VipConfig", config), ("VipNetwork", network):
            body = {"apiVersion": "netwrangler.dev/v1", "kind": kind, "metadata": {"name": "default"}, "spec": spec}
            await self.admin.send("POST", f"{SUITE}/{kind.lower()}s", body)
        self.has_vip_network = True

    async def deploy(self) -> None:
        async def create(name: str, replicas: int) -> None:
            spec = {"selector": {"app.kubernetes.io/name": name}, "ports": [{"port": 80, "targetPort": "http"}]}
            service: Any = {"metadata": {"name": name}, "spec": spec}
            if name == "large" and self.has_vip_network:
                service["metadata"]["labels"] = {"netwrangler.dev/ingress": "enabled"}
                service["spec"]["externalIPs"] = ["203.0.113.10"]
            await self.admin.send("POST", "/api/v1/namespaces/default/services", service)
            await self.admin.send("POST", f"{APPS}/deployments", workload(name, replicas=replicas))

        async with self.phase("create all pods"):
            strategy = {"rollingUpdate": {"maxUnavailable": "20%"}}
            await self.admin.send("POST", f"{APPS}/daemonsets", workload("agent", updateStrategy=strategy))
            await asyncio.gather(*(create(name, replicas) for name, replicas in self.replicas.items()))
            await self.settle(new=0)

    async def roll_out(self) -> int:
        """Returns the number of updated pods of Deployments."""
        names = list(self.replicas)[: 1 + self.size // 10]
        updated = sum(self.replicas[name] for name in names)
        patch = {"spec": {"template": {"spec": {"containers": [{"name": "app", "image": NEW}]}}}}
        async with self.phase("rollout"):
            paths = ["daemonsets/agent", *(f"deployments/{name}" for name in names)]
            await asyncio.gather(*(self.admin.send("PATCH", f"{APPS}/{path}", patch) for path in paths))
            await self.settle(new=updated + len(self.nodes))
        return updated

    async def lose(self, tasks: list[asyncio.Task[None]], updated: int) -> None:
        lost = [self.nodes.pop() for _ in range(max(1, self.size // 50))]
        for task in tasks[len(self.nodes) :]:
            task.cancel()
        for node in lost:
            path = f"/api/v1/nodes/{node.name}"

            async def is_unknown(path: str = path) -> bool:
                return bool((await self.admin.get(path))["status"]["conditions"][0]["status"] == "Unknown")

            await until(self.server, f"{node.name} is not ready", is_unknown)
        taint = {"spec": {"taints": [{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]}}
        async with self.phase("loss of nodes"):
            await asyncio.gather(*(self.admin.send("PATCH", f"/api/v1/nodes/{node.name}", taint) for node in lost))
            await self.settle(new=updated + len(self.nodes))

    async def restart(self, updated: int) -> None:
        watches = [node.watches for node in self.nodes]

        async def are_back() -> bool:
            return all(node.watches > before for node, before in zip(self.nodes, watches, strict=True))

        self.figures["peak memory", "MiB"] = self.server.peak_mib()
        async with self.phase("restart"):
            self.server.crash_and_start()
            self.admin.close()
            await until(self.server, "all nodes watch again", are_back)
            name = f"small-{self.size - 1}"
            self.replicas[name] += 1
            await self.admin.send("PATCH", f"{APPS}/deployments/{name}", {"spec": {"replicas": self.replicas[name]}})
            await self.settle(new=updated + len(self.nodes))
        self.figures["peak memory after the restart", "MiB"] = self.server.peak_mib()


async def until(server: Server, what: str, holds: Callable[[], Awaitable[bool]]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not await holds():
        server.check()
        if time.monotonic() > deadline:
            raise TimeoutError(f"not within {TIMEOUT} s: {what}")
        await asyncio.sleep(0.02)


async def measure(binary: Path, size: int) -> Figures:
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as cleanup:
        server = Server(binary, Path(directory), cleanup, grace_period=4 * RENEWAL)
        cluster = Simulation(server, size)
        async with cluster.nodes_running(cleanup) as tasks:

            async def are_watching() -> bool:
                return all(node.watches for node in cluster.nodes)

            await until(server, "all nodes watch", are_watching)
            await cluster.configure()
            await cluster.deploy()
            updated = await cluster.roll_out()
            await cluster.lose(tasks, updated)
            await cluster.restart(updated)
        return cluster.figures


def compare(binary: Path, sizes: tuple[int, int]) -> tuple[Figures, Figures]:
    """The medians of the small cluster, and the figures of the large one."""
    around = [sizes[0]] * SMALL_RUNS
    runs = [asyncio.run(measure(binary, size)) for size in (*around, sizes[1], *around)]
    large = runs.pop(SMALL_RUNS)
    return {what: statistics.median(run[what] for run in runs) for what in large}, large


def report(sizes: tuple[int, int], small: Figures, large: Figures) -> Table:
    pods = 1 + LARGE + SMALL
    rows = [Row(*row, [small[row], large[row]]) for row in sorted(small, key=lambda row: "MiB" in row)]
    return Table([f"{size} nodes, {size * pods:,} pods" for size in sizes], rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=500, help="the size of the larger cluster, at least 20")
    options = parse_options(parser)
    if options.nodes < 20:
        sys.exit("--nodes must be at least 20: the smaller cluster loses a node")
    # One connection for each node.
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    sizes = (options.nodes // 10, options.nodes)
    write_result("cluster", options, lambda binary: report(sizes, *compare(binary, sizes)))


if __name__ == "__main__":
    main()
