//! Rounds of admission, with relays that confirm whatever they are told.

use std::collections::BTreeSet;

use litek8s_crds::ExternalSessions;
use serde_json::{Value, json};

use super::*;
use crate::mesh::pod_cidrs::Allocator;

#[derive(Default)]
struct World {
    nodes: Vec<Arc<Node>>,
    peers: Vec<Arc<MeshPeer>>,
    networks: PodNetworks,
}

impl World {
    fn with_cloud() -> Self {
        let mut world = Self::default();
        world.relay("cloud", "10.42.0.0/24", r#"[{"kind":"external","endpoint":"203.0.113.7:51820"}]"#);
        world
    }

    fn relay(&mut self, name: &str, pods: &str, endpoint: &str) {
        let annotations = json!({names::ANNOTATION_WIREGUARD_PUBLIC_KEY: name, names::ANNOTATION_WIREGUARD_ENDPOINT: endpoint});
        let metadata =
            json!({"name": name, "labels": {names::LABEL_RELAY: "true"}, "annotations": annotations});
        self.nodes.push(
            serde_json::from_value(json!({"metadata": metadata, "spec": {"podCIDRs": [pods]}})).unwrap(),
        );
    }

    fn add(&mut self, name: &str, spec: Value) {
        self.peers.push(Arc::new(MeshPeer::new(name, serde_json::from_value(spec).unwrap())));
    }

    fn round(&mut self) {
        let admission = admit(&self.peers, &self.nodes, &self.networks, Timestamp::UNIX_EPOCH);
        for node in &mut self.nodes {
            let listed = admission.by_relay.get(&node.name_any()).cloned().unwrap_or_default();
            let mut sessions = ExternalSessions::default();
            sessions.by_key.extend(listed.by_name.values().map(|peer| (peer.key.clone(), false)));
            Arc::make_mut(node).annotations_mut().extend([
                (names::ANNOTATION_WIREGUARD_EXTERNAL_PEERS.to_owned(), listed.to_string()),
                (names::ANNOTATION_WIREGUARD_EXTERNAL_SESSIONS.to_owned(), sessions.to_string()),
            ]);
        }
        self.peers.clear();
        for (mut peer, status) in admission.statuses {
            Arc::make_mut(&mut peer).status = Some(status);
            self.peers.push(peer);
        }
    }

    fn settled(&mut self, name: &str) -> MeshPeerStatus {
        (0..3).for_each(|_| self.round());
        self.peers.iter().find(|peer| peer.name_any() == name).unwrap().status.clone().unwrap()
    }

    fn reason(&mut self, name: &str) -> String {
        self.settled(name).conditions.remove(0).reason
    }
}

#[test]
fn a_peer_gets_the_best_relay_and_keeps_it() {
    let mut world = World::with_cloud();
    world.relay("attic", "10.42.1.0/24", r#"[{"kind":"lan","endpoint":"192.168.1.2:51820"}]"#);
    world.add("laptop", json!({"publicKey": "a"}));
    let status = world.settled("laptop");
    assert_eq!(status.endpoint, "203.0.113.7:51820");
    world.relay("named", "10.42.2.0/24", "vpn.example.org:51820");
    assert_eq!(world.settled("laptop"), status);

    let mut cloud = world.nodes.remove(0);
    assert_eq!(world.reason("laptop"), "RelayUnavailable");
    Arc::make_mut(&mut cloud)
        .annotations_mut()
        .insert(names::ANNOTATION_WIREGUARD_PUBLIC_KEY.into(), "new".into());
    world.nodes.push(cloud);
    assert_eq!(world.reason("laptop"), "RelayKeyChanged");
    assert_eq!(world.settled("laptop").addresses, status.addresses);
}

#[test]
fn a_mistake_is_named_and_harms_no_other_peer() {
    for (spec, reason) in [
        (json!({"publicKey": "a"}), "DuplicateKey"),
        (json!({"publicKey": "cloud"}), "DuplicateKey"),
        (json!({"publicKey": "b", "address": "10.42.255.7"}), "AddressUnavailable"),
        (json!({"publicKey": "b", "address": "10.42.0.7"}), "AddressUnavailable"),
        (json!({"publicKey": "b", "address": "192.168.1.1"}), "AddressUnavailable"),
        (json!({"publicKey": "b", "relay": "none"}), "RelayUnavailable"),
    ] {
        let mut world = World::with_cloud();
        world.add("laptop", json!({"publicKey": "a", "address": "10.42.255.7"}));
        let before = world.settled("laptop");
        world.add("earlier-by-name", spec);
        assert_eq!(world.reason("earlier-by-name"), reason);
        assert_eq!(world.settled("laptop"), before);
    }
    let mut world = World::default();
    world.add("laptop", json!({"publicKey": "a"}));
    assert_eq!(world.reason("laptop"), "NoRelay");
}

#[test]
fn an_address_returns_to_its_name_and_goes_to_no_node() {
    let mut world = World::with_cloud();
    world.networks = PodNetworks::of(&["10.42.0.0/23".parse().unwrap()]);
    let [first, other, again] = ["laptop", "phone", "laptop"].map(|name| {
        world.peers.clear();
        world.add(name, json!({"publicKey": name}));
        world.settled(name).addresses.remove(0)
    });
    assert!(first == again && first != other && first.starts_with("10.42.1."));
    world.nodes.push(Arc::default());
    let reserved = [format!("{first}/32").parse().unwrap()];
    assert_eq!(Allocator::default().allocate(&world.nodes, &world.networks, &reserved).lacking, 1);
}

#[test]
fn beside_another_allocator_the_peer_names_the_pod_network() {
    let mut world = World::with_cloud();
    world.networks = PodNetworks::of(&[]);
    world.add("wrong", json!({"publicKey": "a", "clusterCIDRs": ["192.168.0.0/16"]}));
    world.add("right", json!({"publicKey": "b", "clusterCIDRs": ["10.42.0.0/16"]}));
    assert_eq!([world.reason("wrong"), world.reason("right")], ["AddressUnavailable", "Configured"]);
    world.relay("late", "10.42.255.0/24", "203.0.113.8:51820");
    assert_eq!(world.reason("right"), "AddressUnavailable");
}

#[test]
fn a_full_relay_has_a_readable_list_and_refuses_the_rest() {
    let mut world = World::with_cloud();
    world.networks.clusters.push("fd42:4242:4242::/48".parse().unwrap());
    (0..300).for_each(|number| {
        world.add(&format!("{number:063}"), json!({"publicKey": format!("{number:044}")}))
    });
    assert_eq!(world.reason(&format!("{:063}", ExternalPeers::MAX - 1)), "Configured");
    assert_eq!(world.reason(&format!("{:063}", ExternalPeers::MAX)), "RelayUnavailable");
    assert_eq!(world.peers.iter().flat_map(|peer| peer.addresses()).collect::<BTreeSet<_>>().len(), 600);
}
