//! Tests how each kind of NAT treats UDP, with plain sockets: which port others see, and who may answer. They need
//! root.

use std::collections::BTreeSet;
use std::net::{SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use litek8s_dev::{Between, Progress};

use super::*;
use crate::{Layout, Part, cut, down};

/// WireGuard's port, which every node uses.
const PORT: u16 = 51820;
/// The time limit for the first packet. A new bridge port forwards nothing until the kernel has checked its carrier,
/// once a second.
const PATIENCE: Duration = Duration::from_secs(10);
/// How long to wait for a packet that must not come.
const SILENCE: Duration = Duration::from_millis(200);

/// Homes and two public nodes, `node-1` and `node-2`, which report where packets come from.
struct World {
    topology: Topology,
}

impl World {
    async fn new(name: &str, homes: Vec<Home>) -> Self {
        let layout = Layout { homes, ..Layout::lan(2) };
        let world = Self { topology: Topology::new(name.parse().unwrap(), layout) };
        network::build(&world.topology).await.unwrap();
        world
    }

    fn socket(&self, member: &str, port: u16) -> UdpSocket {
        let namespace = network::open(&self.topology, &member.parse().unwrap()).unwrap();
        let socket = namespace.run(|| UdpSocket::bind(("0.0.0.0", port))).unwrap().unwrap();
        socket.set_read_timeout(Some(SILENCE)).unwrap();
        socket
    }

    fn at(&self, member: &str, port: u16) -> SocketAddr {
        SocketAddr::new(self.topology.reached_at(&member.parse().unwrap())[0], port)
    }

    /// The ports at which two public nodes see the same socket behind a home's router.
    fn ports(&self, socket: &UdpSocket, router: &str) -> [u16; 2] {
        ["node-1", "node-2"].map(|seer| {
            let to = self.at(seer, 3478);
            let from = arrives(socket, to, &self.socket(seer, 3478)).unwrap();
            assert_eq!(from.ip(), self.at(router, 0).ip());
            from.port()
        })
    }
}

impl Drop for World {
    fn drop(&mut self) {
        down::down(self.topology.name(), &Progress::quiet()).unwrap();
    }
}

/// Sends until a packet arrives at the other end, and returns its source address.
fn arrives(from: &UdpSocket, to: SocketAddr, at: &UdpSocket) -> Option<SocketAddr> {
    passes(from, b"hello", to, at)
}

fn passes(from: &UdpSocket, bytes: &[u8], to: SocketAddr, at: &UdpSocket) -> Option<SocketAddr> {
    let end = Instant::now() + PATIENCE;
    while Instant::now() < end {
        sends(from, bytes, to);
        if let Some(source) = heard(at) {
            return Some(source);
        }
    }
    None
}

/// Sends once on a path that is known to work, and returns whether the packet is lost.
fn is_lost(from: &UdpSocket, bytes: &[u8], to: SocketAddr, at: &UdpSocket) -> bool {
    at.set_nonblocking(true).unwrap();
    while heard(at).is_some() {}
    at.set_nonblocking(false).unwrap();
    sends(from, bytes, to);
    heard(at).is_none()
}

/// An ICMP error for an earlier packet is reported by the next `send`, so a failed one is repeated.
fn sends(from: &UdpSocket, bytes: &[u8], to: SocketAddr) {
    if from.send_to(bytes, to).is_err() {
        from.send_to(bytes, to).unwrap();
    }
}

fn heard(at: &UdpSocket) -> Option<SocketAddr> {
    at.recv_from(&mut [0; 2048]).ok().map(|(_, source)| source)
}

fn home(nat: Nat) -> Home {
    Home { nodes: 1, nat, ..Home::default() }
}

#[tokio::test]
async fn a_port_restricted_nat_keeps_the_port_and_lets_in_who_was_written_to() {
    let two = Home { nodes: 2, ..home(Nat::PortRestricted) };
    let world = World::new("natkept", vec![two]).await;
    let node = world.socket("node-3", PORT);
    assert_eq!(world.ports(&node, "home-1"), [PORT, PORT]);
    let (asked, stranger) = (world.socket("node-1", 3478), world.socket("node-1", 3479));
    let outside = world.at("home-1", PORT);
    assert_eq!(arrives(&asked, outside, &node), Some(world.at("node-1", 3478)));
    assert!(is_lost(&stranger, b"hello", outside, &node));
    drop((asked, stranger));

    // The second node of the home uses the same port. It gets another external port, the same for all destinations.
    let second = world.socket("node-4", PORT);
    let [one, other] = world.ports(&second, "home-1");
    assert!(one == other && one != PORT, "{one} {other}");
    // The two nodes reach each other on their own network, but not at the router's address.
    assert_eq!(arrives(&node, world.at("node-4", PORT), &second), Some(world.at("node-3", PORT)));
    assert!(is_lost(&node, b"hello", SocketAddr::new(outside.ip(), one), &second));
}

#[tokio::test]
async fn a_full_cone_lets_everybody_in_to_who_has_the_port() {
    let world = World::new("natcone", vec![home(Nat::FullCone)]).await;
    let (node, stranger) = (world.socket("node-3", PORT), world.socket("node-2", 9));
    let outside = world.at("home-1", PORT);
    assert!(is_lost(&stranger, b"hello", outside, &node), "nobody has the port yet");
    assert_eq!(world.ports(&node, "home-1"), [PORT, PORT]);
    assert_eq!(arrives(&stranger, outside, &node), Some(world.at("node-2", 9)));
}

#[tokio::test]
async fn random_nats_show_each_destination_another_port() {
    let world = World::new("natrandom", vec![home(Nat::Random), home(Nat::FullyRandom)]).await;
    for (node, router) in [("node-3", "home-1"), ("node-4", "home-2")] {
        let node = world.socket(node, PORT);
        let ports: BTreeSet<u16> = world.ports(&node, router).into();
        assert_eq!(ports.len(), 2, "{router}: {ports:?}");
    }
}

#[tokio::test]
async fn a_router_that_accepts_input_gives_the_port_away_to_who_knocked_first() {
    let accepts = Home { accepts_input: true, ..home(Nat::PortRestricted) };
    let world = World::new("natinput", vec![accepts, home(Nat::PortRestricted)]).await;
    let knocking = world.socket("node-1", PORT);
    for (node, router, kept) in [("node-3", "home-1", false), ("node-4", "home-2", true)] {
        let node = world.socket(node, PORT);
        // The path works, but there is no conntrack entry for the pair under test.
        world.ports(&node, router);
        sends(&knocking, b"knock", world.at(router, PORT));
        assert_eq!(heard(&node), None);
        let seen = arrives(&node, world.at("node-1", PORT), &knocking).unwrap();
        assert_eq!(seen.port() == PORT, kept, "{router}: {seen}");
    }
}

#[tokio::test]
async fn a_home_behind_a_provider_is_translated_twice() {
    let provider = Home { nodes: 0, ..home(Nat::PortRestricted) };
    let behind = |nat| Home { behind: Some(1), ..home(nat) };
    let world =
        World::new("natcgnat", vec![provider, behind(Nat::PortRestricted), behind(Nat::Random)]).await;
    let (easy, hard) = (world.socket("node-3", PORT), world.socket("node-4", PORT));
    assert_eq!(world.ports(&easy, "home-1"), [PORT, PORT]);
    let [one, other] = world.ports(&hard, "home-1");
    assert_ne!(one, other);
    // A port forwarded by the home's router is reachable from the provider's network, but not from the internet.
    forward(&world.topology, &Member::Home(2), PORT, Some("10.99.0.2".parse().unwrap())).unwrap();
    assert!(is_lost(&world.socket("node-1", 9), b"hello", world.at("home-1", PORT), &easy));
    assert!(arrives(&world.socket("home-1", 9), world.at("home-2", PORT), &easy).is_some());
}

#[tokio::test]
async fn a_firewall_keeps_addresses_and_lets_nobody_begin_from_outside() {
    let world = World::new("natfirewall", vec![home(Nat::Firewall)]).await;
    let (node, other) = (world.socket("node-3", PORT), world.socket("node-1", PORT));
    let (here, there) = (world.at("node-3", PORT), world.at("node-1", PORT));
    assert!(is_lost(&other, b"hello", here, &node));
    assert_eq!(arrives(&node, there, &other), Some(here));
    assert_eq!(arrives(&other, here, &node), Some(there));
}

#[tokio::test]
async fn a_forwarded_port_lets_everybody_in_until_it_is_taken_back() {
    let world = World::new("natforward", vec![home(Nat::Random), home(Nat::PortRestricted)]).await;
    let (node, stranger) = (world.socket("node-3", PORT), world.socket("node-1", 9));
    let outside = world.at("home-1", PORT);
    world.ports(&node, "home-1");
    assert!(is_lost(&stranger, b"hello", outside, &node));
    let to = world.topology.behind(&Member::Home(1), None).unwrap();
    for _ in 0..2 {
        forward(&world.topology, &Member::Home(1), PORT, Some(to)).unwrap();
        assert!(arrives(&stranger, outside, &node).is_some());
    }
    // There is a router between homes. A packet with a TTL of 2 expires there, and never reaches the other home's
    // router.
    let neighbour = world.socket("node-4", PORT);
    neighbour.set_ttl(2).unwrap();
    assert!(is_lost(&neighbour, b"hello", outside, &node));
    neighbour.set_ttl(3).unwrap();
    assert!(is_lost(&neighbour, b"hello", outside, &node), "the node is one hop further");
    neighbour.set_ttl(4).unwrap();
    assert!(arrives(&neighbour, outside, &node).is_some());
    forward(&world.topology, &Member::Home(1), PORT, None).unwrap();
    assert!(is_lost(&world.socket("node-1", 10), b"hello", outside, &node));
}

/// A cut between nodes in two homes does not affect others.
#[tokio::test]
async fn what_is_cut_is_lost_in_the_direction_and_kind_that_was_said() {
    let blocked = Home { drops: Some(Part::Udp), ..home(Nat::PortRestricted) };
    let world =
        World::new("natcut", vec![home(Nat::PortRestricted), home(Nat::PortRestricted), blocked]).await;
    let (one, other, bystander) =
        (world.socket("node-3", PORT), world.socket("node-4", PORT), world.socket("node-1", PORT));
    let (to_one, to_other) = (world.at("home-1", PORT), world.at("home-2", PORT));
    let open = || {
        // Both nodes have sent to each other, so both NATs let the answers pass.
        sends(&one, b"open", to_other);
        arrives(&other, to_one, &one).is_some() && arrives(&one, to_other, &other).is_some()
    };
    assert!(open());
    let between = |one_way| {
        let mut between = Between::both(&Member::Node(3), &Member::Node(4));
        between.one_way = one_way;
        between
    };
    // WireGuard's first byte is the message type: 1 is a handshake initiation, 4 is data, and data without a payload is
    // a keepalive.
    let (handshake, mut data, alive, large) = ([1; 148], [0; 96], [4; 32], [0; 1400]);
    data[0] = 4;
    for (part, one_way, expected) in [
        (None, false, [[true, true], [true, true], [true, true], [true, true]]),
        (None, true, [[true, false], [true, false], [true, false], [true, false]]),
        (Some(Part::Udp), false, [[true, true], [true, true], [true, true], [true, true]]),
        (Some(Part::Payload), false, [[false, false], [true, true], [false, false], [false, false]]),
        (Some(Part::Large), true, [[false, false], [false, false], [false, false], [true, false]]),
    ] {
        for _ in 0..2 {
            cut::cut(&world.topology, &between(one_way), part).unwrap();
        }
        for (bytes, lost) in [&handshake[..], &data, &alive, &large].into_iter().zip(expected) {
            for ((from, to, at), lost) in
                [(&one, to_other, &other), (&other, to_one, &one)].into_iter().zip(lost)
            {
                let as_said =
                    if lost { is_lost(from, bytes, to, at) } else { passes(from, bytes, to, at).is_some() };
                assert!(as_said, "{part:?}, one way {one_way}: {} bytes, lost {lost}", bytes.len());
            }
        }
        assert!(arrives(&one, world.at("node-1", PORT), &bystander).is_some());
        cut::heal(&world.topology, &between(false)).unwrap();
        assert!(open(), "healed after {part:?}");
    }
    let mute = world.socket("node-5", PORT);
    assert!(is_lost(&mute, b"hello", world.at("node-1", PORT), &bystander));
}
