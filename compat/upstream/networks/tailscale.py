"""Tailscale from 1.98, without an exit node. VXLAN stands in for WireGuard, and its packets get tailscaled's mark."""

from harness.hosts import Host
from harness.upstream_cluster import address_of

from networks.program import Program, Rules, number_of

TAILNET, PORT = "100.64.0.0/10", 41641
MASK = "0xff0000"
BYPASS, FORWARDED = f"0x80000/{MASK}", f"0x40000/{MASK}"
ROUTING_RULES = [
    f"priority 5210 fwmark {BYPASS} table main",
    f"priority 5230 fwmark {BYPASS} table default",
    f"priority 5250 fwmark {BYPASS} unreachable",
    "priority 5270 table 52",
]


def tailnet_address(node: Host) -> str:
    return f"100.64.0.{number_of(node)}"


class Tailscale(Program):
    def add_routing(self, node: Host) -> None:
        node.shell(f"""sysctl -qw net.ipv4.conf.all.src_valid_mark=1
            ip link add tailscale0 address 02:00:00:00:02:0{number_of(node)} mtu 1280 up type vxlan id 52 dstport {PORT}
            ip address add {tailnet_address(node)}/32 dev tailscale0""")
        node.shell("\n".join(f"ip rule add {rule}" for rule in ROUTING_RULES))
        for peer in self.peers(node):
            node.shell(f"""bridge fdb append 00:00:00:00:00:00 dev tailscale0 dst {address_of(peer.name)}
                ip route add {tailnet_address(peer)} dev tailscale0 table 52""")

    def remove_routing(self, node: Host) -> None:
        node.shell("\n".join(f"ip rule delete {rule}" for rule in ROUTING_RULES))
        node.shell("ip link delete tailscale0; sysctl -qw net.ipv4.conf.all.src_valid_mark=0")

    def rules(self, node: Host) -> Rules:
        copy, marked = f"-j CONNMARK --nfmask {MASK} --ctmask {MASK}", f"! --mark 0/{MASK}"
        return {
            "raw": {"OUTPUT": [f"-p udp --dport {PORT} -j MARK --set-mark {BYPASS}"]},
            "mangle": {
                "PREROUTING": [
                    f"-m conntrack --ctstate ESTABLISHED,RELATED -m connmark {marked} {copy} --restore-mark"
                ],
                "OUTPUT": [f"-m conntrack --ctstate NEW -m mark {marked} {copy} --save-mark"],
            },
            "filter": {
                "INPUT": ["-j ts-input"],
                "FORWARD": ["-j ts-forward"],
                "ts-input": [f"-i lo -s {tailnet_address(node)} -j ACCEPT", f"! -i tailscale0 -s {TAILNET} -j DROP"],
                "ts-forward": [
                    f"-i tailscale0 -j MARK --set-mark {FORWARDED}",
                    f"-m mark --mark {FORWARDED} -j ACCEPT",
                    f"-o tailscale0 -s {TAILNET} -j DROP",
                    "-o tailscale0 -j ACCEPT",
                ],
            },
            "nat": {
                "POSTROUTING": ["-j ts-postrouting"],
                "ts-postrouting": [f"-m mark --mark {FORWARDED} -j MASQUERADE"],
            },
        }
