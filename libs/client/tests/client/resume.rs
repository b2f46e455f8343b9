//! Watches in a new session: when they catch up, and when they list again.

use k8s_openapi::api::core::v1::Service;
use litek8s_client::{Client, Selector, Subscription};
use litek8s_protocol::watch::CATCH_UP_HEADER;
use serde_json::json;

use super::server::{Server, eventually};
use super::{client, next, service, unreadable};

/// A watch that has had a list and one event.
async fn watching() -> (Server, Client, Subscription<Service>) {
    let server = Server::start(vec![service("a", 1)]).await;
    server.set_history(Some(1));
    let client = client(&server);
    let mut services = client.watch(Selector::all());
    assert_eq!(next(&mut services).await, "Listed a@1");
    await_watch(&server, 1).await;
    server.send("ADDED", &service("b", 2));
    assert_eq!(next(&mut services).await, "Applied b@2");
    (server, client, services)
}

async fn await_watch(server: &Server, number: usize) {
    eventually("the next watch starts", || server.watches() == number).await;
}

#[tokio::test]
async fn a_new_session_catches_up_and_shows_nothing_before_the_backlog_has_ended() {
    let (server, client, mut services) = watching().await;
    client.reconnect();
    await_watch(&server, 2).await;
    assert!(server.requests().last().unwrap().0.ends_with("resourceVersion=2"));
    server.send("DELETED", &service("a", 3));
    server.send("ADDED", &service("brief", 4));
    server.send("MODIFIED", &unreadable("brief", 5));
    eventually("the events are read", || services.is_unreadable("brief")).await;
    assert!(services.try_next().is_none() && services.resubscribe().try_next().is_none());

    // Neither the end of the session nor that of the watch loses a part of the backlog.
    client.reconnect();
    await_watch(&server, 3).await;
    server.end_watches();
    await_watch(&server, 4).await;
    assert!(server.requests().last().unwrap().0.ends_with("resourceVersion=5"));
    assert!(server.header(CATCH_UP_HEADER).is_some());
    server.send("DELETED", &unreadable("brief", 6));
    server.send("ADDED", &service("c", 7));
    server.send("BOOKMARK", &json!({"metadata": {"resourceVersion": "8"}}));
    assert_eq!(next(&mut services).await, "Listed b@2 c@7");
    server.send("BOOKMARK", &json!({"metadata": {"resourceVersion": "9"}}));
    server.send("ADDED", &service("d", 10));
    assert_eq!(next(&mut services).await, "Applied d@10");
    assert_eq!(server.lists(), 1);
}

#[tokio::test]
async fn a_server_with_another_history_or_of_an_earlier_release_is_listed() {
    for history in [Some(2), None] {
        let (server, client, mut services) = watching().await;
        server.set_history(history);
        server.set_items(vec![service("other", 2)]);
        client.reconnect();
        assert_eq!(next(&mut services).await, "Listed other@2");
    }
}

#[tokio::test]
async fn another_history_is_remembered_until_the_session_ends() {
    let (server, client, mut services) = watching().await;
    server.set_history(Some(2));
    server.end_watches();
    await_watch(&server, 2).await;
    server.send("ADDED", &service("c", 3));
    assert_eq!(next(&mut services).await, "Applied c@3");
    client.reconnect();
    assert_eq!(next(&mut services).await, "Listed a@1");
}

#[tokio::test]
async fn only_an_unusable_version_leads_to_a_list() {
    for (code, message, lists) in [
        (410, "too old resource version: 2 (9)", 2),
        (504, "Timeout: Too large resource version: 2, current: 1", 2),
        (504, "Timeout: request did not complete within the allotted timeout", 1),
        (429, "too many requests", 1),
    ] {
        let (server, client, _services) = watching().await;
        client.reconnect();
        await_watch(&server, 2).await;
        server.send("ERROR", &json!({"kind": "Status", "code": code, "message": message}));
        await_watch(&server, 3).await;
        assert_eq!(server.lists(), lists, "{message}");
        assert_eq!(server.header(CATCH_UP_HEADER).is_some(), lists == 1, "{message}");
    }
}
