//! The offloads of the userspace device, with real streams.

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use litek8s_plan::mesh::{DEVICE, MeshOp};
use litek8s_tunnel::Carrier;

use crate::node::{Node, lan};

const TIMEOUT: Duration = Duration::from_secs(60);

/// TCP streams of both families arrive whole, and pass the devices in packets larger than the MTU. They also arrive when
/// the link below is too narrow for the tunnel's datagrams, which the kernel then refuses to segment.
#[tokio::test]
async fn streams_arrive_whole_in_large_packets() {
    let (_hub, [one, two]) = lan(Carrier::Userspace).await;
    for (node, other, own, peer) in [(&one, &two, 1, 2), (&two, &one, 2, 1)] {
        node.know(other, Some(other.endpoint())).await;
        let network = format!("fd42::{peer}/128").parse().unwrap();
        node.apply(MeshOp::Allow { key: other.key, network }).await;
        node.place.sh(&format!("ip addr add fd42::{own}/64 dev {DEVICE} nodad"));
    }
    assert!(one.reaches(&two.pod_side()));
    for address in [two.pod_side().as_str(), "fd42::2"] {
        let before = counters(&one, "TX");
        transfer(&one, &two, address.parse().unwrap());
        let after = counters(&one, "TX");
        let (bytes, packets) = (after.0 - before.0, after.1 - before.1);
        assert!(bytes / packets > 1420, "{bytes} bytes in {packets} packets");
    }
    let (bytes, packets) = counters(&two, "RX");
    assert!(bytes / packets > 1420, "{bytes} bytes in {packets} packets");

    one.place.sh("ip link set eth0 mtu 1300");
    transfer(&one, &two, two.pod_side().parse().unwrap());
}

/// Sends a megabyte without a period, and checks what arrives.
fn transfer(from: &Node, to: &Node, address: IpAddr) {
    let sent: Vec<u8> = (0..250_000_u32).flat_map(u32::to_be_bytes).collect();
    let listener = to.place.netns.run(|| TcpListener::bind((address, 0))).unwrap().unwrap();
    let target: SocketAddr = listener.local_addr().unwrap();
    let mut client = from.place.netns.run(|| TcpStream::connect_timeout(&target, TIMEOUT)).unwrap().unwrap();
    let (mut server, _) = listener.accept().unwrap();
    client.set_write_timeout(Some(TIMEOUT)).unwrap();
    server.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut received = vec![0; sent.len()];
    std::thread::scope(|scope| {
        scope.spawn(|| client.write_all(&sent).unwrap());
        server.read_exact(&mut received).unwrap();
    });
    assert!(received == sent, "the stream to {address} was changed");
}

/// The bytes and packets of a node's device in the direction `RX` or `TX`.
fn counters(node: &Node, direction: &str) -> (u64, u64) {
    let text = node.place.sh(&format!("ip -statistics link show {DEVICE}"));
    let row = text.lines().skip_while(|line| !line.trim_start().starts_with(direction)).nth(1).unwrap();
    let mut numbers = row.split_whitespace().map(|number| number.parse().unwrap());
    (numbers.next().unwrap(), numbers.next().unwrap())
}
