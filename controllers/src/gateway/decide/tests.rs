//! Examples of gateway decisions.

use std::collections::BTreeMap;

use litek8s_crds::{GatewayOnNode, PodSelector, VipGatewaySpec};

use super::*;
use crate::gateway::failover::Failover;
use crate::gateway::inputs::RouteFact;
use crate::runtime::liveness::LeaseFact;
use crate::vip::fixture::at;

fn gateway(name: &str, destination: &str, table: i64, priority: i64) -> Gateway {
    Gateway {
        name: name.into(),
        uid: format!("uid-{name}"),
        generation: 1,
        created: None,
        spec: VipGatewaySpec {
            destination_cidr: destination.into(),
            route_table: table,
            routing_priority: priority,
            pod_selector: PodSelector { match_labels: BTreeMap::from([("app".into(), "edge".into())]) },
            pod_namespace: None,
            clients: None,
        },
        ready_reason: None,
        degraded_reason: None,
    }
}

fn pod(name: &str, address: &str) -> Pod {
    Pod {
        namespace: "edge".into(),
        name: name.into(),
        labels: BTreeMap::from([("app".into(), "edge".into())]),
        node: Some("node-1".into()),
        addresses: vec![address.parse().unwrap()],
        running: true,
        ready: true,
        is_unready: false,
        terminating: false,
    }
}

fn applied(destination: &str) -> GatewayOnNode {
    GatewayOnNode { applied: Some(destination.into()), ..GatewayOnNode::default() }
}

fn refused(why: &str) -> GatewayOnNode {
    GatewayOnNode { refused: Some(why.into()), ..GatewayOnNode::default() }
}

fn agent(node: &str, says: &[(&str, GatewayOnNode)]) -> Agent {
    let says = says.iter().map(|(gateway, stands)| ((*gateway).into(), stands.clone()));
    Agent { node: node.into(), gateways: says.collect(), ..Agent::default() }
}

fn inputs(pods: Vec<Pod>) -> Inputs {
    Inputs {
        manager: "netwrangler".into(),
        gateways: vec![gateway("g", "172.30.0.0/16", 200, 100)],
        agents: vec![agent("node-1", &[("g", applied("172.30.0.0/16")), ("six", applied("fd01::/64"))])],
        pods,
        ..Inputs::default()
    }
}

fn made(decision: &Decision) -> Vec<VipRoute> {
    let made = decision.actions.iter().filter_map(|action| match action {
        Action::Create(route) => Some((**route).clone()),
        Action::Delete { .. } => None,
    });
    made.collect()
}

fn addresses(decision: &Decision) -> Vec<String> {
    let mut all: Vec<String> = made(decision).into_iter().map(|route| route.spec.pod_ip).collect();
    all.sort();
    all
}

/// Decides, then applies the actions to the inputs.
fn settle(inputs: &mut Inputs) -> Decision {
    let decision = decide(inputs, &BTreeMap::new());
    for action in &decision.actions {
        match action {
            Action::Create(route) => inputs.routes.push(RouteFact {
                name: route.metadata.name.clone().unwrap(),
                uid: route.metadata.name.clone().unwrap(),
                managed: true,
                spec: route.spec.clone(),
            }),
            Action::Delete { name, .. } => inputs.routes.retain(|route| route.name != *name),
        }
    }
    let again = decide(inputs, &decision.said);
    assert_eq!((again.actions, again.notes), (Vec::new(), Vec::new()), "a settled cluster is left alone");
    decision
}

#[test]
fn every_running_pod_that_matches_has_a_route_with_labels_and_owner() {
    let mut other = pod("c", "10.42.0.7");
    other.labels.clear();
    let mut pending = pod("d", "10.42.0.8");
    pending.running = false;
    let mut homeless = pod("e", "10.42.0.9");
    homeless.node = None;
    let decision =
        settle(&mut inputs(vec![pod("a", "10.42.0.5"), pod("b", "10.42.0.6"), other, pending, homeless]));
    assert_eq!(addresses(&decision), ["10.42.0.5", "10.42.0.6"]);
    let route = &made(&decision)[0];
    let labels = route.metadata.labels.clone().unwrap();
    assert_eq!(labels[names::LABEL_GATEWAY], "g");
    assert_eq!(labels[names::LABEL_MANAGED_BY], "netwrangler");
    assert_eq!(route.metadata.owner_references.as_ref().unwrap()[0].uid, "uid-g");
    assert_eq!(route.spec.route_table, 200);
    let report = &decision.reports[0];
    assert_eq!((report.pods, report.ready.reason.as_str(), report.ready.good), (2, "PodsReady", true));
}

#[test]
fn what_is_new_is_made_before_what_is_old_goes() {
    let mut inputs = inputs(vec![pod("a", "10.42.0.5")]);
    settle(&mut inputs);
    inputs.pods[0].addresses = vec!["10.42.0.99".parse().unwrap()];
    let decision = decide(&inputs, &BTreeMap::new());
    assert!(matches!(&decision.actions[..], [Action::Create(_), Action::Delete { .. }]), "{decision}");
    settle(&mut inputs);
    inputs.gateways[0].spec.route_table = 201;
    let decision = settle(&mut inputs);
    assert!(matches!(&decision.actions[..], [Action::Create(_), Action::Delete { .. }]), "{decision}");
    assert_eq!(inputs.routes.len(), 1);
}

#[test]
fn a_pod_that_goes_leads_there_only_while_no_other_does() {
    let mut leaving = pod("a", "10.42.0.5");
    leaving.terminating = true;
    assert_eq!(addresses(&settle(&mut inputs(vec![leaving.clone()]))), ["10.42.0.5"]);
    assert_eq!(addresses(&settle(&mut inputs(vec![leaving, pod("b", "10.42.0.6")]))), ["10.42.0.6"]);
}

#[test]
fn a_pod_that_is_not_ready_leads_there_only_while_no_better_one_does() {
    let mut idle = pod("a", "10.42.0.5");
    idle.ready = false;
    assert_eq!(addresses(&settle(&mut inputs(vec![idle.clone()]))), ["10.42.0.5"]);
    assert_eq!(addresses(&settle(&mut inputs(vec![idle.clone(), pod("b", "10.42.0.6")]))), ["10.42.0.6"]);
    let mut leaving = pod("b", "10.42.0.6");
    leaving.terminating = true;
    assert_eq!(addresses(&settle(&mut inputs(vec![idle, leaving]))), ["10.42.0.6"]);
}

#[test]
fn a_pod_whose_node_is_not_heard_of_leads_there_only_while_no_other_does() {
    let mut other = pod("b", "10.42.1.5");
    other.node = Some("node-2".into());
    let mut inputs = inputs(vec![pod("a", "10.42.0.5"), other]);
    inputs.agents.push(agent("node-2", &[("g", applied("172.30.0.0/16"))]));
    inputs.agents[0].silent = true;
    assert_eq!(addresses(&settle(&mut inputs)), ["10.42.1.5"]);
    inputs.pods.pop();
    assert_eq!(addresses(&settle(&mut inputs)), ["10.42.0.5"], "a silent agent's pod may still work");
}

#[test]
fn routes_go_with_their_gateway_and_those_of_others_stay() {
    let mut inputs = inputs(vec![pod("a", "10.42.0.5")]);
    settle(&mut inputs);
    let mut foreign = inputs.routes[0].clone();
    foreign.name = "by-hand".into();
    foreign.managed = false;
    inputs.routes.push(foreign);
    inputs.gateways.clear();
    let decision = settle(&mut inputs);
    assert_eq!(decision.actions.len(), 1);
    assert_eq!(inputs.routes.len(), 1);
    assert_eq!(inputs.routes[0].name, "by-hand");
}

#[test]
fn a_gateway_takes_pods_by_the_family_of_its_destination() {
    let mut dual = pod("a", "10.42.0.5");
    dual.addresses.push("fd00::5".parse().unwrap());
    let mut inputs = inputs(vec![dual]);
    inputs.gateways.push(gateway("six", "fd01::/64", 201, 101));
    assert_eq!(addresses(&settle(&mut inputs)), ["10.42.0.5", "fd00::5"]);
}

#[test]
fn what_no_node_can_apply_is_not_accepted_and_has_no_routes() {
    for (destination, table, priority, reason) in [
        ("0.0.0.0/0", 200, 100, "InvalidDestination"),
        ("nonsense", 200, 100, "InvalidDestination"),
        ("172.30.0.0/16", 254, 100, "ReservedTable"),
        ("172.30.0.0/16", 0, 100, "ReservedTable"),
        ("172.30.0.0/16", 200, 0, "PriorityOutOfRange"),
        ("172.30.0.0/16", 200, 32_766, "PriorityOutOfRange"),
    ] {
        let mut inputs = inputs(vec![pod("a", "10.42.0.5")]);
        inputs.gateways = vec![gateway("g", destination, table, priority)];
        let decision = settle(&mut inputs);
        assert!(decision.actions.is_empty(), "{decision}");
        assert_eq!(decision.reports[0].accepted.reason, reason);
        assert_eq!(decision.notes[0].kind, NoteKind::GatewayRefused);
    }
}

#[test]
fn the_older_of_two_gateways_with_one_destination_and_table_keeps_its_pods() {
    let mut inputs = inputs(vec![pod("a", "10.42.0.5")]);
    inputs.gateways.push(gateway("a", "172.30.0.0/16", 200, 50));
    (inputs.gateways[0].created, inputs.gateways[1].created) = (Some(1), Some(2));
    let decision = decide(&inputs, &BTreeMap::new());
    let reasons: Vec<&str> = decision.reports.iter().map(|report| report.accepted.reason.as_str()).collect();
    assert_eq!(reasons, ["Duplicate", "Accepted"]);
    assert_eq!(Vec::from_iter(made(&decision).into_iter().map(|route| route.spec.gateway)), ["g"]);
}

#[test]
fn a_gateway_behind_a_wider_one_with_a_lower_priority_is_shadowed() {
    let mut inputs = inputs(vec![]);
    inputs.gateways.push(gateway("inner", "172.30.5.0/24", 201, 200));
    let degraded = |inputs: &Inputs| -> Vec<String> {
        let reports = decide(inputs, &BTreeMap::new()).reports;
        reports.into_iter().map(|report| report.degraded.reason).collect()
    };
    assert_eq!(degraded(&inputs), ["AsExpected", "Shadowed"]);
    inputs.gateways[1].spec.routing_priority = 50;
    assert_eq!(degraded(&inputs), ["AsExpected", "AsExpected"]);
    // Both routes are in one table: the longer prefix wins, whatever the priorities are.
    inputs.gateways[1].spec.routing_priority = 200;
    inputs.gateways[1].spec.route_table = 200;
    assert_eq!(degraded(&inputs), ["AsExpected", "AsExpected"]);
}

#[test]
fn what_the_agents_say_is_summed_up() {
    let mut inputs = inputs(vec![pod("a", "10.42.0.5")]);
    inputs.agents = vec![
        agent("node-1", &[("g", applied("172.30.0.0/16"))]),
        agent("node-2", &[("g", refused("overlaps eth0"))]),
    ];
    let decision = decide(&inputs, &BTreeMap::new());
    let told: Vec<&str> = decision.notes.iter().map(|note| note.message.as_str()).collect();
    assert_eq!(told, ["172.30.0.0/16: RefusedOnNodes: node-2: overlaps eth0"]);
    assert!(decide(&inputs, &decision.said).notes.is_empty(), "an Event is told once");
    inputs.gateways[0].degraded_reason = Some("RefusedOnNodes".into());
    assert!(decide(&inputs, &BTreeMap::new()).notes.is_empty(), "also after a restart");
    inputs.agents.push(agent("node-3", &[("g", refused("overlaps eth0"))]));
    assert!(decide(&inputs, &decision.said).notes.is_empty(), "nor one for every node that joins in");
    inputs.agents.pop();
    let report = decision.reports[0].clone();
    assert_eq!((report.nodes, report.accepted.good), ((1, 2), true));
    assert_eq!(
        (report.degraded.reason.as_str(), report.degraded.message.as_str()),
        ("RefusedOnNodes", "node-2: overlaps eth0")
    );
    inputs.agents.remove(0);
    let report = decide(&inputs, &BTreeMap::new()).reports.remove(0);
    assert_eq!((report.accepted.reason.as_str(), report.ready.good), ("RefusedEverywhere", false));
}

#[test]
fn a_pod_leads_there_only_when_its_own_node_applies_the_gateway() {
    let mut inputs = inputs(vec![pod("a", "10.42.0.5")]);
    settle(&mut inputs);
    assert_eq!(inputs.routes.len(), 1);
    for stands in [None, Some(refused("overlaps eth0")), Some(applied("172.29.0.0/16"))] {
        let says: Vec<(&str, GatewayOnNode)> = stands.into_iter().map(|stands| ("g", stands)).collect();
        inputs.agents = vec![agent("node-1", &says), agent("node-2", &[("g", applied("172.30.0.0/16"))])];
        let decision = decide(&inputs, &BTreeMap::new());
        assert!(matches!(&decision.actions[..], [Action::Delete { .. }]), "{decision}");
        let ready = &decision.reports[0].ready;
        assert_eq!((ready.reason.as_str(), ready.good), ("NoPod", false));
        assert!(
            ready.message.ends_with("edge/a: node node-1 does not apply the gateway"),
            "{}",
            ready.message
        );
    }
}

#[test]
fn pods_that_a_node_cannot_reach_are_named() {
    let mut inputs = inputs(vec![pod("a", "10.42.0.5")]);
    let unusable = GatewayOnNode {
        unusable: vec!["pod edge/a (10.42.0.5): no route".into()],
        ..applied("172.30.0.0/16")
    };
    inputs.agents.push(agent("node-2", &[("g", unusable)]));
    let report = decide(&inputs, &BTreeMap::new()).reports.remove(0);
    assert_eq!((report.nodes, report.ready.good), ((2, 2), true));
    assert_eq!(
        (report.degraded.reason.as_str(), report.degraded.message.as_str()),
        ("PodsUnusable", "node-2: pod edge/a (10.42.0.5): no route")
    );
}

#[test]
fn an_event_is_told_when_the_way_closes_and_when_it_opens_again() {
    let mut inputs = inputs(vec![pod("a", "10.42.0.5")]);
    let open = decide(&inputs, &BTreeMap::new());
    assert!(open.notes.is_empty(), "what works from the start is no news");
    inputs.pods.clear();
    let closed = decide(&inputs, &open.said);
    assert_eq!(closed.notes[0].kind, NoteKind::GatewayClosed);
    assert!(decide(&inputs, &closed.said).notes.is_empty());
    // After a restart the controller reads from the status which reason was reported last.
    inputs.gateways[0].ready_reason = Some("NoPod".into());
    assert!(decide(&inputs, &BTreeMap::new()).notes.is_empty());
    inputs.pods = vec![pod("a", "10.42.0.5")];
    assert_eq!(decide(&inputs, &closed.said).notes[0].kind, NoteKind::GatewayReady);
}

#[test]
fn before_any_agent_has_looked_nothing_is_told() {
    let mut inputs = inputs(vec![pod("a", "10.42.0.5")]);
    let says = std::mem::take(&mut inputs.agents[0].gateways);
    let first = decide(&inputs, &BTreeMap::new());
    assert_eq!((first.reports[0].ready.reason.as_str(), &first.notes), ("Pending", &Vec::new()));
    inputs.gateways[0].ready_reason = Some("Pending".into());
    inputs.agents[0].gateways = says;
    let second = decide(&inputs, &first.said);
    assert_eq!((second.reports[0].ready.reason.as_str(), second.notes), ("PodsReady", Vec::new()));
    inputs.pods.clear();
    assert_eq!(decide(&inputs, &first.said).notes[0].kind, NoteKind::GatewayClosed);
}

#[test]
fn a_cut_off_node_keeps_its_route_if_the_others_can_avoid_it() {
    let mut inputs = inputs(vec![pod("home", "10.42.0.5")]);
    inputs.agents.push(agent("cloud", &[("g", applied("172.30.0.0/16"))]));
    settle(&mut inputs);
    inputs.pods[0].ready = false;
    let mut failover = Failover::default();
    let mut step = |inputs: &mut Inputs, second, outage: Option<Outage>, has_mesh: bool| {
        inputs.agents[0].silent = outage.is_some();
        let leases = ["node-1", "cloud"].map(|node| LeaseFact {
            node: node.into(),
            unreachable_peers: (has_mesh && node == "node-1").then(BTreeSet::new),
            takeovers: Some(litek8s_crds::Takeovers::default()),
            ..LeaseFact::default()
        });
        let outages = outage.map(|outage| ("node-1".to_owned(), outage)).into_iter().collect();
        failover = failover.next(&outages, &leases, at(second));
        (inputs.agents[0].outage, inputs.agents[0].keeps_routes) =
            (outage, failover.retained.contains_key("node-1"));
        let decision = decide(inputs, &BTreeMap::new());
        let created = made(&decision).len();
        format!("{} +{created} -{}", decision.reports[0].ready.reason, decision.actions.len() - created)
    };
    assert_eq!(step(&mut inputs, 0, Some(Outage::Dead), true), "NodeDead +0 -0");
    assert_eq!(step(&mut inputs, 1, Some(Outage::CutOff), true), "NodeCutOff +0 -0");
    inputs.pods.push(Pod { node: Some("cloud".into()), ..pod("stand-in", "10.42.1.5") });
    assert_eq!(step(&mut inputs, 2, Some(Outage::Dead), true), "PodsReady +1 -1");
    assert_eq!(step(&mut inputs, 3, Some(Outage::CutOff), false), "PodsReady +1 -1");
    assert_eq!(step(&mut inputs, 4, Some(Outage::CutOff), true), "PodsReady +1 -0");
    assert_eq!(step(&mut inputs, 9_000, None, true), "PodsReady +1 -0");
    assert_eq!(step(&mut inputs, 9_030, None, true), "PodsReady +1 -1", "its pod has not become ready");
}

#[test]
fn a_gateway_that_is_bypassed_or_has_no_ready_pod_says_so_and_keeps_its_route() {
    let with = |is_unready| inputs(vec![Pod { ready: false, is_unready, ..pod("a", "10.42.0.5") }]);
    let (unready, bypassed) =
        (with(true), Inputs { bypassed: Some(Verdict::new(false, "NetfilterBypassed", "")), ..with(false) });
    for (inputs, reason) in [(unready, "NoReadyPod"), (bypassed, "NetfilterBypassed")] {
        let decision = decide(&inputs, &BTreeMap::new());
        let ready = &decision.reports[0].ready;
        assert_eq!((ready.good, ready.reason.as_str(), made(&decision).len()), (false, reason, 1));
    }
}
