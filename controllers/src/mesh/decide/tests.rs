//! Properties of the mesh decision: which relay a pair gets, and that every packet arrives and is accepted on its way.

use litek8s_crds::PathState::{Direct, Unknown, Unreachable};
use litek8s_crds::{PathState, PeerReport, PeerReports};
use proptest::prelude::*;

use super::*;

/// A mesh in which both ends of a pair report the same state.
struct Mesh(BTreeMap<String, (bool, BTreeMap<String, PeerReport>, Routes)>);

impl Mesh {
    fn new(relays: &[&str], others: &[&str]) -> Self {
        let all = relays.iter().map(|name| (name, true)).chain(others.iter().map(|name| (name, false)));
        Self(
            all.map(|(name, relay)| ((*name).to_owned(), (relay, BTreeMap::new(), Routes::default())))
                .collect(),
        )
    }

    fn says(&mut self, from: &str, to: &str, state: PathState) {
        self.0.get_mut(from).unwrap().1.entry(to.to_owned()).or_default().state = state;
    }

    fn both(&mut self, a: &str, b: &str, state: PathState) {
        self.says(a, b, state);
        self.says(b, a, state);
    }

    fn fails(&mut self, from: &str, to: &str, relay: &str) {
        self.0.get_mut(from).unwrap().1.entry(to.to_owned()).or_default().failed.insert(relay.to_owned());
    }

    fn nodes(&self) -> Vec<NodeFact> {
        let node = |(name, (relay, reports, routes)): (&String, &(bool, BTreeMap<_, _>, Routes))| NodeFact {
            name: name.clone(),
            key: Some(name.clone()),
            relay: *relay,
            reports: PeerReports::new(reports.clone()),
            routes: routes.clone(),
            ..NodeFact::default()
        };
        self.0.iter().map(node).collect()
    }

    /// Decides, and writes the routes into the Nodes.
    fn settle(&mut self) -> Decision {
        let decision = decide(&self.nodes(), &PathReports::new());
        for (name, routes) in &decision.routes {
            self.0.get_mut(name).unwrap().2 = routes.clone();
        }
        decision
    }

    fn route(&mut self, from: &str, to: &str) -> String {
        self.settle().routes[from].to(to).unwrap().to_string()
    }
}

#[test]
fn a_new_pair_is_relayed_at_once_and_direct_when_both_ends_have_proven_it() {
    let mut mesh = Mesh::new(&["cloud"], &["a", "b"]);
    assert_eq!(mesh.route("a", "b"), "direct", "nobody reaches a relay yet");
    mesh.says("a", "cloud", Direct);
    mesh.says("b", "cloud", Direct);
    assert_eq!(mesh.route("a", "b"), "via cloud", "the relay does not know yet, and forwards all the same");
    mesh.says("a", "b", Direct);
    assert_eq!(mesh.route("a", "b"), "via cloud", "one end has not proven it");
    mesh.says("b", "a", Direct);
    assert_eq!((mesh.route("a", "b"), mesh.route("b", "a")), ("direct".into(), "direct".into()));
}

#[test]
fn one_end_that_does_not_reach_the_other_is_enough_to_relay_the_pair() {
    let mut mesh = Mesh::new(&["cloud"], &["a", "b"]);
    mesh.both("a", "cloud", Direct);
    mesh.both("b", "cloud", Direct);
    mesh.both("a", "b", Direct);
    assert_eq!(mesh.route("a", "b"), "direct");
    mesh.says("b", "a", Unreachable);
    assert_eq!((mesh.route("a", "b"), mesh.route("b", "a")), ("via cloud".into(), "via cloud".into()));
}

#[test]
fn without_a_relay_the_pair_is_unreachable_when_somebody_says_so() {
    let mut mesh = Mesh::new(&["cloud"], &["a", "b"]);
    mesh.both("a", "cloud", Direct);
    mesh.both("b", "cloud", Unreachable);
    mesh.both("a", "b", Unknown);
    assert_eq!(mesh.route("a", "b"), "direct");
    mesh.says("a", "b", Unreachable);
    assert_eq!(mesh.route("a", "b"), "unreachable");
}

#[test]
fn the_only_way_over_two_relays_is_tried_although_probes_were_lost() {
    let mut mesh = Mesh::new(&["r1", "r2"], &["a", "b"]);
    for (one, other) in [("a", "r1"), ("r1", "r2"), ("r2", "b")] {
        mesh.both(one, other, Direct);
    }
    for (one, other) in [("a", "r2"), ("r1", "b"), ("a", "b")] {
        mesh.both(one, other, Unreachable);
    }
    mesh.fails("a", "b", "r1");
    assert_eq!((mesh.route("a", "b"), mesh.route("b", "a")), ("via r1".into(), "via r2".into()));
}

/// M16
#[test]
fn a_pair_keeps_its_relay_when_another_comes_and_leaves_it_when_it_fails() {
    let mut mesh = Mesh::new(&["r1"], &["a", "b"]);
    mesh.both("a", "r1", Direct);
    mesh.both("b", "r1", Direct);
    assert_eq!(mesh.route("a", "b"), "via r1");
    for number in 2..10 {
        let relay = format!("r{number}");
        mesh.0.insert(relay.clone(), (true, BTreeMap::new(), Routes::default()));
        mesh.both("a", &relay, Direct);
        mesh.both("b", &relay, Direct);
    }
    assert_eq!(mesh.route("a", "b"), "via r1");
    let next = |mesh: &mut Mesh| mesh.settle().standbys["a"].to("b").unwrap().to_string();
    let standby = next(&mut mesh);
    mesh.both("r1", "b", Unreachable);
    let second = mesh.route("a", "b");
    assert_eq!(second, standby, "the ends went on by it already");
    assert_ne!(next(&mut mesh), second);
    mesh.both("r1", "b", Direct);
    assert_eq!(mesh.route("a", "b"), second, "and does not come back for no reason");
}

#[test]
fn a_relay_through_which_probes_do_not_arrive_is_left() {
    let mut mesh = Mesh::new(&["r1", "r2"], &["a", "b", "c"]);
    for (node, relay) in [("a", "r1"), ("a", "r2"), ("b", "r1"), ("b", "r2"), ("c", "r1"), ("c", "r2")] {
        mesh.both(node, relay, Direct);
    }
    let first = mesh.route("a", "b");
    let other = mesh.route("a", "c");
    mesh.fails("b", "a", first.strip_prefix("via ").unwrap());
    assert_ne!(mesh.route("a", "b"), first);
    assert_eq!(mesh.route("a", "c"), other, "other pairs are not moved");
    mesh.fails("a", "b", "r1");
    mesh.fails("a", "b", "r2");
    let last = mesh.route("a", "b");
    assert!(last.starts_with("via r"), "nothing else is left, and one may have come to itself");
    assert_eq!(mesh.route("a", "b"), last);
}

#[test]
fn pairs_spread_over_the_relays() {
    let others: Vec<String> = (0..60).map(|n| format!("node-{n}")).collect();
    let others: Vec<&str> = others.iter().map(String::as_str).collect();
    let mut mesh = Mesh::new(&["r1", "r2", "r3"], &others);
    for node in &others {
        for relay in ["r1", "r2", "r3"] {
            mesh.both(node, relay, Direct);
        }
    }
    let decision = mesh.settle();
    for relay in ["r1", "r2", "r3"] {
        let via = Route::Via(relay.into());
        let all = decision.routes.values().flat_map(Routes::iter);
        let count = all.filter(|(_, route)| **route == via).count() / 2;
        assert!((450..730).contains(&count), "{relay} has {count} of 1770 pairs");
    }
}

/// M23
#[test]
fn ends_of_different_relays_are_joined_by_two() {
    let mut mesh = Mesh::new(&["r1", "r2"], &["a", "b"]);
    mesh.both("a", "r1", Direct);
    mesh.both("b", "r2", Direct);
    mesh.both("r1", "r2", Direct);
    for (a, b) in [("a", "r2"), ("b", "r1"), ("a", "b")] {
        mesh.both(a, b, Unreachable);
    }
    assert_eq!((mesh.route("a", "b"), mesh.route("b", "a")), ("via r1".into(), "via r2".into()));
    assert_eq!((mesh.route("r1", "b"), mesh.route("r2", "a")), ("via r2".into(), "via r1".into()));
    mesh.both("r1", "r2", Unreachable);
    assert_eq!(mesh.route("a", "b"), "unreachable");
}

/// M19
#[test]
fn of_two_nodes_with_one_key_the_younger_is_left_out_until_it_has_another() {
    let mut nodes = Mesh::new(&[], &["a", "b", "c"]).nodes();
    nodes[0].key = Some("same".to_owned());
    nodes[1].key = Some("same".to_owned());
    nodes[0].created = 9;
    let decision = decide(&nodes, &PathReports::new());
    assert_eq!(decision.conflicts, [("a".to_owned(), Conflict::Key("b".to_owned()))].into());
    assert!(!decision.routes.contains_key("a") && decision.routes["c"].to("a").is_none());
    nodes[0].key = Some("own".to_owned());
    assert!(decide(&nodes, &PathReports::new()).conflicts.is_empty());
    nodes[0].pod_cidrs = vec!["10.42.1.128/25".parse().unwrap()];
    nodes[2].pod_cidrs = vec!["10.42.1.0/24".parse().unwrap()];
    let found = Conflict::Network("c".to_owned(), nodes[0].pod_cidrs[0]);
    assert_eq!(decide(&nodes, &PathReports::new()).conflicts, [("a".to_owned(), found)].into());
}

#[test]
fn a_thousand_nodes_are_decided_within_the_target() {
    let mut nodes: Vec<NodeFact> = (0..1000u32)
        .map(|number| {
            let name = format!("node-{number:04}");
            // Every tenth node does not reach the next one.
            let peer = |offset: u32| format!("node-{:04}", (number + 1000 + offset - 1) % 1000);
            let silent = PeerReport { state: Unreachable, ..PeerReport::default() };
            let mut reports: BTreeMap<String, PeerReport> = (0..1000)
                .map(|n| (format!("node-{n:04}"), PeerReport { state: Direct, ..PeerReport::default() }))
                .collect();
            if number % 10 == 5 {
                reports.insert(peer(2), silent);
            }
            NodeFact {
                key: Some(name.clone()),
                name,
                pod_cidrs: vec![format!("10.{}.{}.0/24", number / 256, number % 256).parse().unwrap()],
                relay: number < 3,
                reports: PeerReports::new(reports),
                ..NodeFact::default()
            }
        })
        .collect();
    for node in &mut nodes {
        node.routes = Routes::new(BTreeMap::new(), 999);
    }
    let (decision, took) = crate::cpu_time::measure(|| decide(&nodes, &PathReports::new()));
    assert_eq!((decision.pairs.relayed, decision.routes.len()), (100, 1000));
    assert!(decision.routes["node-0005"].to_string().len() < 100, "only what is not direct is listed");
    // The target is 50 ms. The limit is much higher, for unoptimised builds; it catches quadratic algorithms.
    assert!(took < std::time::Duration::from_secs(5), "{took:?}");
}

/// The nodes that a packet passes on its way. Each node accepts the packet only if its own route to the packet's source
/// leads to the previous node, as WireGuard's allowed IPs demand.
fn travel(decision: &Decision, from: &str, to: &str) -> Result<Vec<String>, String> {
    let next = |at: &str, to: &str| match decision.routes[at].to(to) {
        Some(Route::Via(relay)) => relay.to_string(),
        _ => to.to_owned(),
    };
    let mut passed = vec![from.to_owned()];
    while passed.last().is_some_and(|last| last != to) {
        let at = passed[passed.len() - 1].clone();
        let hop = next(&at, to);
        let accepted = next(&hop, from);
        if accepted != at {
            return Err(format!("{hop} takes packets of {from} from {accepted} and not from {at}"));
        }
        if passed.contains(&hop) || passed.len() > 3 {
            return Err(format!("{passed:?} and {hop} again"));
        }
        passed.push(hop);
    }
    Ok(passed)
}

fn state() -> impl Strategy<Value = PathState> {
    prop_oneof![3 => Just(Direct), 1 => Just(Unknown), 3 => Just(Unreachable)]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn every_relayed_packet_arrives_and_is_accepted_both_ways(
        states in prop::collection::vec(prop::collection::vec(state(), 49), 1..5),
        relays in 1usize..5,
        failed in prop::collection::vec((0usize..7, 0usize..7, 0usize..4), 0..4),
    ) {
        let names = ["r1", "r2", "r3", "r4", "a", "b", "c"];
        let mut mesh = Mesh::new(&names[..relays], &names[relays..]);
        for (from, to, relay) in failed {
            if from != to {
                mesh.fails(names[from], names[to], names[relay]);
            }
        }
        // Each round starts with the routes that the previous one wrote.
        for states in states {
            for (at, state) in states.iter().enumerate().filter(|(at, _)| at / 7 != at % 7) {
                mesh.says(names[at / 7], names[at % 7], *state);
            }
            let decision = mesh.settle();
            for from in names {
                for to in names.iter().filter(|to| **to != from) {
                    if let Some(Route::Via(_)) = decision.routes[from].to(to) {
                        let passed = travel(&decision, from, to);
                        prop_assert!(passed.is_ok(), "{passed:?}: {decision:?}");
                    }
                }
            }
            prop_assert_eq!(&mesh.settle(), &decision, "what is written is decided again");
        }
    }
}
