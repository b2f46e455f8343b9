//! The tests that every data plane has to pass.

use std::net::UdpSocket;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use litek8s_plan::mesh::{KEEPALIVE, MeshOp};
use litek8s_tunnel::Carrier;

use crate::node::{Node, lan};

/// After this time an expected answer counts as missing.
const GUARD: Duration = Duration::from_secs(60);

/// Packets are sent to, and accepted from, the peer that has the address among its allowed IPs. A network moves between
/// peers in a single step.
pub(crate) async fn packets_go_by_the_networks_that_peers_are_allowed(carrier: Carrier) {
    let (_hub, [one, two, three]) = lan(carrier).await;
    for (node, other) in [(&one, &two), (&two, &one), (&one, &three), (&three, &one)] {
        node.know(other, Some(other.endpoint())).await;
    }
    assert!(one.reaches(&two.pod_side()) && one.reaches(&three.pod_side()));
    let observed = one.plane.observe().await.unwrap();
    assert_eq!((observed.port, observed.mtu, observed.peers.len()), (51820, 1420, 2));
    let seen = one.sees(&two).await;
    assert_eq!((seen.endpoint, seen.keepalive), (Some(two.endpoint()), KEEPALIVE));
    assert!(seen.received > 0 && seen.sent > 0 && seen.handshake.is_some(), "{seen:?}");

    one.apply(MeshOp::Allow { key: three.key, network: two.pods() }).await;
    assert!(one.sees(&two).await.allowed_ips.is_empty());
    assert_eq!(one.sees(&three).await.allowed_ips, [two.pods(), three.pods()].into());
    assert!(!one.reaches_at_once(&two.pod_side()), "the third node has it and does not forward");

    // A change of the previous peer does not bring the network back.
    one.apply(MeshOp::SetKeepalive(two.key)).await;
    one.apply(MeshOp::Disallow { key: three.key, network: two.pods() }).await;
    assert!(!one.reaches_at_once(&two.pod_side()), "nobody has it");
    one.apply(MeshOp::Allow { key: two.key, network: two.pods() }).await;
    assert!(one.reaches(&two.pod_side()));

    one.apply(MeshOp::RemovePeer(two.key)).await;
    assert_eq!(one.plane.observe().await.unwrap().peers.len(), 1);
    assert!(!one.reaches_at_once(&two.pod_side()) && one.reaches(&three.pod_side()));
}

/// Changes of one peer do not disturb the sessions of others.
pub(crate) async fn a_change_of_one_pair_is_not_noticed_by_another(carrier: Carrier) {
    let (_hub, [one, two, three]) = lan(carrier).await;
    for (node, other) in [(&one, &two), (&two, &one), (&one, &three), (&three, &one)] {
        node.know(other, Some(other.endpoint())).await;
    }
    assert!(one.reaches(&two.pod_side()) && one.reaches(&three.pod_side()));
    let before = one.sees(&three).await;
    let (stop, stopped) = mpsc::channel();
    let sockets = socket_pair(&one, &three);
    let traffic = std::thread::spawn(move || exchange_until(&sockets, &stopped));
    for _ in 0..5 {
        one.apply(MeshOp::RemovePeer(two.key)).await;
        one.know(&two, Some(two.endpoint())).await;
        one.apply(MeshOp::SetEndpoint { key: two.key, endpoint: two.endpoint() }).await;
        assert!(one.reaches(&two.pod_side()));
    }
    drop(stop);
    traffic.join().expect("every datagram arrives");
    let after = one.sees(&three).await;
    assert!(after.received > before.received, "its counters went on: {before:?}, {after:?}");
}

/// Two sockets that are connected through the tunnel.
fn socket_pair(one: &Node, other: &Node) -> [UdpSocket; 2] {
    let bind = |node: &Node| {
        let address = (node.pod_side(), 0);
        node.place.netns.run(move || UdpSocket::bind(address)).unwrap().unwrap()
    };
    let (near, far) = (bind(one), bind(other));
    for (socket, peer) in [(&near, &far), (&far, &near)] {
        socket.connect(peer.local_addr().unwrap()).unwrap();
        socket.set_read_timeout(Some(GUARD)).unwrap();
    }
    [near, far]
}

/// Sends numbered datagrams both ways until `stopped`, and panics if one is lost. Only one is under way at a time: at a
/// fixed rate they would overflow the queue of a device that gets little processor time.
fn exchange_until([near, far]: &[UdpSocket; 2], stopped: &Receiver<()>) {
    for number in 0..u32::MAX {
        for (from, to) in [(near, far), (far, near)] {
            from.send(&number.to_be_bytes()).unwrap();
            let mut received = [0; 4];
            to.recv(&mut received).unwrap_or_else(|error| panic!("datagram {number} is lost: {error}"));
            assert_eq!(u32::from_be_bytes(received), number);
        }
        if stopped.recv_timeout(Duration::from_millis(5)) != Err(RecvTimeoutError::Timeout) {
            return;
        }
    }
}

/// A peer without a known endpoint, or with a new one, gets its answers at the address that its packets come from.
pub(crate) async fn a_peer_is_followed_to_where_its_packets_come_from(carrier: Carrier) {
    let (_hub, [one, two]) = lan(carrier).await;
    one.know(&two, None).await;
    assert!(!one.reaches_at_once(&two.pod_side()), "nobody knows where it is");
    two.know(&one, Some(one.endpoint())).await;
    assert!(two.reaches(&one.pod_side()));
    assert!(one.reaches(&two.pod_side()));
    assert_eq!(one.sees(&two).await.endpoint, Some(two.endpoint()));

    two.place.sh("ip addr del 198.51.100.2/24 dev eth0; ip addr add 198.51.100.22/24 dev eth0");
    assert!(two.reaches(&one.pod_side()));
    assert_eq!(one.sees(&two).await.endpoint.unwrap().to_string(), "198.51.100.22:51820");
    assert!(one.reaches(&two.pod_side()));
}
