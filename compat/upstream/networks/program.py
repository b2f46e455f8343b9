"""What all imitations share. Unlike the real programs they repair nothing, so a change to their state stays visible."""

import json
from abc import ABC, abstractmethod

from harness.client import Json
from harness.hosts import Host
from harness.programs import run
from harness.upstream_cluster import UpstreamCluster

BUILT_IN_CHAINS = ("PREROUTING", "INPUT", "FORWARD", "OUTPUT", "POSTROUTING")
# The rules of iptables, by table and chain.
Rules = dict[str, dict[str, list[str]]]


class Program(ABC):
    """Runs on every node."""

    # Whether it inserts or appends its rules in the built-in chains.
    position = "-I"

    def __init__(self, cluster: UpstreamCluster) -> None:
        self.cluster = cluster

    @abstractmethod
    def add_routing(self, node: Host) -> None:
        """Makes its links, routes and sysctls."""

    @abstractmethod
    def remove_routing(self, node: Host) -> None: ...

    @abstractmethod
    def rules(self, node: Host) -> Rules: ...

    def start(self) -> None:
        for node in self.cluster.nodes.values():
            self._restore(node, add=True)
            self.add_routing(node)

    def stop(self) -> None:
        """Leaves only the links of running pods."""
        for node in self.cluster.nodes.values():
            self.remove_routing(node)
            self._restore(node, add=False)

    def peers(self, node: Host) -> list[Host]:
        return [other for other in self.cluster.nodes.values() if other is not node]

    def _restore(self, node: Host, add: bool) -> None:
        lines = []
        for table, chains in self.rules(node).items():
            own = [chain for chain in chains if chain not in BUILT_IN_CHAINS]
            lines += [f"*{table}", *(f":{chain} -" for chain in own)]
            for chain, rules in chains.items():
                if chain not in own:
                    lines += [f"{self.position if add else '-D'} {chain} {rule}" for rule in rules]
                elif add:
                    lines += [f"-A {chain} {rule}" for rule in rules]
            lines += [*(f"-X {chain}" for chain in own if not add), "COMMIT\n"]
        run(*node.command("iptables-restore", "--noflush"), stdin="\n".join(lines))


def number_of(node: Host) -> int:
    return int(node.name.removeprefix("node-"))


def configure_cni(node: Host, plugin: Json) -> None:
    plugins = [plugin, {"type": "portmap", "capabilities": {"portMappings": True}}]
    # containerd must not read half of it.
    draft = node.directory / "cni/draft"
    draft.write_text(json.dumps({"cniVersion": "1.0.0", "name": "pods", "plugins": plugins}))
    draft.rename(draft.with_name("10-pods.conflist"))


def add_vxlan(node: Host, link: str, options: str, ends: dict[Host, tuple[str, str]]) -> None:
    """`ends` has each node's address and its pods' network. The link's address is the first of that network."""
    hardware = {host: f"02:00:00:00:01:{number_of(host):02x}" for host in ends}
    commands = [
        f"ip link add {link} address {hardware[node]} up type vxlan {options} local {ends[node][0]} dev eth0 nolearning"
    ]
    for host, (address, pods) in ends.items():
        first = pods.partition("/")[0]
        if host is node:
            commands.append(f"ip address add {first}/32 dev {link}")
        else:
            commands.append(f"""ip neighbour add {first} lladdr {hardware[host]} dev {link}
                bridge fdb add {hardware[host]} dev {link} dst {address}
                ip route add {pods} via {first} dev {link} onlink""")
    node.shell("\n".join(commands))
