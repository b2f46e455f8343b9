//! Which evidence leads to which state.

use serde_json::{from_value, json};

use super::*;

const NOW: Timestamp = Timestamp::constant(1_000_000, 0);

fn node(name: &str, ready: &str, verdict: Option<&str>) -> Node {
    let mut conditions = vec![json!({"type": "Ready", "status": ready})];
    conditions.extend(
        verdict.map(
            |reason| json!({"type": failover::CONDITION_REACHABLE, "status": "False", "reason": reason}),
        ),
    );
    let metadata = json!({"name": name, "annotations": {names::ANNOTATION_WIREGUARD_PUBLIC_KEY: name}});
    from_value(json!({"metadata": metadata, "status": {"conditions": conditions}})).unwrap()
}

fn lease(node: &str, age: i64, unreachable: Option<&str>) -> Lease {
    let annotations = unreachable.map(|peers| json!({failover::ANNOTATION_UNREACHABLE_PEERS: peers}));
    let metadata =
        json!({"name": format!("{}{node}", names::AGENT_LEASE_PREFIX), "annotations": annotations});
    let renewed = format!("{:.6}", NOW - SignedDuration::from_secs(age));
    from_value(json!({"metadata": metadata, "spec": {"renewTime": renewed}})).unwrap()
}

#[test]
fn a_state_claims_no_more_than_the_leases_show() {
    // The Node's condition; then age and unreachable peers of its Lease, and of its peer's.
    for (ready, own, peer, expected) in [
        ("True", (1, Some("")), (0, Some("a")), NodeState::Ready),
        ("True", (4, Some("")), (0, Some("")), NodeState::Ready),
        ("True", (4, Some("")), (0, Some("a")), NodeState::Unreachable),
        ("True", (4, Some("b")), (0, Some("a")), NodeState::Ready),
        ("True", (20, None), (0, None), NodeState::AgentSilent),
        ("Unknown", (90, Some("")), (0, Some("")), NodeState::AgentSilent),
        ("Unknown", (90, Some("b")), (0, Some("a")), NodeState::Unreachable),
        ("Unknown", (90, Some("")), (80, Some("")), NodeState::Unknown),
        ("Unknown", (90, None), (0, None), NodeState::Unknown),
        ("False", (90, Some("")), (0, Some("a")), NodeState::NotReady),
    ] {
        let leases = [lease("a", own.0, own.1), lease("b", peer.0, peer.1)];
        let states = NodeStates::new(&[node("a", ready, None), node("b", "True", None)], &leases, NOW);
        assert_eq!(states.of("a"), expected, "{ready} {own:?} {peer:?}");
    }
}

#[test]
fn a_ready_node_whose_clock_is_in_1970_is_not_silent() {
    let mut heartbeat = lease("a", 999_995, None);
    (heartbeat.metadata.namespace, heartbeat.metadata.name) =
        (Some("kube-node-lease".into()), Some("a".into()));
    let states = NodeStates::new(&[node("a", "True", None)], &[heartbeat, lease("a", 999_990, None)], NOW);
    assert_eq!(states.of("a"), NodeState::Ready);
}

#[test]
fn each_site_that_is_cut_off_is_one_finding() {
    let mut nodes =
        ["a", "b", "c", "d"].map(|name| node(name, "Unknown", Some(failover::REASON_CUT_OFF))).to_vec();
    nodes.push(node("e", "True", Some(failover::REASON_DEAD)));
    let mut of_d = lease("d", 90, None);
    of_d.annotations_mut().insert(failover::ANNOTATION_LAN_PEERS.into(), "a,b,e".into());
    let findings = NodeStates::new(&nodes, &[of_d], NOW).findings();
    let found: Vec<String> = findings.iter().map(|one| format!("{}: {}", one.object, one.reason)).collect();
    assert_eq!(found, ["Node c: SiteCutOff", "Nodes a, b, d: SiteCutOff", "Node e: NodeDead"]);
}
