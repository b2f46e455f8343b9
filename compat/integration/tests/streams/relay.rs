//! Streams of a pod whose agent is connected to another server of the cluster.

use http::StatusCode;
use serde_json::json;

use super::both;
use super::forward::{echo, local_port, through};
use super::place::{Place, eventually, until};
use crate::joining::{first, join};

#[tokio::test(flavor = "multi_thread")]
async fn a_pods_streams_are_reached_by_every_server() {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let near = Place::on(first().await).await;
    let far = near.by(join("s2", &near.server).await);
    near.containers.write("one");
    assert_eq!(far.kubectl(&["logs", "web", "-c", "app"]).await.ok(), "one\n");
    let mut follower = far.start_kubectl(&["logs", "-f", "web", "-c", "app"]);
    assert_eq!(follower.line().await, "one");
    near.containers.write("two");
    assert_eq!(follower.line().await, "two");
    follower.stop().await;
    eventually("the container's log is let go", || near.containers.followers() == 0).await;
    let port = echo().await;
    both(async |client| {
        let exit = ["exec", "web", "-c", "app", "--", "sh", "-c", "echo out; exit 3"];
        let done = far.run(client, &exit, "").await;
        assert_eq!((done.code, done.stdout.as_str()), (3, "out\n"), "{}", done.stderr);
        // More than all windows on the path can buffer, in both directions.
        let long = "0123456789abcdef".repeat(200_000);
        let done = far.run(client, &["exec", "-i", "web", "-c", "app", "--", "cat"], &long).await;
        assert_eq!(done.ok(), long);
        let mut forwarding = far.start_with(client, &["port-forward", "pod/web", &format!(":{port}")]);
        let local = local_port(&forwarding.line().await);
        let long = vec![b'x'; 3 << 20];
        let (first, second) = tokio::join!(through(local, &long), through(local, b"second"));
        assert_eq!((first == long, second.as_slice()), (true, b"second".as_slice()));
        forwarding.stop().await;
    })
    .await;
    // Only servers may use the relay, and their certificates give no access to other paths.
    let admin = far.server.admin(true).await;
    let path = "/v1-litek8s/relay/n1";
    assert_eq!(admin.get(path).await.code, StatusCode::FORBIDDEN);
    let node = far.server.node_identity("n7").await;
    let node = far.server.client(Some((&node.certificate, &node.key)), false).await;
    assert_eq!(node.get(path).await.code, StatusCode::FORBIDDEN);
    let read = |name: &str| std::fs::read_to_string(far.server.path(name)).unwrap();
    let peer = far.server.client(Some((&read("pki/peer.crt"), &read("pki/peer.key"))), true).await;
    assert_eq!(peer.get("/api/v1/nodes").await.code, StatusCode::FORBIDDEN);

    let pods = "/api/v1/namespaces/default/pods";
    let pod = json!({"metadata": {"name": "away"}, "spec": {"nodeName": "n9", "containers": [{"name": "app", "image": "x"}]}});
    assert_eq!(admin.post(pods, &pod).await.code, StatusCode::CREATED);
    let log = format!("{pods}/away/log");
    until(async || admin.get(&log).await.code == StatusCode::SERVICE_UNAVAILABLE).await;
    let why = admin.get(&log).await.json();
    let text = why["message"].as_str().unwrap();
    assert!(text.contains("\"n9\" is connected to none of the 2 servers"), "{text}");
    far.stop().await;
    near.stop().await;
}
