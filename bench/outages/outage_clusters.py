"""Whole clusters to compare: a dev cluster, and one of upstream's programs. Both have default settings."""

import contextlib
import json
import os
import tempfile
from abc import ABC, abstractmethod
from pathlib import Path

import upstream_cluster
from client import Json
from hosts import TOOLS, Word, run

HERE = Path(__file__).absolute().parent
BUSYBOX = TOOLS / "images/busybox.tar"
TRAEFIK = TOOLS / "traefik/bin/traefik"


class Cluster(ABC):
    kubeconfig: Path
    # The network of a client that is no node.
    outside: Path

    def __init__(self, cleanup: contextlib.ExitStack) -> None:
        self.directory = Path(
            cleanup.enter_context(tempfile.TemporaryDirectory(prefix="litek8s-bench-", dir="/var/tmp"))
        )

    @abstractmethod
    def power_off(self, node: str) -> None: ...

    @abstractmethod
    def power_on(self, node: str) -> None: ...

    @abstractmethod
    def network(self, member: str) -> Path:
        """The network namespace of `node-N` or `server`."""

    def kubectl_command(self) -> list[str]:
        return ["kubectl", f"--kubeconfig={self.kubeconfig}", f"--cache-dir={self.directory}/cache"]

    def kubectl(self, line: str, stdin: str = "") -> str:
        return run(*self.kubectl_command(), *line.split(), stdin=stdin)

    def get(self, line: str) -> Json:
        return json.loads(self.kubectl(f"get --output=json {line}"))

    def apply(self, manifest: str, **variables: str) -> None:
        text = (HERE / manifest).read_text()
        for name, value in (variables | {"CLUSTER": self.directory.name}).items():
            text = text.replace(f"${name}", value)
        self.kubectl("apply --filename=-", text)

    def client_network(self) -> Path:
        """That of the pod `client`, whose environment names this cluster."""
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if f"CLIENT_OF={self.directory.name}".encode() in (process / "environ").read_bytes().split(b"\0"):
                    return process / "ns/net"
        raise ProcessLookupError("the pod client does not run")


class Litek8s(Cluster):
    def __init__(self, binary: Path, topology: str, cleanup: contextlib.ExitStack, lossy_disks: bool = True) -> None:
        super().__init__(cleanup)
        self.binary, self.name, self.kubeconfig = binary, f"bench{os.getpid()}", self.directory / "admin.conf"
        (self.directory / "topology.yaml").write_text(topology)
        cleanup.callback(self.dev, "down")
        topology_flag = f"--topology={self.directory}/topology.yaml"
        self.dev("up", topology_flag, "--kubeconfig", self.kubeconfig, *(["--lossy-disks"] if lossy_disks else []))
        self.dev("load", BUSYBOX)
        self.outside = self.network("outside")

    def dev(self, verb: str, *arguments: Word) -> str:
        return run(self.binary, "dev", verb, "--name", self.name, *arguments)

    def network(self, member: str) -> Path:
        return Path(f"/run/netns/litek8s-{self.name}-{member}")

    def add_laptop(self) -> Path:
        """A machine in the first home. `dev down` removes it."""
        laptop = self.network("pod-laptop")
        run("ip", "netns", "add", laptop.name)
        plug = f"link add to-laptop master br-home-1 up type veth peer name eth0 netns {laptop.name}"
        run("ip", "-netns", self.network("lan").name, *plug.split())
        run("ip", "-netns", laptop.name, "-batch", "-", stdin="address add 10.99.0.200/24 dev eth0\nlink set eth0 up\n")
        return laptop

    def power_off(self, node: str) -> None:
        self.dev("power-off", node)

    def power_on(self, node: str) -> None:
        self.dev("reboot", node)


class Upstream(Cluster):
    """Its nodes cannot boot again, so they lose their links, which to all others is the same."""

    def __init__(self, cleanup: contextlib.ExitStack, nodes: int = 3) -> None:
        super().__init__(cleanup)
        # Its API server has no certificate for kubelets.
        flags = ("--anonymous-auth", "--authorization-mode=AlwaysAllow")
        defaults = upstream_cluster.Settings(proxy_mode="iptables", node_grace_period="50s", kubelet_flags=flags)
        self.cluster = upstream_cluster.Cluster(defaults, BUSYBOX, self.directory, cleanup)
        self.cluster.add_nodes(nodes)
        self.kubeconfig, self.outside = self.cluster.kubeconfig, self.cluster.client.network

    def network(self, member: str) -> Path:
        return Path("/proc/thread-self/ns/net") if member == "server" else self.cluster.nodes[member].network

    def power_off(self, node: str) -> None:
        self.cluster.set_links(node, "down")

    def power_on(self, node: str) -> None:
        self.cluster.set_links(node, "up")
