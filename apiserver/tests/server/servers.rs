//! Tests of a control plane of several servers, as agents, load balancers and pods use it.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use clap::Parser;
use http::{Method, StatusCode};
use litek8s_apiserver::servers::snapshot;
use litek8s_cluster::passphrase::Passphrase;
use litek8s_cluster::snapshot::lost::Lost;
use litek8s_daemon::join_token::TokenSource;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::client::{Client, Running};
use crate::joining::{RAFT, first, join, joining};

#[derive(Parser)]
struct ServerLine {
    #[command(flatten)]
    command: litek8s_cli::server::Command,
}

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

async fn three() -> [Running; 3] {
    let first = first().await;
    let second = join("s2", &first).await;
    // Any member accepts servers that join.
    let third = join("s3", &second).await;
    [first, second, third]
}

/// Checks that a watch cannot be resumed from the version of `object`.
pub(crate) async fn assert_expired(client: &Client, object: &Value) {
    let version = object["metadata"]["resourceVersion"].as_str().unwrap();
    let answer = client.get(&format!("{MAPS}?watch=1&timeoutSeconds=20&resourceVersion={version}")).await;
    assert_eq!(answer.json()["object"]["code"], 410, "{}", answer.text());
}

async fn make(client: &Client, name: &str) -> StatusCode {
    client.post(MAPS, &json!({"metadata": {"name": name}})).await.code
}

/// The servers by name, with the role of each.
async fn members(client: &Client) -> Vec<(String, String)> {
    let found = client.get("/v1-litek8s/servers/:members").await.json();
    let text = |row: &Value, field: &str| row[field].as_str().unwrap().to_owned();
    found["servers"].as_array().unwrap().iter().map(|row| (text(row, "name"), text(row, "role"))).collect()
}

/// Sorts the servers into the leader and the others.
async fn by_role(servers: [Running; 3]) -> (Running, Vec<Running>) {
    let client = servers[0].admin(false).await;
    let found = client
        .until("/v1-litek8s/servers/:members", |found| {
            let roles: Vec<&Value> =
                found["servers"].as_array().unwrap().iter().map(|row| &row["role"]).collect();
            roles.len() == 3
                && roles.contains(&&json!("leader"))
                && roles.iter().all(|role| **role != "learner")
        })
        .await;
    let at = found["servers"].as_array().unwrap().iter().position(|row| row["role"] == "leader").unwrap();
    let mut servers = Vec::from(servers);
    let leader = servers.remove(at);
    (leader, servers)
}

#[tokio::test(flavor = "multi_thread")]
async fn what_one_server_writes_every_server_reads() {
    let servers = three().await;
    for (at, server) in servers.iter().enumerate() {
        let admin = server.admin(false).await;
        assert_eq!(make(&admin, &format!("m{at}")).await, StatusCode::CREATED);
        for other in &servers {
            let read = other.admin(false).await.get(&format!("{MAPS}/m{at}")).await;
            assert_eq!(read.code, StatusCode::OK, "{}", read.text());
        }
    }
    for name in
        ["pki/ca.key", "pki/service-account.key", "pki/front-proxy-ca.key", "server-token", "agent-token"]
    {
        let path = |server: &Running| server.path(name);
        let read = |server: &Running| std::fs::read(path(server)).unwrap();
        assert_eq!(read(&servers[0]), read(&servers[2]), "{name}");
        assert_eq!(
            std::fs::metadata(path(&servers[2])).unwrap().permissions().mode() & 0o777,
            0o600,
            "{name}"
        );
    }
    assert_ne!(
        std::fs::read(servers[0].path("pki/peer.key")).unwrap(),
        std::fs::read(servers[2].path("pki/peer.key")).unwrap()
    );
    // A token that one server issued is valid at the others.
    let admin = servers[0].admin(false).await;
    let asked =
        admin.post("/api/v1/namespaces/default/serviceaccounts/default/token", &json!({"spec": {}})).await;
    let token = asked.json()["status"]["token"].as_str().unwrap().to_owned();
    let review = servers[2].anonymous().await.with_token(&token);
    let me = review.post("/apis/authentication.k8s.io/v1/selfsubjectreviews", &json!({})).await.json();
    assert_eq!(me["status"]["userInfo"]["username"], "system:serviceaccount:default:default");
    let listed = servers[1].anonymous().await;
    listed.until("/v1-litek8s/servers", |found| found["servers"].as_array().unwrap().len() == 3).await;
    for server in servers {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn who_was_made_at_one_server_gets_a_token_at_the_next_that_is_good_at_the_third() {
    let (leader, others) = by_role(three().await).await;
    let (maker, issuer) = (leader.admin(false).await, others[0].admin(false).await);
    let (reader, reviewer) = (others[1].anonymous().await, others[1].admin(false).await);
    let path = "/api/v1/namespaces/default/serviceaccounts";
    for at in 0..20 {
        let name = format!("a{at}");
        let made = maker.post(path, &json!({"metadata": {"name": name}})).await;
        assert_eq!(made.code, StatusCode::CREATED, "{}", made.text());
        let asked = issuer.post(&format!("{path}/{name}/token"), &json!({"spec": {}})).await;
        assert_eq!(asked.code, StatusCode::CREATED, "{}", asked.text());
        let token = asked.json()["status"]["token"].as_str().unwrap().to_owned();
        let known = reader.with_token(&token);
        let (myself, review) = (json!({}), json!({"spec": {"token": token}}));
        let (me, reviewed) = tokio::join!(
            known.post("/apis/authentication.k8s.io/v1/selfsubjectreviews", &myself),
            reviewer.post("/apis/authentication.k8s.io/v1/tokenreviews", &review),
        );
        assert_eq!(me.code, StatusCode::CREATED, "{}", me.text());
        assert_eq!(reviewed.json()["status"]["authenticated"], true, "{}", reviewed.text());
    }
    for server in others.into_iter().chain([leader]) {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_go_on_when_the_leader_stops_and_it_comes_back() {
    let (leader, others) = by_role(three().await).await;
    let client = others[0].admin(false).await;
    let (directory, address) = (leader.directory(), leader.address());
    let writing = tokio::spawn(async move {
        let (mut slowest, began) = (Duration::ZERO, Instant::now());
        let mut number = 0;
        while number < 50 || began.elapsed() < Duration::from_secs(3) {
            let started = Instant::now();
            assert_eq!(make(&client, &format!("w{number}")).await, StatusCode::CREATED);
            slowest = slowest.max(started.elapsed());
            number += 1;
        }
        slowest
    });
    leader.stop().await;
    let slowest = writing.await.unwrap();
    eprintln!("the slowest write across a planned stop took {slowest:?}");
    assert!(slowest < Duration::from_secs(15), "{slowest:?}");
    let own = others[0].admin(false).await;
    let dead = |row: &&Value| row["live"] == false;
    let rows = |found: &Value| found["servers"].as_array().unwrap().clone();
    let found =
        own.until("/v1-litek8s/servers/:members", |found| rows(found).iter().any(|row| dead(&row))).await;
    let name = rows(&found).iter().find(dead).unwrap()["name"].as_str().unwrap().to_owned();
    // The directory records that this server is a member, and the address of its Raft port.
    let back = Running::start_again(directory, address, &["--node-name", &name]).await;
    let read = back.admin(false).await.get(&format!("{MAPS}/w49")).await;
    assert_eq!(read.code, StatusCode::OK, "{}", read.text());
    back.stop().await;
    for other in others {
        other.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_joins_without_the_token_of_servers() {
    let (server, elsewhere) = (first().await, first().await);
    let scratch = tempfile::tempdir().unwrap();
    let refused = async |content: &str, why: &str| {
        let path = scratch.path().join("token");
        std::fs::write(&path, content).unwrap();
        let url = server.url();
        let error = Running::try_start(&joining("s2", &url, path.to_str().unwrap())).await.unwrap_err();
        let text = format!("{error:#}");
        assert!(text.contains(why), "{text}");
        let secret = content.rsplit(':').next().unwrap().trim();
        assert!(!text.contains(secret), "the token is in {text}");
    };
    let read = |server: &Running, name: &str| std::fs::read_to_string(server.path(name)).unwrap();
    refused(&read(&server, "agent-token"), "the token is for a node").await;
    refused(&read(&elsewhere, "server-token"), "is not the one in the token").await;
    let good = read(&server, "server-token");
    let forged = format!("{}:{}", good.rsplit_once(':').unwrap().0, "0123456789abcdef");
    refused(&forged, "Unauthorized").await;
    // Likewise an administrator does not get the CA's key, nor a node's token the list of servers.
    let body = json!({"name": "s2", "address": "127.0.0.1:1"});
    let admin = server.admin(false).await;
    assert_eq!(admin.post("/v1-litek8s/servers", &body).await.code, StatusCode::FORBIDDEN);
    let node = server.anonymous().await.with_token(&server.agent_token().reveal());
    assert_eq!(node.get("/v1-litek8s/servers/:members").await.code, StatusCode::UNAUTHORIZED);
    server.stop().await;
    elsewhere.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_server_is_gone_and_its_name_is_free() {
    let [one, two, three] = three().await;
    let admin = one.admin(false).await;
    three.stop().await;
    let line = format!(
        "server remove s3 --server {} --token-file {}",
        one.url(),
        one.path("server-token").display()
    );
    let remove = || ServerLine::parse_from(line.split(' ')).command.run(CancellationToken::new());
    remove().await.unwrap();
    let gone = |found: &Value| found["servers"].as_array().unwrap().len() == 2;
    admin.until("/v1-litek8s/servers/:members", gone).await;
    let refused = remove().await.unwrap_err().to_string();
    assert!(refused.contains("no server named s3") && refused.ends_with("it has s1, s2"), "{refused}");
    // Of two servers both are needed for a quorum.
    let kept = admin.send(Method::DELETE, "/v1-litek8s/servers/s2", None).await;
    assert_eq!(kept.code, StatusCode::OK, "one that lives stays alone: {}", kept.text());
    admin
        .until("/v1-litek8s/servers/:members", |found| found["servers"].as_array().unwrap().len() == 1)
        .await;
    let last = admin.send(Method::DELETE, "/v1-litek8s/servers/s1", None).await;
    assert_eq!(last.code, StatusCode::CONFLICT);
    let again = join("s3", &one).await;
    assert_eq!(members(&admin).await.len(), 2);
    assert_eq!(make(&again.admin(false).await, "again").await, StatusCode::CREATED);
    again.stop().await;
    two.stop().await;
    one.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_whose_leader_stops_while_it_joins_becomes_a_member() {
    let servers = three().await;
    let admin = servers[1].admin(false).await;
    // The new server needs some time to receive all this and become a voter.
    let content = "x".repeat(1 << 20);
    for number in 0..40 {
        let object = json!({"metadata": {"name": format!("large-{number}")}, "data": {"x": content}});
        assert_eq!(admin.post(MAPS, &object).await.code, StatusCode::CREATED);
    }
    let role = |found: &Value, name: &str| {
        let mut rows = found["servers"].as_array().unwrap().iter();
        rows.find(|row| row["name"] == name).map(|row| row["role"].as_str().unwrap().to_owned())
    };
    let stopping = async {
        let learns = |found: &Value| role(found, "s4").is_some_and(|role| role != "joining");
        let found = admin.until("/v1-litek8s/servers/:members", learns).await;
        for (server, name) in servers.iter().zip(["s1", "s2", "s3"]) {
            if role(&found, name).unwrap() == "leader" {
                server.begin_stop();
            }
        }
    };
    let (fourth, ()) = tokio::join!(join("s4", &servers[1]), stopping);
    let votes = |found: &Value| role(found, "s4").is_some_and(|role| role == "voter" || role == "leader");
    fourth.admin(false).await.until("/v1-litek8s/servers/:members", votes).await;
    for server in Vec::from(servers).into_iter().chain([fourth]) {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_joins_although_the_one_it_asked_goes_away() {
    let [one, two, three] = three().await;
    let (url, token) = (two.url(), one.path("server-token"));
    let flags = joining("s4", &url, token.to_str().unwrap());
    let fourth = Running::start_after(&flags, two.stop()).await;
    let votes = |found: &Value| {
        let mut rows = found["servers"].as_array().unwrap().iter();
        rows.any(|row| row["name"] == "s4" && row["role"] == "voter")
    };
    fourth.admin(false).await.until("/v1-litek8s/servers/:members", votes).await;
    for server in [fourth, three, one] {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_quorum_a_server_says_so_and_shows_what_it_has() {
    let [one, two, three] = three().await;
    let (admin, anonymous) = (one.admin(false).await, one.anonymous().await);
    assert_eq!(make(&admin, "kept").await, StatusCode::CREATED);
    two.stop().await;
    three.stop().await;
    let writer = one.admin(false).await;
    let refused =
        tokio::spawn(async move { writer.post(MAPS, &json!({"metadata": {"name": "refused"}})).await });
    let text = anonymous.until_text("/readyz?verbose", |text| text.contains("[-]leader failed: no")).await;
    assert!(text.ends_with("readyz check failed\n"), "{text}");
    assert_eq!(anonymous.get("/livez").await.code, StatusCode::OK);
    let old = admin.get(&format!("{MAPS}/kept?resourceVersion=0")).await;
    assert_eq!(old.code, StatusCode::OK);
    let warning = old.headers.get("warning").expect("a warning").to_str().unwrap();
    assert!(warning.starts_with("299 - \"no quorum"), "{warning}");
    // The write was certainly not applied, and the client learns that and the reason.
    let refused = refused.await.unwrap();
    assert_eq!((refused.code.as_u16(), refused.headers["retry-after"].to_str().unwrap()), (503, "1"));
    assert!(refused.text().contains("no quorum: 1 of 3"), "{}", refused.text());
    one.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_is_sent_away_while_it_restarts_and_another_comes_leaves_once() {
    let [one, two, three] = three().await;
    let admin = two.admin(false).await;
    let (directory, address) = (three.directory(), three.address());
    let removing = async {
        let removed = admin.send(Method::DELETE, "/v1-litek8s/servers/s3", None).await;
        assert_eq!(removed.code, StatusCode::OK, "{}", removed.text());
    };
    let restarting = async {
        three.stop().await;
        Running::begin_again(directory, address, &["--node-name", "s3"]).await
    };
    let ((), restarted, four) = tokio::join!(removing, restarting, join("s4", &one));
    let names = |found: &Value| {
        let rows = found["servers"].as_array().unwrap();
        rows.iter().map(|row| row["name"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let settled = |found: &Value| {
        let rows = found["servers"].as_array().unwrap();
        names(found) == ["s1", "s2", "s4"]
            && rows.iter().all(|row| row["role"] != "joining" && row["role"] != "leaving")
    };
    admin.until("/v1-litek8s/servers/:members", settled).await;
    assert_eq!(make(&four.admin(false).await, "four").await, StatusCode::CREATED);
    for server in [restarted, four, two, one] {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn everybody_learns_where_the_servers_are_and_only_the_cluster_learns_more() {
    let server = Running::start().await;
    let found = server.anonymous().await.get("/v1-litek8s/servers").await;
    assert_eq!(found.code, StatusCode::OK);
    let found = found.json();
    assert_eq!(found["servers"], json!([{"url": server.url()}]));
    let keys: BTreeSet<&str> = found.as_object().unwrap().keys().map(String::as_str).collect();
    assert_eq!(keys, ["cluster", "former", "member", "servers"].into());
    let whole = server.admin(false).await.get("/v1-litek8s/servers").await.json();
    assert_eq!(whole["servers"], json!([{"name": "server", "url": server.url()}]));
    assert!(whole["raftAddress"].is_string() && whole["lookupUrls"].is_array(), "{whole}");
    assert_eq!((found["cluster"].as_str().unwrap().len(), &found["former"]), (32, &json!([])));
    let written = server.anonymous().await.post("/v1-litek8s/servers", &json!({})).await;
    assert_eq!(written.code, StatusCode::UNAUTHORIZED);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_has_a_lease_that_it_renews() {
    let server = Running::start().await;
    let admin = server.admin(false).await;
    let path = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/litek8s-apiserver-server";
    let first = admin.until(path, |lease| lease["spec"]["holderIdentity"] == "server").await;
    assert_eq!(first["spec"]["leaseDurationSeconds"], 15);
    admin.until(path, |lease| lease["spec"]["renewTime"] != first["spec"]["renewTime"]).await;
    let gone = admin.send(http::Method::DELETE, path, None).await;
    assert_eq!(gone.code, StatusCode::OK, "{}", gone.text());
    let again = admin.until(path, |lease| lease["spec"]["holderIdentity"] == "server").await;
    assert_ne!(again["metadata"]["uid"], first["metadata"]["uid"]);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_definition_that_one_server_established_every_server_serves() {
    let one = first().await;
    let two = join("s2", &one).await;
    let (here, there) = (one.admin(true).await, two.admin(true).await);
    for number in 0..10 {
        let plural = format!("things{number}");
        let definition = json!({
            "metadata": {"name": format!("{plural}.example.org")},
            "spec": {"group": "example.org", "scope": "Cluster",
                "names": {"plural": plural, "kind": format!("Thing{number}")},
                "versions": [{"name": "v1", "served": true, "storage": true,
                    "schema": {"openAPIV3Schema": {"type": "object"}}}]},
        });
        let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
        let made = here.post(path, &definition).await;
        assert_eq!(made.code, StatusCode::CREATED, "{}", made.text());
        here.until(&format!("{path}/{plural}.example.org"), |definition| {
            let conditions = definition["status"]["conditions"].as_array().cloned().unwrap_or_default();
            conditions.iter().any(|c| c["type"] == "Established" && c["status"] == "True")
        })
        .await;
        let kind = format!("Thing{number}");
        let object = json!({"apiVersion": "example.org/v1", "kind": kind, "metadata": {"name": "a"}});
        let made = there.post(&format!("/apis/example.org/v1/{plural}"), &object).await;
        assert_eq!(made.code, StatusCode::CREATED, "{}", made.text());

        // Whoever has seen the hash of a new schema at one server can write its fields at the other.
        let hash = |index: &Value| index["paths"]["apis/example.org/v1"]["serverRelativeURL"].clone();
        let before = hash(&here.get("/openapi/v3").await.json());
        assert!(before.is_string());
        let change = json!([{"op": "add", "path": "/spec/versions/0/schema/openAPIV3Schema/properties",
            "value": {"added": {"type": "string"}}}]);
        let patcher = here.with_content("application/json-patch+json");
        let changed =
            patcher.send(Method::PATCH, &format!("{path}/{plural}.example.org"), Some(&change)).await;
        assert_eq!(changed.code, StatusCode::OK, "{}", changed.text());
        here.until("/openapi/v3", |index| hash(index) != before).await;
        let object =
            json!({"apiVersion": "example.org/v1", "kind": kind, "metadata": {"name": "b"}, "added": "kept"});
        let made = there.post(&format!("/apis/example.org/v1/{plural}"), &object).await;
        assert_eq!(made.json()["added"], "kept", "{}", made.text());
    }
    two.stop().await;
    one.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_starts_a_cluster_elsewhere() {
    let one = first().await;
    let two = join("s2", &one).await;
    assert_eq!(make(&one.admin(false).await, "kept").await, StatusCode::CREATED);
    let scratch = tempfile::tempdir().unwrap();
    let path = |name: &str| scratch.path().join(name);
    std::fs::write(path("passphrase"), "correct horse\n").unwrap();
    std::fs::write(path("other"), "battery staple\n").unwrap();
    let passphrase = |name: &str| Passphrase::read(&path(name)).unwrap();
    let save = async |token: &str| {
        let token = TokenSource::file(two.path(token));
        snapshot::save(&path("cluster"), &passphrase("passphrase"), &two.url(), &token).await
    };
    let refused = save("agent-token").await.unwrap_err();
    assert!(format!("{refused:#}").contains("401"), "{refused:#}");
    save("server-token").await.unwrap();
    assert_eq!(std::fs::metadata(path("cluster")).unwrap().permissions().mode() & 0o777, 0o600);
    snapshot::verify(&path("cluster"), &passphrase("passphrase")).unwrap();
    assert!(snapshot::verify(&path("cluster"), &passphrase("other")).is_err());
    let (ca, admin) = (one.ca(), one.admin_identity());
    let before = one.admin(false).await.get(&format!("{MAPS}/kept")).await.json();
    two.stop().await;
    one.stop().await;

    let restore = async |directory: &tempfile::TempDir| {
        let source = snapshot::Source::open(&path("cluster"), &passphrase("passphrase"))?;
        let (data_dir, name) = (directory.path().join("data"), Some("elsewhere".to_owned()));
        source.restore(&snapshot::Destination::new(data_dir, name, Lost::default())).await
    };
    // A restore that fails half-way leaves nothing that a server would start from.
    let half = tempfile::tempdir().unwrap();
    let in_the_way = half.path().join("data/raft");
    std::fs::create_dir(half.path().join("data")).unwrap();
    std::fs::write(&in_the_way, "").unwrap();
    assert!(restore(&half).await.is_err());
    std::fs::remove_file(in_the_way).unwrap();
    let refused = format!("{:#}", Running::try_start_over(half, &[]).await.unwrap_err());
    assert!(refused.contains("restore again"), "{refused}");

    let directory = tempfile::tempdir().unwrap();
    restore(&directory).await.unwrap();
    assert!(restore(&directory).await.is_err(), "a cluster is there now");
    let flags = ["--cluster-init", "--node-name", "elsewhere"];
    let restored = Running::start_over(directory, &[&flags[..], &RAFT].concat()).await;
    assert_eq!(restored.ca(), ca);
    // The certificates of the old cluster are still valid, and the object is unchanged.
    let client = restored.client(Some((&admin.certificate, &admin.key)), false).await;
    assert_eq!(client.get(&format!("{MAPS}/kept")).await.json(), before);
    assert_expired(&client, &before).await;
    let alone = |found: &Value| {
        let rows = found["servers"].as_array().unwrap();
        rows.len() == 1 && rows[0]["name"] == "elsewhere" && rows[0]["raftAddress"] != ""
    };
    client.until("/v1-litek8s/servers/:members", alone).await;
    // Other servers can join it, as any cluster.
    let next = join("s2", &restored).await;
    assert_eq!(make(&next.admin(false).await, "new").await, StatusCode::CREATED);
    next.stop().await;
    restored.stop().await;
}
