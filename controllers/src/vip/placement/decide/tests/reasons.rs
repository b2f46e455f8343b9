//! Why an address stays, moves or is refused, and how that is reported.

use super::*;
use crate::vip::inputs::Freed;

/// `.12` and `.13` are on `b`, which has one of three endpoints.
fn unbalanced() -> Inputs {
    let existing = [(10, 1, "a"), (11, 2, "b"), (12, 3, "a"), (13, 4, "b")];
    web(&[10, 11, 12, 13], &[("a", 2), ("b", 1)], &existing, 127)
}

fn actions(decision: &Decision) -> Vec<String> {
    decision.actions.iter().map(ToString::to_string).collect()
}

#[test]
fn a_move_that_is_held_back_is_written_down_and_explained_to_others() {
    let mut inputs = unbalanced();
    let first = decide(&inputs, &Memory::default());
    assert_eq!(actions(&first), ["map default/web-4: (to a, wanted since 2023-11-14T22:30:00Z)"]);
    execute(&mut inputs, &first.actions);
    inputs.now = at(1_019);
    let later = decide(&inputs, &first.memory);
    assert_eq!(later.actions, [], "once");
    // The wanted move is stored in the VipAddress, so `litek8s vip explain` and the next controller arrive at the same
    // answer.
    let other = decide(&inputs, &Memory::recall(&inputs));
    assert_eq!((&other.actions, other.wake), (&later.actions, later.wake));
    assert_eq!(
        other.services[0].addresses[3].explanation,
        "b: no reason was recorded; share 1.33 of 4 (1 of 3 endpoints); a move to a, share 2.67 of 4 (2 of 3 endpoints), \
         is held back 41 s: a move must stay pending for 60 s"
    );
    // No controller ran when the move became due. Whether it was wanted all the time is unknown, so the wait starts
    // again.
    inputs.now = at(9_000);
    assert_eq!(decide(&inputs, &Memory::recall(&inputs)).wake, Some(at(9_060)));
    inputs.now = at(1_019);
    // A wish that no longer exists is removed from the VipAddress.
    inputs.services[0].endpoints.remove(0);
    let ended = decide(&inputs, &later.memory);
    assert_eq!(actions(&ended), ["map default/web-4:"]);
}

#[test]
fn a_move_that_the_limit_holds_back_says_so_after_a_restart_too() {
    let existing: Vec<(u8, u32, &str)> = (10..16).map(|ip| (ip, u32::from(ip) - 9, "a")).collect();
    let mut inputs = web(&[10, 11, 12, 13, 14, 15], &[("a", 1), ("b", 1)], &existing, 127);
    inputs.config.as_mut().unwrap().spec.rebalance.max_moves_per_minute = Some(1);
    let mut memory = Memory::default();
    settle(&mut inputs, &mut memory);
    inputs.now = at(1_060);
    settle(&mut inputs, &mut memory);
    inputs.now = at(1_070);
    for memory in [memory, Memory::recall(&inputs)] {
        let decision = decide(&inputs, &memory);
        assert_eq!(decision.actions, []);
        let told = &decision.services[0].addresses[4].explanation;
        assert!(told.ends_with("is held back by the limit of 1 moves a minute"), "{told}");
    }
}

#[test]
fn a_vip_that_a_kernel_refuses_goes_to_another_node_and_stays_there() {
    let mut inputs = web(&[10, 11], &[("a", 1), ("b", 1)], &[(10, 1, "b"), (11, 2, "a")], 127);
    inputs.addresses[1].refused = Some("File exists".into());
    inputs.addresses[1].ready = false;
    let mut memory = Memory::default();
    assert_eq!(settle(&mut inputs, &mut memory).wake, Some(at(1_010)));
    assert_eq!(placements(&inputs), "a: .11#2; b: .10#1", "it may pass");
    inputs.now = at(1_010);
    let moved = decide(&inputs, &memory);
    assert_eq!(
        actions(&moved)[0],
        "delete default/web-2: it moves to b, the kernel of Node a rejected the VIP: File exists"
    );
    settle(&mut inputs, &mut memory);
    assert_eq!(placements(&inputs), "b: .10#1 .11#2");
    // Balance requires that `a` gets the other address, although usually the last one moves first.
    inputs.now = at(1_100);
    settle(&mut inputs, &mut memory);
    inputs.now = at(1_100 + STABLE);
    settle(&mut inputs, &mut memory);
    assert_eq!(placements(&inputs), "a: .10#1; b: .11#2");

    let mut alone = web(&[10], &[("a", 1)], &[(10, 1, "a")], 127);
    alone.addresses[0].refused = Some("File exists".into());
    assert_eq!(outcome(alone), ("a: .10#1".to_owned(), "a: .10#1".to_owned()), "nobody else could take it");
}

#[test]
fn a_network_is_for_the_namespaces_it_selects() {
    let mut inputs = web(&[10], &[("a", 1)], &[], 127);
    let selector = litek8s_crds::Selector {
        match_labels: [("vips".to_owned(), "public".to_owned())].into(),
        match_expressions: Vec::new(),
    };
    inputs.networks[0].spec.namespace_selector = Some(selector);
    let mut allowed = service("web", &["203.0.113.10"], &[("b", 1)]);
    (allowed.key.namespace, allowed.uid, allowed.created) = ("shop".into(), "uid-shop".into(), at(900));
    inputs.services.push(allowed);
    inputs.namespaces = [
        ("default".to_owned(), BTreeMap::new()),
        ("shop".to_owned(), BTreeMap::from([("vips".to_owned(), "public".to_owned())])),
    ]
    .into();
    let mut memory = Memory::default();
    let decision = settle(&mut inputs, &mut memory);
    assert_eq!(placements(&inputs), "b: .10#1", "who may not have it does not keep others from it");
    let refused = &decision.services[0];
    assert_eq!((refused.key.namespace.as_str(), refused.verdict.reason.as_str()), ("default", "NotPlaced"));
    assert!(refused.addresses[0].explanation.contains("NamespaceNotAllowed"), "{decision}");
    // The namespace loses the label that permitted the VIP.
    inputs.namespaces.insert("shop".to_owned(), BTreeMap::new());
    settle(&mut inputs, &mut memory);
    assert_eq!(placements(&inputs), "");
}

#[test]
fn a_node_is_let_go_once_its_agent_is_ready() {
    let mut inputs = web(&[], &[], &[], 127);
    inputs.nodes[1].freed = Some(Freed { version: "7".into(), taints: serde_json::json!([]) });
    let decision = decide(&inputs, &Memory::default());
    assert_eq!(actions(&decision), ["let pods onto b: its agent is ready"]);
}

#[test]
fn what_is_wrong_with_the_configuration_and_networks_is_an_event_once() {
    let mut inputs = web(&[], &[], &[], 127);
    inputs.nodes[1].unavailable.insert("public".into(), "no carrier".into());
    inputs.config.as_mut().unwrap().spec.routing_priority = 32_760;
    let told = |decision: &Decision| -> Vec<(&'static str, String)> {
        decision.notes.iter().map(|note| (note.kind.reason(), note.message.clone())).collect()
    };
    let first = decide(&inputs, &Memory::default());
    let priorities =
        "routingPriority 32760 leaves 6 priorities before the main table's rule, but 127 are needed";
    assert_eq!(
        told(&first),
        [("NetworkDegraded", "b: no carrier".to_owned()), ("ConfigDegraded", priorities.to_owned())]
    );
    inputs.nodes[2].unavailable.insert("public".into(), "no carrier".into());
    let second = decide(&inputs, &first.memory);
    assert_eq!(told(&second), [], "nor one for every node that joins in");
    assert_eq!(second.networks[0].degraded.message, "b: no carrier; c: no carrier");
    inputs.config.as_mut().unwrap().spec.firewall_mark_mask = 0xf0;
    let refused = decide(&inputs, &first.memory);
    assert_eq!(told(&refused).iter().map(|told| told.0).collect::<Vec<_>>(), ["ConfigRefused"]);
}
