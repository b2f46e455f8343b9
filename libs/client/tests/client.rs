//! The client against a scripted HTTP/2 server on loopback.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests")]

#[path = "client/nodes.rs"]
mod nodes;
#[path = "client/resume.rs"]
mod resume;
#[path = "client/server.rs"]
mod server;

use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::core::v1::{ObjectReference, Service};
use litek8s_client::{Change, Client, EventType, Selector, Subscription, list, transport, watcher};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use server::{Server, eventually};

fn service(name: &str, version: u32) -> Value {
    json!({"metadata": {"name": name, "namespace": "default", "uid": name, "resourceVersion": version.to_string()}})
}

/// A Service with an empty list item, which servers have accepted.
fn unreadable(name: &str, version: u32) -> Value {
    let mut service = service(name, version);
    service["spec"] = json!({"loadBalancerSourceRanges": [null]});
    service
}

fn client(server: &Server) -> Client {
    Client::from_kube(transport::client(server.config()).unwrap(), "n1")
}

/// The next change, as `Listed a@1 b@2`.
async fn next(subscription: &mut Subscription<Service>) -> String {
    let change = tokio::time::timeout(Duration::from_secs(30), subscription.next()).await.expect("no change");
    let (kind, objects) = match change {
        Change::Listed(all) => ("Listed", all),
        Change::Applied(one) => ("Applied", vec![one]),
        Change::Deleted(one) => ("Deleted", vec![one]),
    };
    objects.iter().map(|object| &object.metadata).fold(kind.to_owned(), |text, metadata| {
        format!("{text} {}@{}", metadata.name.as_ref().unwrap(), metadata.resource_version.as_ref().unwrap())
    })
}

#[tokio::test]
async fn subscribers_share_a_watch_and_a_slow_one_delays_no_other() {
    let server = Server::start(vec![service("a", 1)]).await;
    let client = client(&server);
    let (mut fast, mut slow) = (client.watch(Selector::all()), client.watch(Selector::all()));
    assert_eq!([next(&mut fast).await, next(&mut slow).await], ["Listed a@1", "Listed a@1"]);
    eventually("the watch starts", || server.open_watches() == 1).await;
    for version in 2..=1500 {
        server.send("MODIFIED", &service("a", version));
        assert_eq!(next(&mut fast).await, format!("Applied a@{version}"));
    }
    assert_eq!(next(&mut slow).await, "Listed a@1500");
    assert_eq!(server.requests().len(), 2, "one list and one watch");

    drop(fast);
    server.send("DELETED", &service("a", 1501));
    assert_eq!(next(&mut slow).await, "Deleted a@1501");
    drop(slow);
    eventually("the watch ends", || server.open_watches() == 0).await;
}

#[tokio::test]
async fn an_unreadable_object_ends_nothing_and_is_no_deletion() {
    let server = Server::start(vec![service("a", 1), unreadable("odd", 2), service("z", 3)]).await;
    let client = client(&server);
    assert_eq!(list::<Service>(&client.kube(), Selector::all()).await.unwrap().len(), 2);
    let mut services = client.watch(Selector::all());
    assert_eq!(next(&mut services).await, "Listed a@1 z@3");
    assert!(services.is_unreadable("odd") && !services.is_unreadable("a"));
    eventually("the watch starts", || server.open_watches() == 1).await;
    server.send("MODIFIED", &unreadable("odd", 4));
    server.send("MODIFIED", &unreadable("a", 5));
    assert_eq!(next(&mut services).await, "Applied a@1");

    let mut replaced = unreadable("z", 6);
    replaced["metadata"]["uid"] = json!("another");
    server.set_items(vec![unreadable("a", 5), replaced]);
    server.send("ERROR", &json!({"kind": "Status", "code": 410, "reason": "Expired"}));
    assert_eq!(next(&mut services).await, "Listed a@1");
    eventually("the next watch starts", || server.watches() == 2).await;
    server.send("DELETED", &unreadable("a", 7));
    assert_eq!(next(&mut services).await, "Deleted a@1");
}

#[tokio::test]
async fn after_a_reconnect_no_list_is_from_the_session_before() {
    let server = Server::start(vec![service("a", 1)]).await;
    let client = client(&server);
    let mut before = client.watch(Selector::all());
    assert_eq!(next(&mut before).await, "Listed a@1");
    server.set_items(vec![service("b", 2)]);
    client.reconnect();
    assert_eq!(next(&mut before.resubscribe()).await, "Listed b@2");
    assert_eq!(next(&mut before).await, "Listed b@2");
}

#[tokio::test]
async fn a_connection_outlasts_a_relist_but_not_a_reconnect() {
    let server = Server::start(vec![]).await;
    let client = client(&server);
    let first = client.session().await;
    // A task that returns ends its session.
    first.run(client.each_session(|_| async {})).await;
    assert_eq!(first.run(async {}).await, None);
    client.session().await;
    assert_eq!(first.run_while_connected(async {}).await, Some(()));
    client.reconnect();
    assert_eq!(first.run_while_connected(async {}).await, None);
    assert_eq!(client.session().await.run_while_connected(async {}).await, Some(()));
}

#[tokio::test]
async fn a_watch_on_a_dead_connection_is_resumed_on_another() {
    let server = Server::start(vec![]).await;
    let mut services = client(&server).watch(Selector::all());
    assert_eq!(next(&mut services).await, "Listed");
    eventually("the watch starts", || server.open_watches() == 1).await;
    server.send("ADDED", &service("a", 7));
    assert_eq!(next(&mut services).await, "Applied a@7");
    server.drop_packets_of_open_connections();
    // Without keepalive this takes 45 s, longer than `eventually` waits.
    eventually("the watch starts again", || server.watches() == 2).await;
    assert!(server.requests().last().unwrap().0.ends_with("resourceVersion=7"));
    server.send("ADDED", &service("b", 8));
    assert_eq!(next(&mut services).await, "Applied b@8");
}

#[tokio::test]
async fn watches_share_connections_and_never_take_all_streams() {
    let server = Server::start(vec![]).await;
    let client = client(&server);
    let named = |number: u32| client.watch::<Service>(Selector::named(&number.to_string()));
    let _subscriptions: Vec<_> = (0..250).map(named).collect();
    eventually("all watches start", || server.open_watches() == 250).await;
    client.kube().request_text(http::Request::get("/readyz").body(Vec::new()).unwrap()).await.unwrap();
    assert!(server.connections() <= 6, "{} connections", server.connections());
}

#[tokio::test]
async fn only_a_client_without_another_server_waits_for_a_busy_one() {
    let server = Server::start(Vec::new()).await;
    let busy = server.handshakes.write().await;
    let get = async |client: kube::Client| client.request_text(http::Request::new(Vec::new())).await;
    let waiting = [transport::http1_client, transport::command_client]
        .map(|client| tokio::spawn(get(client(server.config()).unwrap())));
    eventually("their connections", || server.connections() == 2).await;

    let error = get(transport::client(server.config()).unwrap()).await.unwrap_err().to_string();
    assert!(error.contains("no answer within 5s"), "{error}");
    drop(busy);
    for request in waiting {
        request.await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn requests_go_through_the_proxy_with_its_credentials() {
    let server = Server::start(vec![service("a", 1)]).await;
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut config = server.config();
    config.proxy_url = Some(format!("http://user:pw@{}", proxy.local_addr().unwrap()).parse().unwrap());
    let (head_tx, head_rx) = tokio::sync::oneshot::channel();
    let address = server.address;
    tokio::spawn(async move {
        let (mut stream, mut head) = (BufReader::new(proxy.accept().await.unwrap().0), String::new());
        while stream.read_line(&mut head).await.unwrap() > 2 {}
        head_tx.send(head).unwrap();
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        tokio::io::copy_bidirectional(&mut stream, &mut TcpStream::connect(address).await.unwrap()).await
    });
    let kube = transport::client(config).unwrap();
    assert_eq!(list::<Service>(&kube, Selector::all()).await.unwrap().len(), 1);
    let head = { head_rx }.try_recv().expect("the proxy was not used");
    assert!(
        head.starts_with(&format!("CONNECT {address} ")) && head.contains("Basic dXNlcjpwdw=="),
        "{head}"
    );
}

#[tokio::test]
async fn a_repeated_event_raises_the_count_of_the_first() {
    let server = Server::start(vec![]).await;
    let client = client(&server);
    let pod = json!({"kind": "Pod", "namespace": "shop", "name": "web"});
    let pod: ObjectReference = serde_json::from_value(pod).unwrap();
    for _ in 0..2 {
        client.recorder().record(pod.clone(), EventType::Warning, "Unhealthy", "probe failed");
    }
    eventually("both are written", || server.requests().len() == 2).await;
    let [(create, event), (patch, count)] = &server.requests()[..] else { panic!("further requests") };
    let name = event["metadata"]["name"].as_str().unwrap();
    assert!(create.starts_with("POST /api/v1/namespaces/shop/events") && name.starts_with("web."));
    assert_eq!((&event["count"], &event["reportingInstance"]), (&json!(1), &json!("n1")));
    assert!(patch.starts_with(&format!("PATCH /api/v1/namespaces/shop/events/{name}")), "{patch}");
    assert_eq!(count["count"], 2);
}

#[tokio::test(start_paused = true)]
async fn a_list_that_keeps_failing_is_repeated_at_most_once_a_second() {
    let (sender, mut requests) = tokio::sync::mpsc::unbounded_channel();
    let refusing = tower::service_fn(move |_: http::Request<kube::client::Body>| {
        sender.send(()).unwrap();
        async { Err::<http::Response<kube::client::Body>, tower::BoxError>("connection refused".into()) }
    });
    let events = watcher::<Service, _>(kube::Client::new(refusing, "default"), Selector::all(), |_| None);
    tokio::time::timeout(Duration::from_secs(100), events.count()).await.unwrap_err();
    let count = std::iter::from_fn(|| requests.try_recv().ok()).count();
    // The pause grows to between one and two seconds.
    assert!((50..=105).contains(&count), "{count}");
}

#[tokio::test]
async fn a_pods_ca_file_is_read_again_and_may_hold_the_servers_own_certificate() {
    let (server, other) = (Server::start(Vec::new()).await, Server::start(Vec::new()).await);
    let (file, mut config) = (tempfile::NamedTempFile::new().unwrap(), server.config());
    std::fs::write(&file, &other.certificate).unwrap();
    config.root_cert_file = Some(file.path().to_owned());
    let client = transport::client(config).unwrap();
    let get = || client.request_text(http::Request::get("/").body(Vec::new()).unwrap());
    let refused = get().await.unwrap_err().to_string();
    assert!(refused.contains("invalid peer certificate"), "{refused}");
    std::fs::write(&file, &server.certificate).unwrap();
    get().await.unwrap();
}
