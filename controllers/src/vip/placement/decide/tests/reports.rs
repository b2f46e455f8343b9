//! What a decision records and reports.

use litek8s_crds::names::ANNOTATION_PLACEMENT;

use super::*;

/// Decides and acts until nothing is left to do, and keeps the reasons as the API would.
fn settle_with(inputs: &mut Inputs) -> Decision {
    let mut memory = Memory::default();
    for _ in 0..8 {
        let decision = decide(inputs, &memory);
        if decision.actions.is_empty() {
            return decision;
        }
        execute(inputs, &decision.actions);
        for action in &decision.actions {
            let Action::Create { address, .. } = action else { continue };
            let made = inputs.addresses.iter_mut().find(|made| made.spec == address.spec).unwrap();
            let reason = address.metadata.annotations.as_ref().unwrap()[ANNOTATION_PLACEMENT].clone();
            made.reason = Some(reason);
        }
        memory = decision.memory;
    }
    panic!("never settled");
}

#[test]
fn the_reason_of_a_placement_outlasts_restarts_and_a_new_vipaddress() {
    let mut inputs = web(&[10], &[("a", 2), ("b", 1)], &[], 127);
    let explained = |inputs: &mut Inputs| settle_with(inputs).services[0].addresses[0].explanation.clone();
    assert_eq!(
        explained(&mut inputs),
        "a: the node was furthest below its share of the Service's VIPs; share 0.67 of 1 (2 of 3 endpoints)"
    );
    inputs.nodes[0].ineligible = Some("is drained".into());
    let moved = "b: moved from a: Node a is drained; the only node with a ready endpoint that could take the VIP; \
                 share 1.00 of 1 (1 of 1 endpoints)";
    assert_eq!(explained(&mut inputs), moved);
    assert_eq!(explained(&mut inputs), moved, "after a restart");
    inputs.networks[0].spec.gateway_ip = "203.0.113.2".into();
    assert_eq!(explained(&mut inputs), moved, "after the VipAddress was made anew");
}

#[test]
fn a_node_name_that_is_no_node_is_named() {
    let decision = decide(&web(&[10], &[("nod-1", 1)], &[], 127), &Memory::default());
    let service = &decision.services[0];
    for text in [&service.verdict.message, &service.addresses[0].explanation, &decision.notes[0].message] {
        assert!(text.ends_with("may hold VIPs (Node nod-1 does not exist)"), "{text}");
    }
}

#[test]
fn a_new_service_gets_no_warning_while_its_endpoint_slice_may_still_come() {
    let mut inputs = web(&[10], &[], &[], 127);
    inputs.services[0].created = at(999);
    let with = |inputs: &Inputs, has_slice: bool| {
        let mut inputs = inputs.clone();
        inputs.services[0].lacks_slice = !has_slice;
        inputs
    };
    let early = decide(&with(&inputs, false), &Memory::default());
    assert_eq!((early.notes.len(), early.wake), (0, Some(at(1_009))));
    assert_eq!(decide(&with(&inputs, true), &early.memory).notes[0].kind, NoteKind::VipUnplaced);
    inputs.now = at(1_009);
    assert_eq!(decide(&with(&inputs, false), &early.memory).notes[0].kind, NoteKind::VipUnplaced);
}

#[test]
fn pods_outside_every_cluster_network_are_a_condition() {
    let mut inputs = web(&[10], &[("a", 1)], &[(10, 1, "a")], 127);
    inputs.services[0].endpoints[0].address = "10.244.0.5".parse().unwrap();
    let reasons = |inputs: &Inputs, pod_networks: &[&str]| {
        let pod_networks = Some(pod_networks.iter().map(|text| text.parse().unwrap()).collect());
        let mut decision = decide(&Inputs { pod_networks, ..inputs.clone() }, &Memory::default());
        [decision.services.remove(0).verdict.reason, decision.config.unwrap().degraded.reason]
    };
    assert_eq!(reasons(&inputs, &[]), ["Ready", "AsAsked"], "it is no pod");
    inputs.services[0].endpoints[0].pod = Some("web-0".into());
    assert_eq!(reasons(&inputs, &["10.244.1.0/24"]), ["EndpointsOutsideCluster"; 2]);
    assert_eq!(reasons(&inputs, &["10.244.0.0/24"]), ["Ready", "AsAsked"]);
    inputs.nodes[0].addresses.push("10.244.0.5".parse().unwrap());
    assert_eq!(reasons(&inputs, &[]), ["Ready", "AsAsked"], "it is on the host's network");
}
