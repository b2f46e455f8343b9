"""Calico with iptables, `natOutgoing` and no policy: routed pods, blocks outside `podCIDRs`, and the source check."""

from pathlib import Path

from harness.hosts import Host
from harness.upstream_cluster import PODS, UpstreamCluster, address_of

from networks.program import Program, Rules, add_vxlan, configure_cni, number_of

PLUGINS = Path(__file__).absolute().with_name("cni")


def block(node: Host) -> str:
    return f"10.244.{80 + number_of(node)}.128/26"


class Calico(Program):
    tunnel: str
    # What iptables recognizes the tunnel's packets by.
    encapsulated: str

    def __init__(self, cluster: UpstreamCluster) -> None:
        super().__init__(cluster)
        for node in cluster.nodes.values():
            node.shell(f"mount -t overlay -o lowerdir={PLUGINS}:/usr/lib/cni overlay /usr/lib/cni")

    def add_routing(self, node: Host) -> None:
        node.shell(f"ip route add blackhole {block(node)} proto 80")
        ipam = {"type": "host-local", "ranges": [[{"subnet": block(node)}]]}
        configure_cni(node, {"type": "routed-veth", "ipam": ipam})

    def remove_routing(self, node: Host) -> None:
        node.shell(f"ip route delete blackhole {block(node)}")

    def rules(self, node: Host) -> Rules:
        clear, masquerade = "-j MARK --set-mark 0/0xf0000", "-j MASQUERADE --random-fully"
        of_another_link = "-m addrtype --src-type LOCAL -m addrtype ! --src-type LOCAL --limit-iface-out"
        return {
            "raw": {
                "PREROUTING": ["-j cali-PREROUTING"],
                "OUTPUT": [clear],
                "cali-PREROUTING": [
                    clear,
                    "-i cali+ -j MARK --or-mark 0x40000",
                    "-i cali+ -m rpfilter --validmark --invert -j DROP",
                ],
            },
            "mangle": {"POSTROUTING": [f"-m mark --mark 0/0x10000 {clear}"]},
            "filter": {
                "INPUT": ["-j cali-INPUT"],
                "FORWARD": ["-j cali-FORWARD"],
                "cali-INPUT": [
                    *(f"-s {address_of(peer.name)} {self.encapsulated} -j ACCEPT" for peer in self.peers(node)),
                    f"{self.encapsulated} -j DROP",
                    "-i cali+ -j cali-workload",
                    "-i cali+ -j ACCEPT",
                ],
                "cali-FORWARD": [
                    "-j MARK --set-mark 0/0xe0000",
                    "-i cali+ -p udp --dport 4789 -j DROP",
                    "-i cali+ -p 4 -j DROP",
                    "-i cali+ -j cali-workload",
                    "-o cali+ -j cali-workload",
                    "-j MARK --or-mark 0x10000",
                ],
                "cali-workload": [
                    "-m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT",
                    "-m conntrack --ctstate INVALID -j DROP",
                    "-j MARK --or-mark 0x10000",
                ],
            },
            "nat": {
                "POSTROUTING": ["-j cali-POSTROUTING"],
                "cali-POSTROUTING": [
                    f"-s {PODS} ! -d {PODS} {masquerade}",
                    f"-o {self.tunnel} {of_another_link} {masquerade}",
                ],
            },
        }


class CalicoVxlan(Calico):
    tunnel, encapsulated = "vxlan.calico", "-p udp --dport 4789"

    def add_routing(self, node: Host) -> None:
        ends = {host: (address_of(name), block(host)) for name, host in self.cluster.nodes.items()}
        add_vxlan(node, self.tunnel, "id 4096 dstport 4789", ends)
        super().add_routing(node)

    def remove_routing(self, node: Host) -> None:
        node.shell(f"ip link delete {self.tunnel}")
        super().remove_routing(node)


class CalicoIpip(Calico):
    """Needs the module `ipip`, which gives every network namespace a `tunl0`."""

    tunnel, encapsulated = "tunl0", "-p 4"

    def add_routing(self, node: Host) -> None:
        node.shell(f"ip link set tunl0 up; ip address add {block(node).partition('/')[0]}/32 dev tunl0")
        for peer in self.peers(node):
            node.shell(f"ip route add {block(peer)} via {address_of(peer.name)} dev tunl0 proto bird onlink")
        super().add_routing(node)

    def remove_routing(self, node: Host) -> None:
        node.shell("ip link set tunl0 down; ip address flush dev tunl0")
        super().remove_routing(node)
