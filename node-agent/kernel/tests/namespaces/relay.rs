//! What the relay filter lets back into the overlay. A veth pair stands for the WireGuard device: its far end sends
//! packets with any addresses, as a peer could, and counts those that come back.

use litek8s_kernel::{Links, Overlay};
use litek8s_plan::mesh::{DEVICE, OverlayFilter};

use crate::scratch::Scratch;

/// Whether a packet comes back from the node.
fn is_relayed(peer: &Scratch, from: &str, to: &str) -> bool {
    let (family, node, nodad) =
        if from.contains(':') { ("ip6", "2001:db8::1", "nodad") } else { ("ip", "192.0.2.1", "") };
    // The first answer of the node resolves both neighbours, the second is queued behind the packet in question.
    let counted = peer.sh(&format!(
        "set -e; ip addr add {from} dev eth0 {nodad}
         nft 'table inet seen {{ chain back {{ type filter hook prerouting priority raw; {family} daddr {to} counter; }}; }}'
         ping -q -c1 -W10 {node}; ping -q -c1 -W0.1 -I {from} {to} || true; ping -q -c1 -W10 {node}
         nft list table inet seen; nft delete table inet seen; ip addr del {from} dev eth0"
    ));
    counted.contains("counter packets 1 ")
}

#[tokio::test]
async fn a_relay_forwards_between_pods_and_gateways_and_other_nodes_nothing() {
    let (node, peer) = (Scratch::new(), Scratch::new());
    Links::open(&node.netns).unwrap().add_veth(DEVICE, "eth0", &peer.netns).await.unwrap();
    for (place, device, own, other, forwards) in [(&node, DEVICE, 1, 2, 1), (&peer, "eth0", 2, 1, 0)] {
        place.sh(&format!(
            "set -e; sysctl -qw net.ipv4.ip_forward={forwards} net.ipv6.conf.all.forwarding={forwards}
             sysctl -qw net.ipv6.conf.{device}.accept_dad=0
             nft 'table inet plain {{ chain out {{ type filter hook output priority 0;
                 icmp type redirect drop; icmpv6 type nd-redirect drop; }}; }}'
             ip link set lo up; ip link set {device} up
             ip addr add 192.0.2.{own}/24 dev {device}; ip route add default via 192.0.2.{other}
             ip addr add 2001:db8::{own}/64 dev {device} nodad; ip route add default via 2001:db8::{other}"
        ));
    }
    let networks = |all: &[&str]| all.iter().map(|network| network.parse().unwrap()).collect();
    let overlay = Overlay::open(&node.netns).unwrap();
    for relay in [true, false] {
        let (pods, gateways) = (networks(&["10.42.0.0/16", "fd42::/56"]), networks(&["172.30.0.0/24"]));
        overlay.filter(&OverlayFilter { relay, pods, gateways, ..OverlayFilter::default() }).await.unwrap();
        for (from, to, allowed) in [
            ("10.42.1.2", "10.42.2.2", true),
            ("10.42.1.2", "172.30.0.1", true),
            ("172.30.0.1", "10.42.1.2", true),
            ("172.30.0.1", "172.30.0.2", false),
            ("10.42.1.2", "198.51.100.1", false),
            ("198.51.100.1", "10.42.1.2", false),
            ("fd42:0:0:1::2", "fd42:0:0:2::2", true),
            ("fd42:0:0:1::2", "2001:db8:51::1", false),
            ("2001:db8:51::1", "fd42:0:0:1::2", false),
        ] {
            assert_eq!(is_relayed(&peer, from, to), relay && allowed, "{from} to {to}, relay: {relay}");
        }
    }
}
