//! The Nodes that an agent's components get, from servers that trim them and from others.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use litek8s_client::{Change, Selector, Subscription};
use litek8s_protocol::watch::{
    DELTA_EVENT, Delta, KEEPALIVE_HEADER, NODE_VIEW_HEADER, OMIT_MANAGED_FIELDS_HEADER, TrimmedNode,
};
use serde_json::{Value, json};

use crate::client;
use crate::server::{Server, eventually};

const ROUTES: &str = "litek8s.dev/wireguard-routes";
const PEERS: &str = "litek8s.dev/wireguard-peers";

fn node(name: &str, version: u32, peers: &str) -> Value {
    let annotations = json!({PEERS: peers, ROUTES: format!("routes {version}")});
    json!({"metadata": {"name": name, "resourceVersion": version.to_string(), "annotations": annotations}})
}

/// The object of the event with which a litek8s server sends a change.
fn delta(old: &Value, new: &Value) -> Value {
    let [old, new] = [old, new].map(|node| TrimmedNode::of(node.to_string().as_bytes(), "n1").unwrap());
    let metadata = json!({"name": new.name, "resourceVersion": new.resource_version});
    json!({"metadata": metadata, "delta": Delta::between(&old.text, &new.text)})
}

/// The next change, with the name, version and annotations of each Node.
async fn next(nodes: &mut Subscription<Node>) -> String {
    let describe = |node: Arc<Node>| {
        let metadata = node.metadata.clone();
        let annotations: Vec<String> = metadata.annotations.unwrap().into_values().collect();
        format!("{}@{} {annotations:?}", metadata.name.unwrap(), metadata.resource_version.unwrap())
    };
    let text = match tokio::time::timeout(Duration::from_secs(30), nodes.next()).await.expect("no change") {
        Change::Listed(all) => {
            format!("Listed {}", all.into_iter().map(describe).collect::<Vec<_>>().join(" "))
        }
        Change::Applied(one) => format!("Applied {}", describe(one)),
        Change::Deleted(one) => format!("Deleted {}", describe(one)),
    };
    text.replace('"', "")
}

#[tokio::test]
async fn whole_nodes_and_deltas_give_the_same_view_in_any_mix() {
    let server = Server::start(vec![node("n1", 1, "a"), node("n2", 1, "a")]).await;
    let client = client(&server);
    let mut nodes = client.nodes();
    assert_eq!(next(&mut nodes).await, "Listed n1@1 [a, routes 1] n2@trimmed [a]");
    eventually("the watch starts", || server.open_watches() == 1).await;
    assert_eq!(server.header(NODE_VIEW_HEADER).as_deref(), Some("n1"));
    assert!(server.header(KEEPALIVE_HEADER).is_some() && server.header(OMIT_MANAGED_FIELDS_HEADER).is_some());

    // Only the routes of the other Node change, which is no news.
    server.send("MODIFIED", &node("n2", 2, "a"));
    server.send_line("");
    server.send(DELTA_EVENT, &delta(&node("n2", 2, "a"), &node("n2", 3, "b")));
    assert_eq!(next(&mut nodes).await, "Applied n2@trimmed [b]");
    server.send("MODIFIED", &node("n1", 4, "a"));
    assert_eq!(next(&mut nodes).await, "Applied n1@4 [a, routes 4]");
    server.send(DELTA_EVENT, &delta(&node("n1", 4, "a"), &node("n1", 5, "a")));
    assert_eq!(next(&mut nodes).await, "Applied n1@5 [a, routes 5]");
    server.send("DELETED", &node("n2", 6, "b"));
    assert_eq!(next(&mut nodes).await, "Deleted n2@trimmed [b]");
    server.send("ADDED", &node("n2", 7, "b"));
    assert_eq!(next(&mut nodes).await, "Applied n2@trimmed [b]");
    server.send(DELTA_EVENT, &delta(&node("n2", 7, "b"), &node("n2", 8, "c")));
    assert_eq!(next(&mut nodes).await, "Applied n2@trimmed [c]");
    assert_eq!(server.requests().len(), 2, "one list and one watch");

    server.send("ERROR", &json!({"kind": "Status", "code": 500}));
    eventually("the watch is resumed", || server.watches() == 2).await;
    assert!(server.requests().last().unwrap().0.ends_with("resourceVersion=8"));

    let mut whole = client.watch(Selector::all());
    assert_eq!(next(&mut whole).await, "Listed n1@1 [a, routes 1] n2@1 [a, routes 1]");
    assert_eq!(server.header(NODE_VIEW_HEADER), None);
}

#[tokio::test]
async fn after_a_delta_that_does_not_fit_whole_nodes_are_listed_and_watched() {
    let mut malformed = delta(&node("n2", 1, "a"), &node("n2", 2, "b"));
    malformed["delta"]["parts"] = json!([7]);
    let with_label = |version, value: &str| {
        let mut node = node("n2", version, "a long report that the delta copies");
        node["metadata"]["labels"] = json!({"label": value});
        node
    };
    let of_other_text = delta(&with_label(1, "a"), &with_label(2, "b"));
    for event in [malformed, of_other_text, delta(&node("n3", 1, "a"), &node("n3", 2, "b"))] {
        let server = Server::start(vec![node("n2", 1, "a")]).await;
        let mut nodes = client(&server).nodes();
        assert_eq!(next(&mut nodes).await, "Listed n2@trimmed [a]");
        eventually("the watch starts", || server.open_watches() == 1).await;
        server.set_items(vec![node("n2", 2, "b")]);
        server.send(DELTA_EVENT, &event);
        assert_eq!(next(&mut nodes).await, "Listed n2@trimmed [b]");
        eventually("the next watch starts", || server.watches() == 2).await;
        assert_eq!(server.header(NODE_VIEW_HEADER), None);
    }
}
