//! Packets that are on their way through the node while its table changes.

use std::net::UdpSocket;
use std::sync::Arc;

use litek8s_plan::{Op, Vip, diff};

use crate::node::{golden, vip};
use crate::packets::{Network, counted};
use crate::scratch::Scratch;

/// Counts the packets from the far client to the VIP, after our chain has marked them.
const WITNESS: &str = "
table ip witness {
  counter marked { }
  counter unmarked { }
  chain after {
    type filter hook prerouting priority 10; policy accept;
    ip saddr != 10.9.0.1 return
    ip daddr != 203.0.113.10 return
    meta mark & 0x7f == 1 counter name marked return
    counter name unmarked
  }
}";

/// Counts the pod's packets as they leave the node.
const EXITS: &str = "
table ip witness {
  counter kept { }
  counter leaked { }
  chain last {
    type filter hook postrouting priority 1000; policy accept;
    ip daddr != 10.9.0.1 return
    oifname eth1 ip saddr { 203.0.113.10, 203.0.113.11 } counter name kept return
    counter name leaked
  }
}";

/// Sends datagrams as fast as it can, until the result is dropped.
fn flood(place: &Scratch, from: &str, to: &'static str) -> Arc<UdpSocket> {
    let socket = Arc::new(place.netns.run(|| UdpSocket::bind(from).unwrap()).unwrap());
    let wanted = Arc::downgrade(&socket);
    std::thread::spawn(move || {
        while let Some(socket) = wanted.upgrade() {
            // Nothing listens on the port, which the kernel may report on the socket.
            let _ = socket.send_to(b"x", to);
        }
    });
    socket
}

/// Goes through the states at least 40 times, and on until `counter` has seen `enough` packets: on a busy machine a
/// flood may start late. Connections are not forgotten, which would take most of the time.
async fn alternate(network: &Network, states: &[Vec<Vip>], counter: &str, enough: u64) {
    let node = &network.node;
    for round in 0..4000 {
        if round >= 40 && counted(&node.scratch, "ip", counter) > enough {
            return;
        }
        for vips in states {
            let (desired, observed) = node.plan(vips).await;
            let mut ops = diff(&desired, &observed);
            ops.retain(|op| !matches!(op, Op::Forget(_)));
            let applied = node.kernel.apply(&ops).await;
            assert!(applied.failed.is_none(), "round {round}, {vips:?}: {applied:?}");
        }
    }
    panic!("nothing was tried");
}

#[tokio::test]
async fn a_vip_whose_networks_change_is_marked_at_every_moment() {
    let network = Network::new().await;
    let node = &network.node;
    node.settle(&[vip(1, &["0.0.0.0/0"])]).await;
    node.scratch.sh(&format!("nft '{WITNESS}'"));
    let _flood = flood(&node.outside, "10.9.0.1:0", "203.0.113.10:9");
    let states = ["10.9.0.0/16", "10.0.0.0/8", "10.9.0.0/24", "0.0.0.0/0"].map(|net| vec![vip(1, &[net])]);
    alternate(&network, &states, "marked", 10_000).await;
    assert_eq!(counted(&node.scratch, "ip", "unmarked"), 0);
}

#[tokio::test]
async fn a_packet_that_was_marked_just_before_its_vip_left_does_not_leak() {
    let mut network = Network::new().await;
    network.node.guarded.insert([10, 42, 0, 5].into());
    let node = &network.node;
    node.settle(&[]).await;
    node.scratch.sh(&format!("nft '{EXITS}'"));
    // A long chain keeps each packet between the guard and the source NAT for most of its time.
    let slow = "counter; ".repeat(2000);
    node.scratch.sh(&format!(
        "nft 'table ip slow {{ chain on {{ type filter hook forward priority 10; {slow} }}; }}'"
    ));
    // Every packet begins a connection, and none of them stays: all namespaces share the kernel's table.
    node.scratch.sh("sysctl -qw net.netfilter.nf_conntrack_udp_timeout=0");
    let _flood = flood(&network.pod, "10.42.0.5:0", "10.9.0.1:9");
    let first = golden().remove(0);
    let with_its_mark = Vip { virtual_cidr: "203.0.113.11/24".parse().unwrap(), ..first.clone() };
    alternate(&network, &[vec![first], vec![with_its_mark], vec![]], "kept", 1000).await;
    assert_eq!(counted(&node.scratch, "ip", "leaked"), 0);
}
