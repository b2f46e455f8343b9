"""flannel with `--ip-masq`: a bridge for each Node's `podCIDR`, and its backends `vxlan` and `host-gw`."""

from harness.hosts import Host
from harness.upstream_cluster import PODS, address_of

from networks.program import Program, Rules, add_vxlan, configure_cni


class Flannel(Program):
    position = "-A"

    def pods(self, node: Host) -> str:
        return str(self.cluster.get(f"/api/v1/nodes/{node.name}")["spec"]["podCIDR"])

    def configure_bridge(self, node: Host, mtu: int) -> None:
        ipam = {"type": "host-local", "ranges": [[{"subnet": self.pods(node)}]], "routes": [{"dst": PODS}]}
        configure_cni(node, {"type": "bridge", "isDefaultGateway": True, "hairpinMode": True, "mtu": mtu, "ipam": ipam})

    def rules(self, node: Host) -> Rules:
        own = self.pods(node)
        masquerade = [
            "-m mark --mark 0x4000/0x4000 -j RETURN",
            f"-s {own} -d {PODS} -j RETURN",
            f"-d {own} -j RETURN",
            # Also what a pod of a second node sends through this one to a third.
            f"-s {PODS} ! -d 224.0.0.0/4 -j MASQUERADE --random-fully",
            f"! -s {PODS} -d {PODS} -j MASQUERADE --random-fully",
        ]
        return {
            "nat": {"POSTROUTING": ["-j FLANNEL-POSTRTG"], "FLANNEL-POSTRTG": masquerade},
            "filter": {"FORWARD": ["-j FLANNEL-FWD"], "FLANNEL-FWD": [f"-s {PODS} -j ACCEPT", f"-d {PODS} -j ACCEPT"]},
        }


class FlannelVxlan(Flannel):
    def add_routing(self, node: Host) -> None:
        ends = {host: (address_of(name), self.pods(host)) for name, host in self.cluster.nodes.items()}
        add_vxlan(node, "flannel.1", "id 1 dstport 8472", ends)
        self.configure_bridge(node, mtu=1450)

    def remove_routing(self, node: Host) -> None:
        node.shell("ip link delete flannel.1")


class FlannelHostGw(Flannel):
    def add_routing(self, node: Host) -> None:
        for peer in self.peers(node):
            node.shell(f"ip route add {self.pods(peer)} via {address_of(peer.name)}")
        self.configure_bridge(node, mtu=1500)

    def remove_routing(self, node: Host) -> None:
        for peer in self.peers(node):
            node.shell(f"ip route delete {self.pods(peer)}")
