//! The shape of the table. What it does to packets is tested in `dataplane/tests.rs`.

use std::sync::Arc;

use litek8s_nft::{Change, diff};
use serde_json::{Value, json};

use super::*;
use crate::Attachment;
use crate::fixtures::{attachment, every_kind, ip, many_pairs, policy, rule, rules, view};
use crate::view::Flow;

#[test]
fn the_table_is_the_golden_one() {
    let (policies, members) = every_kind();
    let mut pods = [2, 3, 4].map(attachment);
    pods.iter_mut().skip(1).for_each(|pod| pod.addresses.truncate(1));
    let text = compile(&View::new(rules(policies, members), &pods), true).table.unwrap().to_string();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/golden/every-kind.nft");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, &text).unwrap();
    }
    let golden = std::fs::read_to_string(path).unwrap_or_default();
    assert!(text == golden, "{path} differs; UPDATE_GOLDEN=1 rewrites it:\n{text}");
}

#[test]
fn a_node_without_selected_pods_has_no_table() {
    assert!(compile(&view(Vec::new(), Vec::new()), true).table.is_none());
    let without_its_pod = View::new(rules(vec![policy("web", 2, json!({"ingress": []}))], Vec::new()), &[]);
    assert!(compile(&without_its_pod, true).table.is_none());
}

#[test]
fn a_peer_that_comes_is_one_element() {
    let (policies, mut members) = every_kind();
    let before = compile(&view(policies.clone(), members.clone()), true).table;
    members.push(json!({"set": Id(0x10), "addresses": ["10.42.7.7"]}));
    let changes = diff(compile(&view(policies, members), true).table.as_ref(), before.as_ref());
    assert!(
        matches!(changes.as_slice(), [Change::AddElements(_, _, added)] if added.len() == 1),
        "{changes:?}"
    );
}

#[test]
fn only_the_pods_of_a_changed_policy_are_compiled_again_and_the_table_is_the_same() {
    let mut compiler = Compiler::default();
    let mut compiled = |policies: &[Value], members: &[Value]| {
        let view = view(policies.to_vec(), members.to_vec());
        let (next, first) = (compiler.compile(&view, true), compile(&view, true));
        assert_eq!((next.table, next.sites), (first.table, first.sites));
        compiler.profiles.misses
    };
    // Each pod has a profile for each family and direction.
    let (mut policies, mut members) = every_kind();
    assert_eq!(compiled(&policies, &members), 8);
    members.push(json!({"set": Id(0x10), "addresses": ["10.42.7.7"]}));
    assert_eq!(compiled(&policies, &members), 0, "a new peer");

    let five_sets = |port| json!({"ingress": [rule("Accept", &[2, 3, 4, 5, 0x10], &[("TCP", port, port)])]});
    policies.push(policy("first", 5, five_sets(80)));
    assert_eq!(compiled(&policies, &members), 2, "a new policy, which moves the others");
    policies[4] = policy("first", 5, five_sets(81));
    assert_eq!(compiled(&policies, &members), 2, "an edit");

    let many = Vec::from_iter((0..2000).map(|host| format!("fd42:1::{host}")));
    members.push(json!({"set": Id(0x10), "addresses": many}));
    assert_eq!(compiled(&policies, &members), 10, "a set that is too large to be merged");
    assert_eq!(compiled(&[], &members), 0);
}

#[test]
fn no_chain_grows_with_peers_ports_or_policies() {
    for ports in [1, 100, 1000] {
        let table = compile(&many_pairs(ports), true).table.unwrap();
        let classes = table.chains.iter().filter(|(name, _)| name.starts_with("class-"));
        assert_eq!(classes.map(|(_, chain)| chain.rules.len()).max(), Some(2), "{ports} ports");
        let peers = table.sets.iter().filter(|(name, _)| name.starts_with("peers-"));
        assert_eq!(peers.map(|(_, set)| set.elements.len()).sum::<usize>(), 30_000, "{ports} ports");
    }
}

#[test]
fn an_address_that_another_pod_has_by_now_inherits_nothing() {
    let policies = vec![
        policy("web", 2, json!({"ingress": [rule("Accept", &[3], &[])]})),
        policy("closed", 3, json!({"ingress": []})),
    ];
    let mut rules = Arc::unwrap_or_clone(rules(policies, Vec::new()));
    rules.pods.get_mut("pod-3").unwrap().addresses = vec![ip("10.42.0.3")];
    let verdicts = |uid: Option<&str>| {
        let holder = Attachment { uid: uid.map(str::to_owned), ..attachment(3) };
        let view = View::new(Arc::new(rules.clone()), &[attachment(2), holder]);
        let allows =
            |client, server| view.allows(Flow { client: ip(client), server: ip(server), port: None });
        (allows("10.42.0.3", "10.42.0.2"), allows("10.42.0.2", "10.42.0.3"))
    };
    assert_eq!(verdicts(Some("pod-3")), (true, false));
    assert_eq!(verdicts(None), (true, false), "without a UID the status counts");
    assert_eq!(verdicts(Some("newcomer")), (false, true));
}
