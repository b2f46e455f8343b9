"""A cloud VM and a home of two nodes, twice: litek8s and upstream share the switch, the line and the server's disk."""

import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

from harness.cluster import Cluster, DevCluster, scratch_directory
from harness.hosts import Host, leave_network
from harness.objects import busybox, manifest
from harness.programs import BUSYBOX, run
from harness.upstream_cluster import DEFAULTS, PODS, UpstreamCluster
from harness.waiting import expect
from outage_client import Target
from outages import HOME, apply, await_pods

VIP, ROUTER_INSIDE, ROUTER_OUTSIDE, INTERNET = "10.99.0.50", "10.99.0.1", "192.0.2.101", "192.0.2.254"
UPSTREAM_VM = "node-3"
# The replicas of each application, and the seconds that one needs to start.
APPS = {"single": (1, 30), "web": (3, 0)}


class UpstreamAtHome(UpstreamCluster):
    """It has no mesh, so the home's router carries its pods' packets without NAT."""

    server = "192.0.2.240"

    def __init__(self, lab: DevCluster, directory: Path, cleanup: contextlib.ExitStack) -> None:
        self.lab = lab
        super().__init__(DEFAULTS, BUSYBOX, directory, cleanup)
        self.add_nodes(3)
        for chain in ("inward", "leaving"):
            lab.inside("home-1", "nft", f"insert rule ip dev-home {chain} ip saddr {PODS} accept")
        for node in self.items("/api/v1/nodes"):
            name = node["metadata"]["name"]
            via = ["via", self.address(name), "dev", "eth0" if name == UPSTREAM_VM else "eth1", "onlink"]
            lab.inside("home-1", "ip", "route", "add", node["spec"]["podCIDR"], *via)

    def address(self, node: str) -> str:
        return "192.0.2.241" if node == UPSTREAM_VM else f"10.99.0.1{node.removeprefix('node-')}"

    def _next_hop(self, source: str, node: str) -> str:
        return ROUTER_OUTSIDE if source == UPSTREAM_VM else ROUTER_INSIDE if node == UPSTREAM_VM else self.address(node)

    def _build_network(self) -> None:
        self._add_cable("server", os.getpid(), self.server, "br-lan", INTERNET)

    def _connect(self, node: Host) -> None:
        bridge, router = ("br-lan", INTERNET) if node.name == UPSTREAM_VM else ("br-home-1", ROUTER_INSIDE)
        self._add_cable(node.name, node.pid, self.address(node.name), bridge, router)

    def _add_cable(self, name: str, pid: int, address: str, bridge: str, router: str) -> None:
        self.lab.inside("lan", *f"ip link add k8s-{name} master {bridge} up type veth peer eth0 netns {pid}".split())
        settings = f"address add {address}/24 dev eth0\nlink set eth0 up\nroute add default via {router}\n"
        run("nsenter", f"--target={pid}", "--net", "ip", "-batch", "-", stdin=settings)


def deploy(cluster: Cluster, app: str) -> None:
    replicas, start = APPS[app]
    apply(cluster, "bad_days.yaml", APP=app, REPLICAS=str(replicas), START=str(start))


def expose(cluster: Cluster, app: str, **spec: object) -> None:
    ports = [{"name": "web", "port": 80}, {"name": "echo", "port": 7}]
    cluster.create(manifest("v1/Service", "outside", {"selector": {"app": app}, "ports": ports, **spec}))


def add_vip(cluster: DevCluster, app: str) -> None:
    config = {"clusterCIDRs": ["10.42.0.0/16", "10.43.0.0/16"], "defaultLoadBalancer": True}
    network = {"interface": "eth0", "networkCIDR": "10.99.0.0/24", "gatewayIP": ROUTER_INSIDE, "pool": [f"{VIP}-{VIP}"]}
    cluster.create(
        manifest("netwrangler.dev/v1/VipConfig", "default", config),
        manifest("netwrangler.dev/v1/VipNetwork", "home", network),
    )
    expose(cluster, app, type="LoadBalancer")


class Home:
    """Takes over the network namespace of its process. The names of `targets` begin with that of their cluster."""

    def __init__(self, binary: Path, cleanup: contextlib.ExitStack) -> None:
        leave_network()
        self.ours = DevCluster(binary, cleanup).up(HOME, "--lossy-disks")
        self.disk, directory = Path(f"/run/litek8s/dev/{self.ours.name}/server"), scratch_directory(cleanup)
        (self.disk / "etcd").mkdir(mode=0o700)
        (directory / "etcd").symlink_to(self.disk / "etcd")
        self.theirs = UpstreamAtHome(self.ours, directory, cleanup)
        entry, laptop = self.theirs.address("node-1"), self.ours.add_laptop()
        sides = [("litek8s", self.ours, "server", VIP), ("upstream", self.theirs, UPSTREAM_VM, entry)]
        for _, cluster, vm, _ in sides:
            for app in APPS:
                deploy(cluster, app)
            for place, node in (("home", "node-2"), ("vm", vm)):
                cluster.create(manifest("v1/Pod", place, busybox() | {"nodeName": node}, labels={"app": "client"}))
        self.restore()
        add_vip(self.ours, "single")
        expose(self.theirs, "single", externalIPs=[entry])
        self.targets: dict[str, Target] = {}
        for side, cluster, _, outside in sides:
            await_pods(cluster, "client", 2)
            self.targets[f"{side} single laptop"] = Target(laptop, outside, app="single", replicas=1)
            for app, (replicas, _) in APPS.items():
                address = cluster.kubectl_get("service", app)["spec"]["clusterIP"]
                for place in ("home", "vm"):
                    network = cluster.find_pod(place)[1]
                    self.targets[f"{side} {app} {place}"] = Target(network, address, app=app, replicas=replicas)

    def await_pods(self) -> None:
        """Returns when all replicas are ready, and no stand-in is left."""
        for cluster in (self.ours, self.theirs):
            for app, (replicas, _) in APPS.items():
                await_pods(cluster, app, replicas)

    def restore(self) -> None:
        """Brings a single replica that was replaced back to the node that pauses."""
        for cluster in (self.ours, self.theirs):
            if await_pods(cluster, "single", 1) != ["node-1"]:
                cluster.kubectl("delete", "pods", "--selector=app=single")
                expect(await_pods(cluster, "single", 1) == ["node-1"], "node-1 takes no pod")

    @contextlib.contextmanager
    def paused_node(self) -> Iterator[None]:
        # One rule silences both nodes for exactly the same time.
        with self.ours.silent("h1-node-1", "k8s-node-1"), self.theirs.nodes["node-1"].stopped():
            self.ours.dev("pause", "node-1")
            yield
            self.ours.dev("resume", "node-1")

    def silent_switch(self) -> contextlib.AbstractContextManager[None]:
        return self.ours.silent("h1-home-1", "h1-node-1", "h1-node-2", "k8s-node-1", "k8s-node-2")

    def silent_line(self) -> contextlib.AbstractContextManager[None]:
        return self.ours.silent("lan-home-1")

    @contextlib.contextmanager
    def frozen_disk(self) -> Iterator[None]:
        expect(self.disk.is_mount(), f"{self.disk} is no disk of its own")
        # The shell thaws the disk when its input ends, also if this process is killed.
        command = ["sh", "-c", 'fsfreeze -f "$0" && echo && read -r _; fsfreeze -u "$0"', str(self.disk)]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as shell:
            expect(shell.stdout and shell.stdout.readline(), f"failed to freeze {self.disk}")
            yield
