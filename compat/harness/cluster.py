"""What all clusters have in common, and the cluster of `litek8s dev`."""

import contextlib
import json
import os
import re
import tempfile
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Self

from harness.client import Json
from harness.processes import pod_network, processes
from harness.programs import BUSYBOX, KUBECTL, Word, run
from harness.waiting import IS_EMULATED, eventually, expect


def scratch_directory(cleanup: contextlib.ExitStack) -> Path:
    # /tmp may be a tmpfs, and nodes are to write to a disk. An emulated machine has its only disk at TMPDIR.
    parent = None if IS_EMULATED else "/var/tmp"
    return Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="litek8s-", dir=parent)))


class Cluster(ABC):
    def __init__(self, directory: Path) -> None:
        self.directory, self.kubeconfig = directory, directory / "admin.conf"
        self.kubectl_command = [str(KUBECTL), f"--kubeconfig={self.kubeconfig}", f"--cache-dir={directory}/cache"]

    @abstractmethod
    def set_power(self, node: str, on: bool) -> None: ...

    @abstractmethod
    def network(self, member: str) -> Path:
        """The network namespace of `node-N`, `server`, or the client `outside`."""

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return run(*self.kubectl_command, *arguments, stdin=stdin)

    def kubectl_get(self, *arguments: str) -> Json:
        return json.loads(self.kubectl("get", "--output=json", *arguments))

    def create(self, *objects: Json) -> None:
        self.kubectl("create", "--validate=false", "--filename=-", stdin="\n".join(map(json.dumps, objects)))

    def find_pod(self, name: str, namespace: str = "default") -> tuple[str, Path]:
        """The address and the network namespace of a running pod."""
        pod = self.kubectl_get("pod", name, f"--namespace={namespace}")
        return pod["status"]["podIP"], pod_network(pod["metadata"]["uid"])


class DevCluster(Cluster):
    """Runs from `up` until `cleanup` ends. Those that one process runs at the same time need different prefixes."""

    def __init__(self, binary: Path, cleanup: contextlib.ExitStack, prefix: str = "bench") -> None:
        super().__init__(scratch_directory(cleanup))
        self.binary, self.name = binary, f"{prefix}{os.getpid()}"
        cleanup.callback(self.down)

    def up(self, topology: str, *flags: str, image: Path = BUSYBOX) -> Self:
        (self.directory / "topology.yaml").write_text(topology)
        self.dev("up", f"--topology={self.directory}/topology.yaml", "--kubeconfig", self.kubeconfig, *flags)
        self.dev("load", image)
        return self

    def down(self) -> None:
        self.dev("down")

    def dev(self, verb: str, *arguments: Word) -> str:
        return run(self.binary, "dev", verb, "--name", self.name, *arguments)

    def set_power(self, node: str, on: bool) -> None:
        self.dev("reboot" if on else "power-off", node)

    def network(self, member: str) -> Path:
        return Path(f"/run/netns/litek8s-{self.name}-{member}")

    def import_image(self, member: str, archive: bytes) -> None:
        """On one node only, unlike `dev load`."""
        file = self.directory / "image.tar"
        file.write_bytes(archive)
        run(self.binary, "image", "import", f"--data-dir=/var/lib/litek8s-dev/{self.name}/{member}/agent", file)
        file.unlink()

    def leader(self) -> str:
        """The name of the server that leads."""
        servers = run(self.binary, "server", "list", "--kubeconfig", self.kubeconfig)
        return str(re.findall(r"^(\S+) .*\bleader\b", servers, re.MULTILINE)[0])

    @contextlib.contextmanager
    def without_leader(self, members: Mapping[str, str]) -> Iterator[None]:
        """The leader is dead meanwhile, and another server leads. `members` has those of renamed servers."""
        former = eventually("a leader", self.leader)
        self.dev("kill", members.get(former, former))
        eventually("another leader", lambda: expect(self.leader() != former, f"{former} leads"))
        yield
        self.dev("start", members.get(former, former))

    def daemons(self, role: str) -> list[Path]:
        """The processes of `apiserver` or of `agent`."""
        pattern = re.compile(f"[^\0]*\0{role}\0.*/{self.name}/".encode())
        return list(processes(lambda process: pattern.match((process / "cmdline").read_bytes())))

    def add_laptop(self, address: str = "10.99.0.200") -> Path:
        """A machine in the first home. `dev down` removes it."""
        laptop = self.network("pod-laptop")
        run("ip", "netns", "add", laptop.name)
        plug = f"link add to-laptop master br-home-1 up type veth peer name eth0 netns {laptop.name}"
        run("ip", "-netns", self.network("lan").name, *plug.split())
        router = f"{address.rpartition('.')[0]}.1"
        settings = f"address add {address}/24 dev eth0\nlink set eth0 up\nroute add default via {router}\n"
        run("ip", "-netns", laptop.name, "-batch", "-", stdin=settings)
        return laptop

    def inside(self, member: str, *command: Word) -> str:
        """Runs a command in a member's network."""
        return run("nsenter", f"--net={self.network(member)}", *command)

    @contextlib.contextmanager
    def silent(self, *ports: str) -> Iterator[None]:
        """These ports of the switches, such as `h1-node-1`, all pass nothing meanwhile. They keep their carrier."""
        names = ", ".join(f'"{port}"' for port in ports)
        rules = f"type filter hook forward priority 0; iifname {{ {names} }} drop; oifname {{ {names} }} drop;"
        self.inside("lan", "nft", f"table bridge silent {{ chain lost {{ {rules} }}; }}")
        try:
            yield
        finally:
            self.inside("lan", "nft", "delete table bridge silent")

    @contextlib.contextmanager
    def delayed(self, member: str, round_trip: float) -> Iterator[None]:
        """A member's line has this round trip meanwhile, in seconds. No frame is lost at the end."""
        self.dev("shape", member, f"--delay={round(round_trip * 500)}")
        try:
            yield
        finally:
            self.dev("shape", member)
