//! What agents ask for with headers: trimmed objects, deltas and keepalives.

use std::time::Duration;

use litek8s_protocol::watch::{
    CATCH_UP_HEADER, DELTA_EVENT, Delta, HISTORY_HEADER, KEEPALIVE_HEADER, NODE_VIEW_HEADER,
    OMIT_MANAGED_FIELDS_HEADER, TrimmedNode,
};

use super::*;
use crate::response::Body;

const NODES: &str = "/api/v1/nodes";
const ROUTES: &str = "litek8s.dev/wireguard-routes";
const PEERS: &str = "litek8s.dev/wireguard-peers";

fn get(path: &str, headers: &[(&'static str, &str)]) -> Request<Full<Bytes>> {
    let mut request = request(Method::GET, path, "", Bytes::new());
    for (name, value) in headers {
        request.headers_mut().insert(*name, value.parse().unwrap());
    }
    request
}

/// The lines of a watch.
struct Lines(Body, String);

impl Lines {
    /// `Value::Null` for an empty line, and `None` at the end.
    async fn next(&mut self) -> Option<Value> {
        while !self.1.contains('\n') {
            // An agent's read timeout.
            let frame = tokio::time::timeout(Duration::from_secs(90), self.0.frame()).await.unwrap()?;
            self.1.push_str(std::str::from_utf8(frame.unwrap().data_ref().unwrap()).unwrap());
        }
        let line: String = self.1.drain(..=self.1.find('\n')?).collect();
        Some(if line == "\n" { Value::Null } else { serde_json::from_str(&line).unwrap() })
    }
}

impl Server {
    async fn lines(&self, path: &str, query: &str, headers: &[(&'static str, &str)]) -> Lines {
        let list = self.get(path).await.body;
        let version = list["metadata"]["resourceVersion"].as_str().unwrap();
        let path = format!("{path}?watch=true&resourceVersion={version}&{query}");
        Lines(self.open(get(&path, headers)).await.0.into_body(), String::new())
    }

    async fn node(&self, name: &str) -> Value {
        let peers: Vec<String> = (0..60).map(|peer| format!("node-{peer} has a direct path")).collect();
        let annotations = json!({ROUTES: "{}", PEERS: peers.join(",")});
        self.post(NODES, json!({"metadata": {"name": name, "annotations": annotations}})).await.body
    }

    async fn annotate(&self, name: &str, key: &str, value: &str) -> Value {
        let patch = json!({"metadata": {"annotations": {key: value}}});
        self.patch(&format!("{NODES}/{name}"), "application/merge-patch+json", patch).await.body
    }
}

fn trimmed(node: &Value, reader: &str) -> TrimmedNode {
    TrimmedNode::of(node.to_string().as_bytes(), reader).unwrap()
}

/// Asserts that an event leads from one state of a Node to the other, for this reader.
fn assert_delta(event: Option<Value>, reader: &str, old: &Value, new: &Value) {
    let (event, new) = (event.unwrap(), trimmed(new, reader));
    assert_eq!(event["type"], DELTA_EVENT);
    assert_eq!(
        event["object"]["metadata"],
        json!({"name": new.name, "resourceVersion": new.resource_version})
    );
    let delta: Delta = serde_json::from_value(event["object"]["delta"].clone()).unwrap();
    assert_eq!(delta.apply(&trimmed(old, reader).text), Some(new.text));
    assert!(event.to_string().len() < 400, "{event}");
}

#[tokio::test]
async fn an_agent_gets_its_own_routes_and_the_reports_of_all_as_deltas() {
    let server = Server::start().await;
    let created = server.node("a").await;
    let mut own = server.lines(NODES, "", &[(NODE_VIEW_HEADER, "a")]).await;
    let mut other = server.lines(NODES, "", &[(NODE_VIEW_HEADER, "b")]).await;
    let mut tool = server.lines(NODES, "", &[]).await;
    let routed = server.annotate("a", ROUTES, r#"{"b":"direct"}"#).await;
    let peers = created["metadata"]["annotations"][PEERS].as_str().unwrap().replace("30 has a", "30 has no");
    let reported = server.annotate("a", PEERS, &peers).await;
    assert_delta(own.next().await, "a", &created, &routed);
    assert_delta(own.next().await, "a", &routed, &reported);
    assert_delta(other.next().await, "b", &created, &reported);
    assert_eq!(tool.next().await, Some(json!({"type": "MODIFIED", "object": routed})));

    server.node("b").await;
    server.delete(&format!("{NODES}/a"), Value::Null).await;
    for (kind, has_routes) in [("ADDED", true), ("DELETED", false)] {
        let event = other.next().await.unwrap();
        let annotations = &event["object"]["metadata"]["annotations"];
        assert_eq!((event["type"].as_str(), annotations[ROUTES].is_string()), (Some(kind), has_routes));
    }
}

#[tokio::test]
async fn only_lists_of_whole_nodes_in_json_are_trimmed() {
    let server = Server::start().await;
    server.node("a").await;
    server.node("b").await;
    server.config_map("a", json!({})).await;
    let view = (NODE_VIEW_HEADER, "b");
    let list = server.send(get(NODES, &[view])).await;
    let annotated =
        |key: &str| [0, 1].map(|at| list.body["items"][at]["metadata"]["annotations"][key].is_string());
    assert_eq!((annotated(ROUTES), annotated(PEERS)), ([false, true], [true, true]));
    assert!(!list.text.contains("managedFields") && server.get(NODES).await.text.contains("managedFields"));

    let long = "b".repeat(254);
    let metadata = ("accept", "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1");
    let yaml = ("accept", "application/yaml");
    for (path, headers) in [
        (MAPS, vec![view]),
        ("/api/v1/nodes/a", vec![view]),
        (NODES, vec![view, metadata]),
        (NODES, vec![view, yaml]),
        (NODES, vec![(NODE_VIEW_HEADER, long.as_str())]),
    ] {
        assert_eq!(
            server.send(get(path, &headers)).await.text,
            server.send(get(path, &headers[1..])).await.text
        );
    }
}

#[tokio::test]
async fn an_agents_copy_of_another_node_cannot_be_written_back() {
    let server = Server::start().await;
    let node = server.node("a").await;
    let copy: Value = serde_json::from_str(&TrimmedNode::json(&trimmed(&node, "b").text, "trimmed")).unwrap();
    for path in ["/api/v1/nodes/a", "/api/v1/nodes/a/status"] {
        let answer = server.put(path, copy.clone()).await;
        assert_eq!(answer.code, 409, "{answer:?}");
    }
    assert_eq!(server.get("/api/v1/nodes/a").await.body, node);
}

#[tokio::test]
async fn keepalives_outlast_the_timeout_and_replace_the_bookmarks_that_are_not_needed() {
    let server = Server::start().await;
    let query = "allowWatchBookmarks=true&timeoutSeconds=70&fieldSelector=metadata.name=quiet";
    let mut agent = server.lines(MAPS, query, &[(KEEPALIVE_HEADER, "true")]).await;
    let mut tool = server.lines(MAPS, query, &[]).await;
    let unselected = server.config_map("other", json!({})).await.body;
    tokio::time::pause();
    let bookmark = agent.next().await.unwrap();
    assert_eq!(bookmark["object"]["metadata"]["resourceVersion"], unselected["metadata"]["resourceVersion"]);
    for _ in 0..4 {
        assert_eq!(agent.next().await, Some(Value::Null));
    }
    assert_eq!(agent.next().await.unwrap()["type"], "BOOKMARK");
    while let Some(line) = tool.next().await {
        assert_eq!(line["type"], "BOOKMARK");
    }
}

#[tokio::test]
async fn only_a_watch_that_asks_gets_objects_without_their_managers() {
    let server = Server::start().await;
    let mut agent = server.lines(MAPS, "", &[(OMIT_MANAGED_FIELDS_HEADER, "true")]).await;
    let mut tool = server.lines(MAPS, "", &[]).await;
    let mut created = server.config_map("a", json!({"b": "c"})).await.body;
    assert_eq!(tool.next().await.unwrap()["object"], created);
    assert!(created["metadata"]["managedFields"].take().is_array());
    assert_eq!(agent.next().await.unwrap()["object"], created);
}

#[tokio::test]
async fn a_watch_that_catches_up_gets_a_bookmark_after_its_backlog() {
    let server = Server::start().await;
    let headers = [(KEEPALIVE_HEADER, "true"), (CATCH_UP_HEADER, "true")];
    let from = |version: &str| {
        get(&format!("{MAPS}?watch=true&allowWatchBookmarks=true&resourceVersion={version}"), &headers)
    };
    let first = server.config_map("first", json!({})).await.body;
    let mut backlog = Vec::new();
    // They take several frames.
    for name in ["a", "b", "c"] {
        let large = json!({"metadata": {"name": name}, "data": {"text": "x".repeat(20_000)}});
        backlog.push(server.post(MAPS, large).await.body);
    }
    let response = server.open(from(first["metadata"]["resourceVersion"].as_str().unwrap())).await.0;
    assert!(response.headers().contains_key(HISTORY_HEADER));
    let mut agent = Lines(response.into_body(), String::new());
    tokio::time::pause();
    let begun = tokio::time::Instant::now();
    for object in backlog {
        assert_eq!(agent.next().await.unwrap()["object"], object);
    }
    assert_eq!(agent.next().await.unwrap()["type"], "BOOKMARK");
    assert_eq!(begun.elapsed(), Duration::ZERO, "that was the periodic bookmark");
    tokio::time::resume();

    assert_eq!(server.open(from("999999999")).await.0.status(), 410);
}
