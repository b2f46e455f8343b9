//! Removed servers, witnesses and nodes are refused at every port, on open connections too, and their successors are not.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use http::{Method, StatusCode};
use litek8s_apiserver::options::Heartbeat;
use litek8s_apiserver::servers::witness;
use litek8s_cluster::tls::{PeerTls, leaf, witness_leaf};
use litek8s_daemon::join_token::TokenSource;
use litek8s_daemon::pki::{Authority, Identity, Leaf, ders_of_pem, inspect, key_and_request, request_for};
use litek8s_daemon::tls::{Roots, ServingCertificate};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::client::TlsStream;

use crate::client::{Client, Port, Running, read};
use crate::joining::{first, join};
use crate::losses::Witness;

const TIMEOUT: Duration = Duration::from_secs(60);
const MEMBERS: &str = "/v1-litek8s/servers/:members";
const LINK_PREFIX: &str = "lk8s-link ";

async fn until(what: &str, condition: impl AsyncFn() -> bool) {
    let polling = async {
        while !condition().await {
            sleep(Duration::from_millis(50)).await;
        }
    };
    assert!(timeout(TIMEOUT, polling).await.is_ok(), "timed out waiting for {what}");
}

async fn client(server: &Running, identity: &Identity) -> Client {
    server.client(Some((&identity.certificate, &identity.key)), true).await
}

fn member_identity(server: &Running) -> Identity {
    let read = |name| std::fs::read_to_string(server.path(name)).unwrap();
    Identity { certificate: read("pki/peer.crt"), key: read("pki/peer.key") }
}

/// Opens a link to a Raft port. `None` if it is closed, or does not answer as to a member.
async fn link(address: &str, ca: &str, identity: &Identity) -> Option<TlsStream<TcpStream>> {
    let roots = Arc::new(Roots::new(&ders_of_pem(ca).unwrap()).unwrap());
    let tls = PeerTls::new(roots, Arc::new(ServingCertificate::new(identity).unwrap())).unwrap();
    let (host, stream) =
        ("servers.litek8s.internal".try_into().unwrap(), TcpStream::connect(address).await.ok()?);
    let mut stream = tls.api.connect(host, stream).await.ok()?;
    // A link replaces an earlier one with the same ID.
    let id = stream.get_ref().0.local_addr().unwrap().port();
    let opening =
        format!("{LINK_PREFIX}{}", json!({"link": {"from": id, "path": "direct", "compact": true}}));
    let length = u32::try_from(opening.len()).unwrap().to_be_bytes();
    stream.write_all(&[&length[..], &[0; 8], opening.as_bytes()].concat()).await.ok()?;
    // From here on, a frame begins with three numbers in LEB128: its ID, the shared bytes and its length.
    let call = format!("{LINK_PREFIX}{}", json!("paths"));
    stream.write_all(&[&[0, 0, u8::try_from(call.len()).unwrap()], call.as_bytes()].concat()).await.ok()?;
    let mut numbers = 0;
    while numbers < 3 {
        numbers += u8::from(stream.read_u8().await.ok()? < 0x80);
    }
    let mut beginning = [0; LINK_PREFIX.len()];
    stream.read_exact(&mut beginning).await.ok()?;
    (beginning == LINK_PREFIX.as_bytes()).then_some(stream)
}

async fn remove(admin: &Client, name: &str) {
    let answer = admin.send(Method::DELETE, &format!("/v1-litek8s/servers/{name}"), None).await;
    assert_eq!(answer.json()["unconfirmed"], json!([]), "{}", answer.text());
}

/// Waits until the cluster has these members, and all of them vote.
async fn await_members(admin: &Client, names: &[&str]) -> Value {
    let votes = |row: &Value| {
        row["live"] == true && ["leader", "voter", "witness"].iter().any(|role| row["role"] == *role)
    };
    let are_all = |found: &Value| {
        let rows = found["servers"].as_array().unwrap();
        rows.iter().all(votes)
            && rows.iter().map(|row| row["name"].as_str().unwrap()).eq(names.iter().copied())
    };
    admin.until(MEMBERS, are_all).await
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_members_are_refused_and_their_successors_are_not() {
    let one = first().await;
    let (two, admin, ca) = (join("s2", &one).await, one.admin(false).await, one.ca());
    let (directory, port) = (tempfile::tempdir().unwrap(), Port::new());
    let options = witness::Options {
        data_dir: directory.path().to_owned(),
        listen: port.address,
        advertise_address: None,
        node_name: Some("w".to_owned()),
        server: Some(one.url().parse().unwrap()),
        token: TokenSource::file(one.path("server-token")),
        heartbeat: Heartbeat::default(),
        metrics_listen: None,
    };
    let witness = Witness::start(options.clone());
    let members = await_members(&admin, &["s1", "s2", "w"]).await;
    let ports = [0, 2].map(|row| members["servers"][row]["raftAddress"].as_str().unwrap().to_owned());
    // By the API, the server's Raft port and the witness's.
    let accepted = async |identity: &Identity| {
        [
            client(&one, identity).await.get("/api").await.code == StatusCode::OK,
            link(&ports[0], &ca, identity).await.is_some(),
            link(&ports[1], &ca, identity).await.is_some(),
        ]
    };

    // The second one is as version 0.2.0 made it.
    let authority = Authority::open(&one.path("pki"), "ca", SystemTime::now()).unwrap();
    let former = [member_identity(&two), authority.issue(&leaf("s2"), SystemTime::now()).unwrap()];
    let mut open = Vec::new();
    for identity in &former {
        until("a member to be accepted", async || accepted(identity).await == [true; 3]).await;
        for port in &ports {
            open.push(link(port, &ca, identity).await.unwrap());
        }
    }
    let relaying = client(&one, &former[0]).await;
    assert_eq!(relaying.get("/v1-litek8s/relay/n").await.code, StatusCode::SERVICE_UNAVAILABLE);
    remove(&admin, "s2").await;
    for identity in &former {
        assert_eq!(accepted(identity).await, [false; 3]);
    }
    for mut stream in open {
        assert!(timeout(TIMEOUT, stream.read_to_end(&mut Vec::new())).await.is_ok());
    }
    until("the relay's end", async || relaying.try_send(Method::GET, "/livez", None).await.is_none()).await;
    two.anonymous()
        .await
        .until_text("/readyz?verbose", |text| text.contains("this server was removed from the cluster"))
        .await;
    two.stop().await;

    await_members(&admin, &["s1", "w"]).await;
    let successor = join("s2", &one).await;
    await_members(&admin, &["s1", "s2", "w"]).await;
    assert_eq!(accepted(&member_identity(&successor)).await, [true; 3]);
    assert_eq!(accepted(&former[0]).await, [false; 3]);
    until("the name alone to be refused", async || accepted(&former[1]).await == [false; 3]).await;

    let saved: Value =
        serde_json::from_slice(&std::fs::read(directory.path().join("witness.json")).unwrap()).unwrap();
    let [certificate, key] = ["certificate", "key"].map(|field| saved[field].as_str().unwrap().to_owned());
    let of_witness = Identity { certificate, key };
    assert_eq!(accepted(&of_witness).await[..2], [true; 2]);
    remove(&admin, "w").await;
    assert_eq!(accepted(&of_witness).await[..2], [false; 2]);

    // A member that starts without any other knows the removed ones.
    let present = member_identity(&successor);
    witness.stop().await;
    tokio::join!(successor.stop(), one.stop());
    let witness = Witness::start(options);
    until("the witness", async || link(&ports[1], &ca, &present).await.is_some()).await;
    assert!(link(&ports[1], &ca, &former[0]).await.is_none());
    witness.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_witness_returns_without_a_quorum_and_nobody_else_gets_its_certificate() {
    let one = first().await;
    let (two, admin) = (join("s2", &one).await, one.admin(false).await);
    let (directory, port) = (tempfile::tempdir().unwrap(), Port::new());
    let options = witness::Options {
        data_dir: directory.path().to_owned(),
        listen: port.address,
        advertise_address: None,
        node_name: Some("w".to_owned()),
        server: Some(one.url().parse().unwrap()),
        token: TokenSource::file(one.path("server-token")),
        heartbeat: Heartbeat::default(),
        metrics_listen: None,
    };
    let witness = Witness::start(options.clone());
    await_members(&admin, &["s1", "s2", "w"]).await;
    let file = directory.path().join("witness.json");
    let saved = || serde_json::from_slice::<Value>(&std::fs::read(&file).unwrap()).unwrap();
    until("the witness to know that it votes", async || saved()["member"] == true).await;
    witness.stop().await;

    let mut pass = saved();
    let addresses = inspect(pass["certificate"].as_str().unwrap()).unwrap().addresses;
    let (own, long_ago) =
        (Leaf { addresses, ..witness_leaf("w") }, SystemTime::now() - Duration::from_secs(400 * 86_400));
    let authority = Authority::open(&one.path("pki"), "ca", long_ago).unwrap();
    let expired = authority.issue(&own, long_ago).unwrap();
    let renewal = async |certificate: &str, key: &str| {
        let body = json!({"certificate": certificate, "request": request_for(key, "w").unwrap()});
        one.anonymous().await.post("/v1-litek8s/witness-certificate", &body).await.code.as_u16()
    };
    let foreign = Authority::open(&directory.path().join("other"), "ca", long_ago).unwrap();
    let other_id = Leaf { addresses: vec!["fd00::1".parse().unwrap()], ..own.clone() };
    for other in
        [foreign.issue(&own, long_ago), authority.issue(&other_id, long_ago), Ok(member_identity(&two))]
    {
        let other = other.unwrap();
        assert_eq!(renewal(&other.certificate, &other.key).await, 401);
    }
    assert_eq!(renewal(&expired.certificate, &key_and_request("w").unwrap().key).await, 401);

    two.stop().await;
    (pass["certificate"], pass["key"]) = (json!(expired.certificate), json!(expired.key));
    std::fs::write(&file, pass.to_string()).unwrap();
    let witness = Witness::start(witness::Options { server: None, token: TokenSource::default(), ..options });
    let write = json!({"metadata": {"generateName": "after-"}});
    until("a write with the witness's vote", async || {
        admin.post("/api/v1/namespaces/default/configmaps", &write).await.code == StatusCode::CREATED
    })
    .await;
    assert!(inspect(saved()["certificate"].as_str().unwrap()).unwrap().not_after > SystemTime::now());

    remove(&admin, "s2").await;
    await_members(&admin, &["s1", "w"]).await;
    assert_eq!(renewal(&expired.certificate, &expired.key).await, 200);
    remove(&admin, "w").await;
    assert_eq!(renewal(&expired.certificate, &expired.key).await, 401);
    tokio::join!(witness.stop(), one.stop());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_reports_its_own_removal() {
    let one = first().await;
    let (two, admin) = (join("s2", &one).await, one.admin(false).await);
    await_members(&admin, &["s1", "s2"]).await;
    remove(&admin, "s1").await;
    assert_eq!(client(&two, &member_identity(&one)).await.get("/api").await.code, StatusCode::UNAUTHORIZED);
    tokio::join!(one.stop(), two.stop());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_and_its_pods_are_refused_from_its_deletion_on() {
    const ACCOUNT: &str = "/api/v1/namespaces/default/serviceaccounts/default";
    const PODS: &str = "/api/v1/namespaces/default/pods";
    let server = Running::start().await;
    let admin = server.admin(true).await;
    admin.until(ACCOUNT, |found| found["kind"] == "ServiceAccount").await;
    let binding = json!({
        "metadata": {"name": "pods"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "ServiceAccount", "name": "default", "namespace": "default"}],
    });
    admin.post("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &binding).await;
    // The pods share a connection, as behind a proxy.
    let proxy = server.client(None, true).await;
    let start = async |name: &str| {
        let identity = server.node_identity(name).await;
        let node = json!({"metadata": {"name": name, "finalizers": ["example.org/cleanup"]}});
        assert_eq!(admin.post("/api/v1/nodes", &node).await.code, StatusCode::CREATED);
        let spec = json!({"nodeName": name, "containers": [{"name": "c", "image": "i"}]});
        admin.post(PODS, &json!({"metadata": {"name": name}, "spec": spec})).await;
        let request = json!({"spec": {"boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": name}}});
        let issued = admin.post(&format!("{ACCOUNT}/token"), &request).await.json();
        (identity, proxy.with_token(issued["status"]["token"].as_str().unwrap()))
    };
    let codes = async |(node, pod): &(Identity, Client)| {
        [client(&server, node).await.get("/api").await.code.as_u16(), pod.get("/api").await.code.as_u16()]
    };
    #[expect(clippy::async_yields_async, reason = "the watch is awaited after the deletion")]
    let watch = async |client: &Client| {
        let response = client.open("/api/v1/nodes?watch=1&timeoutSeconds=600").await;
        assert_eq!(response.status(), StatusCode::OK);
        tokio::spawn(read(response))
    };
    let (lost, kept) = (start("lost").await, start("kept").await);
    let of_node = client(&server, &lost.0).await;
    let (staying, ending) = (watch(&kept.1).await, [watch(&of_node).await, watch(&lost.1).await]);
    assert_eq!(codes(&lost).await, [200; 2]);

    admin.send(Method::DELETE, "/api/v1/nodes/lost", None).await;
    assert_eq!([codes(&lost).await, codes(&kept).await], [[401; 2], [200; 2]]);
    for watch in ending {
        timeout(TIMEOUT, watch).await.unwrap().unwrap();
    }
    let joining = server.anonymous().await.with_token(&server.agent_token().reveal());
    let request = json!({"nodeName": "lost", "csr": key_and_request("lost").unwrap().request});
    let refused = joining.post("/v1-litek8s/node-certificate", &request).await;
    assert!(refused.code == 409 && refused.text().contains("example.org/cleanup"), "{}", refused.text());

    let patch = json!({"metadata": {"finalizers": null}});
    admin
        .with_content("application/merge-patch+json")
        .send(Method::PATCH, "/api/v1/nodes/lost", Some(&patch))
        .await;
    let successor = start("lost").await;
    assert_eq!([codes(&lost).await, codes(&successor).await], [[401; 2], [200; 2]]);
    assert!(!staying.is_finished());
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_ends_with_its_pod_secret_or_account() {
    let server = Running::start().await;
    let admin = server.admin(true).await;
    let path = |rest: &str| format!("/api/v1/namespaces/default/{rest}");
    let spec = json!({"serviceAccountName": "x", "containers": [{"name": "c", "image": "i"}]});
    admin.post(&path("serviceaccounts"), &json!({"metadata": {"name": "x"}})).await;
    admin.post(&path("secrets"), &json!({"metadata": {"name": "x"}})).await;
    admin.post(&path("pods"), &json!({"metadata": {"name": "x"}, "spec": spec})).await;
    let bound = |kind| json!({"boundObjectRef": {"apiVersion": "v1", "kind": kind, "name": "x"}});
    for (object, spec) in
        [("pods/x", bound("Pod")), ("secrets/x", bound("Secret")), ("serviceaccounts/x", json!({}))]
    {
        let issued = admin.post(&path("serviceaccounts/x/token"), &json!({"spec": spec})).await.json();
        let holder = server.anonymous().await.with_token(issued["status"]["token"].as_str().unwrap());
        assert_eq!(holder.get("/api").await.code, StatusCode::OK, "{object}");
        admin.send(Method::DELETE, &path(object), None).await;
        assert_eq!(holder.get("/api").await.code, StatusCode::UNAUTHORIZED, "{object}");
    }
    server.stop().await;
}
