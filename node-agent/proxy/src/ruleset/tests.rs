//! The ruleset's changes, against tables that are built from scratch.

use litek8s_nft::Chain;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::index::{Event, Index};
use crate::objects::{applied, deleted, list_all, node, pod, service, slice, topology};

struct Core(Index, Ruleset);

impl Core {
    fn new() -> Self {
        let mut index = Index::new(topology());
        list_all(&mut index);
        Self(index, Ruleset::default())
    }

    fn apply(&mut self, events: impl IntoIterator<Item = Event>) -> Vec<Conflict> {
        events.into_iter().for_each(|event| self.0.apply(event));
        self.0.take_dirty().into_iter().flat_map(|(key, compiled)| self.1.set(key, compiled)).collect()
    }

    fn changes(&mut self) -> Vec<Change> {
        self.1.take_changes(self.0.node().topology.own_networks())
    }

    fn table(&mut self) -> Table {
        self.1.take_table(self.0.node().topology.own_networks())
    }
}

/// Makes a change as the kernel does, which refuses to add what exists and to delete what does not.
fn run(table: &mut Table, change: Change) {
    match change {
        Change::AddSet(name, kind) => assert!(table.sets.insert(name, kind.into()).is_none()),
        Change::DeleteSet(name) => assert!(table.sets.remove(&name).is_some()),
        Change::AddElements(name, _, elements) => {
            let set = &mut table.sets.get_mut(&name).unwrap().elements;
            assert!(elements.into_iter().all(|(key, value)| set.insert(key, value).is_none()));
        }
        Change::DeleteElements(name, _, elements) => {
            let set = &mut table.sets.get_mut(&name).unwrap().elements;
            assert!(elements.keys().all(|key| set.remove(key).is_some()));
        }
        Change::AddChain(name, base) => {
            assert!(table.chains.insert(name, Chain { base, rules: Vec::new() }).is_none());
        }
        Change::DeleteChain(name) => assert!(table.chains.remove(&name).unwrap().rules.is_empty()),
        Change::FlushChain(name) => table.chains.get_mut(&name).unwrap().rules.clear(),
        Change::AddRule(name, rule) => table.chains.get_mut(&name).unwrap().rules.push(rule),
        Change::AddTable | Change::DeleteTable => panic!("the table is replaced"),
    }
}

fn event() -> impl Strategy<Value = Event> {
    let specs = vec![
        json!({}),
        json!({"type": "NodePort", "externalTrafficPolicy": "Local"}),
        json!({"externalIPs": ["203.0.113.10"], "externalTrafficPolicy": "Local"}),
        json!({"externalIPs": ["203.0.113.10", "10.43.0.1"], "sessionAffinity": "ClientIP"}),
        json!({"type": "LoadBalancer", "loadBalancerSourceRanges": ["198.51.100.0/24"]}),
        json!({"clusterIPs": ["10.43.0.1"], "internalTrafficPolicy": "Local"}),
    ];
    let endpoints =
        vec!["10.42.1.5 here", "10.42.1.6 here terminating", "10.42.2.5 there", "192.0.2.2 there"];
    let services =
        (1..4u16, prop::sample::select(specs), any::<bool>()).prop_map(|(number, spec, preserves)| {
            let mut service = service(&format!("s{number}"), number, &spec);
            if preserves {
                service["metadata"]["annotations"] = json!({"litek8s.dev/preserve-client-address": "true"});
            }
            service["status"] = json!({"loadBalancer": {"ingress": [{"ip": "203.0.113.10"}]}});
            service
        });
    let slices =
        (0..4, 1..4, prop::sample::subsequence(endpoints, 0..=4)).prop_map(|(name, owner, endpoints)| {
            slice(&format!("slice{name}"), &format!("s{owner}"), &endpoints)
        });
    let objects = (prop_oneof![services, slices], prop::bool::weighted(0.75))
        .prop_map(|(object, exists): (Value, bool)| if exists { applied(&object) } else { deleted(&object) });
    let pods = (prop::sample::select(vec!["default", "other"]), 5..8)
        .prop_map(|(namespace, host)| pod(namespace, &format!("10.42.1.{host}")));
    prop_oneof![9 => objects, 2 => pods, 1 => (1..4u8).prop_map(|number| node("here", number))]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_changes_add_up_to_the_table_from_scratch(
        batches in prop::collection::vec(prop::collection::vec(event(), 1..4), 1..12),
    ) {
        let mut core = Core::new();
        let mut kernel = core.table();
        for (position, batch) in batches.iter().enumerate() {
            core.apply(batch.clone());
            core.changes().into_iter().for_each(|change| run(&mut kernel, change));
            let mut scratch = Core::new();
            scratch.apply(batches[..=position].concat());
            prop_assert_eq!(&kernel, &scratch.table());
            prop_assert_eq!(core.changes(), []);
        }
    }
}

#[test]
fn an_endpoint_changes_the_same_elements_however_many_services_there_are() {
    let changes = |count: u16| {
        let mut core = Core::new();
        for number in 1..=count {
            let name = format!("s{number}");
            core.apply(
                [service(&name, number, &json!({})), slice(&name, &name, &["10.42.2.5 there"])]
                    .iter()
                    .map(applied),
            );
        }
        core.table();
        core.0.apply(applied(&slice("s1", "s1", &["10.42.2.6 there"])));
        let dirty = core.0.take_dirty();
        assert_eq!(dirty.len(), 1);
        dirty.into_iter().for_each(|(key, compiled)| drop(core.1.set(key, compiled)));
        core.changes()
    };
    assert_eq!(changes(2).len(), 4, "a deletion and an addition, for the cluster IP and the node port");
    assert_eq!(changes(300), changes(2));
}

#[test]
fn an_older_service_cannot_take_a_port_of_a_shared_address_by_an_edit() {
    let sharer = |name, number, granted: u16| {
        let mut service = service(name, number, &json!({"type": "LoadBalancer", "ports": [{"port": 80}]}));
        service["metadata"]["creationTimestamp"] = format!("202{number}-01-01T00:00:00Z").into();
        let ingress = json!({"ip": "203.0.113.10", "ports": [{"protocol": "TCP", "port": granted}]});
        service["status"] = json!({"loadBalancer": {"ingress": [ingress]}});
        applied(&service)
    };
    let conflicts = Core::new().apply([sharer("old", 1, 81), sharer("new", 2, 80)]);
    assert_eq!(conflicts.iter().map(|one| one.winner.name.as_str()).collect::<Vec<_>>(), ["new"]);
}

#[test]
fn the_older_service_keeps_an_address_and_the_other_is_reported_once() {
    let claimant = |name, number, year: u16| {
        let spec = json!({"externalIPs": ["203.0.113.10"], "ports": [{"name": "TCP", "port": 80}]});
        let mut service = service(name, number, &spec);
        service["metadata"]["creationTimestamp"] = format!("{year}-01-01T00:00:00Z").into();
        service
    };
    let mut core = Core::new();
    assert_eq!(core.apply([applied(&claimant("old", 1, 2020))]), []);
    let conflicts = core.apply([applied(&claimant("new", 2, 2021))]);
    let names: Vec<_> =
        conflicts.iter().map(|one| (one.winner.name.as_str(), one.loser.name.as_str())).collect();
    assert_eq!(names, [("old", "new")]);
    assert_eq!(core.apply([applied(&slice("new", "new", &["10.42.2.5 there"]))]), []);
    let endpoints = |core: &mut Core| core.table().sets["services-ipv4-endpoints"].elements.len();
    assert_eq!(endpoints(&mut core), 1);
    core.apply([deleted(&claimant("old", 1, 2020))]);
    assert_eq!(endpoints(&mut core), 2);
}
