//! The probe for a data path that bypasses netfilter, against real programs on a pod's link.

use litek8s_kernel::{BypassProbe, Links, PodPath};

use crate::scratch::Scratch;

const EBPF: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../compat/harness/ebpf.py");
/// Classic BPF that returns `TC_ACT_OK`, and `TC_ACT_SHOT`.
const PASS: &str = "bpf da bytecode '1,6 0 0 0'";
const DROP: &str = "bpf da bytecode '1,6 0 0 2'";
const MIRRED: &str = "u32 match u32 0 0 action mirred egress";

#[tokio::test]
async fn only_a_packet_that_leaves_past_netfilter_is_a_bypass() {
    let (node, pod, router) = (Scratch::new(), Scratch::new(), Scratch::new());
    let links = Links::open(&node.netns).unwrap();
    links.add_veth("lxc0", "eth0", &pod.netns).await.unwrap();
    links.add_veth("eth0", "eth0", &router.netns).await.unwrap();
    router.sh("ip link set eth0 up");
    for (place, own, next) in [
        (&node, ["192.0.2.1/24", "2001:db8::1/64"], ["192.0.2.254", "fe80::1"]),
        (&pod, ["10.0.0.5/24", "fd42::5/64"], ["10.0.0.1", "fe80::1"]),
    ] {
        for (own, next) in own.into_iter().zip(next) {
            place.sh(&format!(
                "set -e; ip link set eth0 up; ip address add {own} dev eth0 nodad; ip route add default via {next} dev eth0"
            ));
        }
        node.sh("ip link set lxc0 address 02:00:00:00:00:01 up");
        for next in next {
            place.sh(&format!("ip neighbour replace {next} dev eth0 lladdr 02:00:00:00:00:01"));
        }
    }
    node.sh("ip link add queue up type ifb");

    let filter = |hook: &str, filter: &str| format!("tc filter add dev lxc0 {hook} {filter}");
    let firewall =
        "nft 'table inet host { chain early { type filter hook prerouting priority raw; policy drop; }; }'";
    let probe = BypassProbe::open(node.reopen()).await.unwrap();
    for (setup, expected) in [
        ("true".to_owned(), PodPath::Netfilter),
        (firewall.to_owned(), PodPath::Netfilter),
        (filter("ingress", PASS), PodPath::Netfilter),
        (filter("egress", DROP), PodPath::Netfilter),
        (filter("ingress", &format!("{MIRRED} mirror dev eth0")), PodPath::Netfilter),
        (filter("ingress", &format!("{MIRRED} redirect dev queue")), PodPath::Netfilter),
        (filter("ingress", DROP), PodPath::Dropped),
        (filter("ingress", &format!("{MIRRED} redirect dev eth0")), PodPath::Bypassed("eth0".to_owned())),
        (format!("python3 -I {EBPF} lxc0 eth0"), PodPath::Bypassed("eth0".to_owned())),
    ] {
        node.sh(&format!("tc qdisc add dev lxc0 clsact && {setup}"));
        for address in ["10.0.0.5", "fd42::5"] {
            // A link that has just come up drops what it should send.
            let mut paths = (0..100).flat_map(|_| probe.run(&[address.parse().unwrap()]).unwrap());
            assert_eq!(
                paths.find(|path| *path != PodPath::Unknown),
                Some(expected.clone()),
                "{address}: {setup}"
            );
        }
        node.sh("tc qdisc delete dev lxc0 clsact");
    }
    assert_eq!(probe.run(&["10.0.0.6".parse().unwrap()]).unwrap(), [PodPath::Unknown]);
    BypassProbe::remove(&node.netns).unwrap();
    assert_eq!(node.sh("nft list tables"), "table inet host\n");
}
