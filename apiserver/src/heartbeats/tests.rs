//! Heartbeats at a leader with a real store.

use litek8s_liveness::Timeouts;
use litek8s_liveness::heartbeat::{ANNOTATION_STORED_AT, digest};
use litek8s_protocol::fence::{ANNOTATION_CURRENT, ANNOTATION_RENEWAL};
use serde_json::Value;
use tokio::sync::broadcast::Receiver;

use super::*;
use crate::endpoints::tests::Server;

const AGENTS: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
const NODES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
const MERGE: &str = "application/merge-patch+json";
const TIME: &str = "2026-01-01T00:00:00.000000Z";
/// The time of all heartbeats, by the nodes' clocks.
const SENT: &str = "2026-01-01T00:00:02.000000Z";

/// A leader with the Leases of the nodes `a` and `b`, and the receivers of executor and controllers.
async fn leader() -> (Server, [Receiver<Heartbeat>; 2]) {
    let server = Server::start().await;
    server.post("/api/v1/namespaces", json!({"metadata": {"name": "kube-node-lease"}})).await;
    for node in ["a", "b"] {
        let agent = json!({"name": format!("netwrangler-agent.{node}"), "annotations": {"report": "1"}});
        let own = json!({"name": node, "annotations": {ANNOTATION_CURRENT: TIME}});
        for (path, metadata, seconds) in [(AGENTS, agent, 6), (NODES, own, 40)] {
            let lease =
                json!({"metadata": metadata, "spec": {"renewTime": TIME, "leaseDurationSeconds": seconds}});
            assert_eq!(server.post(path, lease).await.code, 201);
        }
    }
    let heartbeats = &server.api.heartbeats;
    let receivers = [heartbeats.to_executor.subscribe(), heartbeats.to_controllers.subscribe()];
    (server, receivers)
}

async fn beat(server: &Server, node: &str) -> Result<bool, String> {
    let digest = digest(&[("report".to_owned(), "1".to_owned())].into());
    let heartbeat = Heartbeat::new(node, digest, SENT.parse().unwrap(), Timeouts::default(), true);
    receive(&server.api, &server.api.replica.status(), heartbeat).await
}

async fn write(server: &Server, commands: Vec<Command>) {
    writer::write(&server.api, server.api.replica.status().leadership.term, commands).await;
}

async fn agent_lease(server: &Server, node: &str) -> Value {
    server.get(&format!("{AGENTS}/netwrangler-agent.{node}")).await.body
}

async fn annotate(server: &Server, path: &str, name: &str, value: &str) {
    let patch = json!({"metadata": {"annotations": {name: value}}});
    assert_eq!(server.patch(path, MERGE, patch).await.code, 200);
}

#[tokio::test]
async fn a_flood_of_heartbeats_writes_nothing_and_is_not_passed_on() {
    let (server, receivers) = leader().await;
    let (revision, start) = (server.api.replica.view().revision(), Instant::now());
    for number in 0..2000 {
        assert_eq!(beat(&server, "a").await, Ok(true));
        assert!(beat(&server, &format!("without-lease-{number}")).await.is_err());
    }
    let most = 1 + start.elapsed().as_millis() / MIN_INTERVAL.as_millis();
    assert!(receivers.iter().all(|receiver| (1..=most).contains(&(receiver.len() as u128))));
    assert_eq!((server.api.heartbeats.latest().len(), server.api.replica.view().revision()), (1, revision));
}

#[tokio::test]
async fn a_heartbeat_is_refused_unless_all_who_judge_get_it_with_the_stored_reports() {
    let (server, [_executor, controllers]) = leader().await;
    annotate(&server, &format!("{AGENTS}/netwrangler-agent.a"), "report", "outdated").await;
    assert!(beat(&server, "a").await.is_err());
    assert_eq!(beat(&server, "b").await, Ok(true));
    drop(controllers);
    assert!(beat(&server, "b").await.is_err());
}

#[tokio::test]
async fn the_leases_show_who_is_on_time_and_when_the_others_were_last_heard() {
    let (server, _receivers) = leader().await;
    assert_eq!((beat(&server, "a").await, beat(&server, "b").await), (Ok(true), Ok(true)));
    let now = server.api.heartbeats.latest()["a"].at;
    write(&server, writer::commands(&server.api, false, now)).await;
    let lease = agent_lease(&server, "a").await;
    assert_eq!(lease["spec"]["leaseDurationSeconds"], 16);
    assert_eq!(lease["metadata"]["annotations"][ANNOTATION_STORED_AT], lease["spec"]["renewTime"]);
    assert_eq!(writer::commands(&server.api, false, now), []);
    assert_eq!(beat(&server, "a").await, Ok(true), "the leader's write is no change");

    write(&server, writer::commands(&server.api, true, now)).await;
    let lease = server.get(&format!("{NODES}/a")).await.body;
    assert_ne!(lease["spec"]["renewTime"], TIME);
    assert_eq!(lease["metadata"]["annotations"][ANNOTATION_CURRENT], lease["spec"]["renewTime"]);

    let later = now + Duration::from_secs(600);
    server.api.heartbeats.latest().get_mut("b").unwrap().at = later - Duration::from_secs(1);
    write(&server, writer::commands(&server.api, false, later)).await;
    let (silent, on_time) = (agent_lease(&server, "a").await, agent_lease(&server, "b").await);
    assert_eq!(silent["spec"]["leaseDurationSeconds"], 6);
    assert_eq!(silent["spec"]["renewTime"], SENT);
    assert_eq!(on_time["spec"]["renewTime"], "2026-01-01T00:00:03.000000Z");
    assert!(!server.api.heartbeats.latest().contains_key("a"));
}

#[tokio::test]
async fn an_agents_own_write_is_not_overwritten_and_holds_up_no_other_lease() {
    let (server, _receivers) = leader().await;
    assert_eq!((beat(&server, "a").await, beat(&server, "b").await), (Ok(true), Ok(true)));
    let now = server.api.heartbeats.latest()["a"].at;
    let commands = writer::commands(&server.api, true, now);
    annotate(&server, &format!("{AGENTS}/netwrangler-agent.a"), "report", "2").await;
    write(&server, commands).await;
    assert_ne!(agent_lease(&server, "b").await["spec"]["renewTime"], TIME);
    write(&server, writer::commands(&server.api, true, now)).await;
    assert_eq!(agent_lease(&server, "a").await["spec"]["renewTime"], TIME);
}

#[tokio::test]
async fn the_lease_that_fences_pods_is_left_to_its_node() {
    let (server, _receivers) = leader().await;
    assert_eq!(beat(&server, "a").await, Ok(true));
    let now = server.api.heartbeats.latest()["a"].at;
    annotate(&server, &format!("{NODES}/a"), ANNOTATION_RENEWAL, "1").await;
    write(&server, writer::commands(&server.api, true, now)).await;
    assert_eq!(server.get(&format!("{NODES}/a")).await.body["spec"]["renewTime"], TIME);
    assert_eq!(beat(&server, "a").await, Ok(false));
}
