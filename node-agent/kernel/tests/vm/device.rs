//! The mesh's own WireGuard device, in a mesh whose other nodes were set up with `wg`.

use litek8s_kernel::{PrivateKey, WireguardDevice};
use litek8s_plan::PeerKey;
use litek8s_plan::mesh::{KEEPALIVE, MeshOp};

use crate::mesh::{Mesh, Node};

fn key(node: &Node) -> PeerKey {
    node.key.parse().unwrap()
}

#[tokio::test]
async fn a_network_moves_between_peers_one_change_at_a_time() {
    let mesh = Mesh::new().await;
    let (node, east, west) = (&mesh.node, &mesh.east, &mesh.west);
    // Our device gets the same key and port, so the other nodes notice only a new handshake.
    let private = node.place.netns.run(|| std::fs::read_to_string(node.place.file("key"))).unwrap().unwrap();
    node.place.sh("ip link del wg0");
    let private = PrivateKey(private.trim().parse::<PeerKey>().unwrap().0);
    let device = WireguardDevice::create(&node.place.netns, "litek8s-wg", &private).await.unwrap();
    node.place.sh("ip addr add 10.42.1.1/32 dev litek8s-wg; ip route add 10.42.0.0/16 dev litek8s-wg");
    let endpoints = ["198.51.100.2:51820", "198.51.100.3:51820"].map(|endpoint| endpoint.parse().unwrap());
    let mut ops = vec![MeshOp::Port(51820), MeshOp::Mtu(1400)];
    for (peer, endpoint) in [east, west].into_iter().zip(endpoints) {
        ops.push(MeshOp::AddPeer { key: key(peer), endpoint: Some(endpoint) });
        ops.push(MeshOp::Allow { key: key(peer), network: peer.pods().parse().unwrap() });
    }
    for op in &ops {
        device.apply(op).await.unwrap();
    }
    assert!(node.reaches(&east.pod()) && node.reaches(&west.pod()));

    let observed = device.observe().await.unwrap();
    assert_eq!((observed.port, observed.mtu), (51820, 1400));
    assert_eq!(observed.peers[&key(east)].endpoint, Some(endpoints[0]));
    assert_eq!(observed.peers[&key(east)].keepalive, KEEPALIVE);

    let moved = east.pods().parse().unwrap();
    device.apply(&MeshOp::Allow { key: key(west), network: moved }).await.unwrap();
    let observed = device.observe().await.unwrap();
    assert!(observed.peers[&key(east)].allowed_ips.is_empty());
    assert!(observed.peers[&key(west)].allowed_ips.contains(&moved));
    assert!(!node.reaches_at_once(&east.pod()), "west has it and is no relay");
    assert!(node.reaches(&west.pod()), "the other pair noticed nothing");

    device.apply(&MeshOp::RemovePeer(key(east))).await.unwrap();
    assert_eq!(device.observe().await.unwrap().peers.len(), 1);

    // The next agent finds the peers, unless it has another key.
    for (private, peers) in [(private, 1), (PrivateKey([7; 32]), 0)] {
        let reopened = WireguardDevice::create(&node.place.netns, "litek8s-wg", &private).await.unwrap();
        assert_eq!(reopened.observe().await.unwrap().peers.len(), peers);
    }
    device.remove().await.unwrap();
    assert!(!node.place.sh("ip link").contains("litek8s-wg"));
}
