//! Protection against the loss of servers: scheduled snapshots, a witness, and recovery after the quorum was lost.

use std::time::{Duration, SystemTime};

use http::StatusCode;
use litek8s_apiserver::options::Heartbeat;
use litek8s_apiserver::servers::recover::{Recover, recover};
use litek8s_apiserver::servers::{snapshot, witness};
use litek8s_cluster::passphrase::Passphrase;
use litek8s_daemon::join_token::TokenSource;
use litek8s_daemon::pki::{Authority, Leaf, Usage, inspect};
use litek8s_daemon::serve::Readiness;
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::client::{Client, Running};
use crate::joining::{first, join};
use crate::servers::assert_expired;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const PATIENCE: Duration = Duration::from_secs(120);

async fn make(client: &Client, name: &str) {
    let made = client.post(MAPS, &json!({"metadata": {"name": name}})).await;
    assert_eq!(made.code, StatusCode::CREATED, "{}", made.text());
}

async fn until<T>(mut look: impl FnMut() -> Option<T>) -> T {
    let found = async {
        loop {
            if let Some(found) = look() {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(PATIENCE, found).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_server_goes_on_alone_when_it_is_told_to() {
    let one = first().await;
    let (two, three) = (join("s2", &one).await, join("s3", &one).await);
    make(&two.admin(false).await, "kept").await;
    let (directory, address, first_url) = (one.directory(), one.address(), one.url());
    one.stop().await;
    // The server through which it joined is down, but it knows the other members, and two of three are a quorum.
    let (data, listen, token) = (two.directory(), two.address(), two.path("server-token"));
    two.stop().await;
    let flags = ["--node-name", "s2", "--server", &first_url, "--token-file", token.to_str().unwrap()];
    let two = Running::start_again(data, listen, &flags).await;
    make(&two.admin(false).await, "without").await;
    let newest = two.admin(false).await.get(MAPS).await.json();
    let (lost, mut again) = ([&two, &three].map(|server| (server.directory(), server.address())), Vec::new());
    let ask = |yes| recover(Recover { data_dir: directory.path().join("data"), yes });
    three.stop().await;
    let refused = format!("{:#}", ask(true).await.unwrap_err());
    assert!(refused.starts_with("nothing was changed") && refused.contains("can be reached"), "{refused}");
    two.stop().await;
    let identity = || std::fs::read(directory.path().join("data/raft/identity")).unwrap();
    let before = identity();
    ask(false).await.unwrap();
    assert_eq!(identity(), before, "it only says what would be lost");
    ask(true).await.unwrap();
    assert_ne!(identity(), before);
    assert!(format!("{:#}", ask(true).await.unwrap_err()).contains("the only server"));

    let alone = Running::start_again(directory, address, &["--node-name", "s1"]).await;
    let admin = alone.admin(false).await;
    assert_eq!(admin.get(&format!("{MAPS}/kept")).await.code, StatusCode::OK);
    make(&admin, "new").await;
    assert_expired(&admin, &newest).await;

    // The other servers come back. They would be a quorum of the old cluster, but must not serve anything any more.
    let mut back = Vec::new();
    for (name, (directory, address)) in ["s2", "s3"].into_iter().zip(lost) {
        let server = Running::begin_again(directory.clone(), address, &["--node-name", name]).await;
        back.push((name, directory, address, server));
    }
    for (name, directory, address, server) in back {
        let anonymous = server.anonymous().await;
        anonymous.until_text("/readyz?verbose", |text| text.contains("was recovered without this")).await;
        assert_eq!(server.admin(false).await.get(&format!("{MAPS}/kept")).await.code, 503);
        server.stop().await;
        // After another restart, as by a supervisor, it joins the new cluster.
        let server = Running::start_again(directory, address, &["--node-name", name]).await;
        assert_eq!(server.admin(false).await.get(&format!("{MAPS}/new")).await.code, StatusCode::OK);
        assert!(server.path("raft.superseded").exists(), "what only it had is not thrown away");
        make(&server.admin(false).await, &format!("by-{name}")).await;
        again.push(server);
    }
    for server in again.into_iter().chain([alone]) {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_that_all_have_new_addresses_are_told_where_one_of_them_is() {
    let one = first().await;
    let (two, three) = (join("s2", &one).await, join("s3", &one).await);
    make(&three.admin(false).await, "kept").await;
    let directories = [&one, &two, &three].map(Running::directory);
    for server in [one, two, three] {
        server.begin_stop();
        server.stop().await;
    }
    let mut servers: Vec<Running> = Vec::new();
    for (number, directory) in (1..).zip(directories) {
        let (name, raft) = (format!("s{number}"), format!("127.0.1.{number}:0"));
        let mut flags = vec!["--node-name", &name, "--raft-listen", &raft];
        let url = servers.first().map(Running::url);
        flags.extend(url.iter().flat_map(|url| ["--server", url.as_str()]));
        let listen = raft.parse().unwrap();
        servers.push(Running::begin_again(directory, listen, &flags).await);
    }
    for server in &servers {
        let admin = server.admin(false).await;
        admin.until_text("/readyz", |text| text == "ok").await;
        assert_eq!(admin.get(&format!("{MAPS}/kept")).await.code, StatusCode::OK);
    }
    // Afterwards all servers know the new addresses and can restart in any order.
    let moved = |found: &Value| {
        let mut rows = found["servers"].as_array().unwrap().iter();
        rows.all(|row| row["raftAddress"].as_str().unwrap().starts_with("127.0.1."))
    };
    servers[0].admin(false).await.until("/v1-litek8s/servers/:members", moved).await;
    for server in servers {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_whose_disk_damaged_its_log_gets_everything_anew() {
    let one = first().await;
    let (two, three) = (join("s2", &one).await, join("s3", &one).await);
    make(&three.admin(false).await, "kept").await;
    until(|| three.path("servers.json").exists().then_some(())).await;
    until(|| three.path("raft/reserve-0").exists().then_some(())).await;
    let (directory, address, log) =
        (three.directory(), three.address(), three.path("raft/log-0000000000000001.seg"));
    three.stop().await;
    let mut bytes = std::fs::read(&log).unwrap();
    // A byte in an entry that is followed by others, so that it cannot be taken for a write torn by a crash.
    let at = bytes.windows(4).position(|four| four == b"\"uid").unwrap();
    bytes[at] ^= 1;
    std::fs::write(&log, bytes).unwrap();
    let again = Running::start_again(directory, address, &["--node-name", "s3"]).await;
    let admin = again.admin(false).await;
    assert_eq!(admin.get(&format!("{MAPS}/kept")).await.code, StatusCode::OK);
    make(&admin, "new").await;
    let kept = |name: &str| again.path("raft.damaged").join(name).exists();
    assert!(kept("log-0000000000000001.seg"), "what is left stays for whoever wants to look");
    assert!(
        !kept("reserve-0") && !kept("spare.tmp"),
        "the new store needs the space that the old one reserved"
    );
    for server in [again, two, one] {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_are_written_on_a_schedule_and_the_newest_kept() {
    let scratch = tempfile::tempdir().unwrap();
    let (secret, directory) = (scratch.path().join("passphrase"), scratch.path().join("snapshots"));
    let flags = [
        "--snapshot-passphrase-file",
        secret.to_str().unwrap(),
        "--snapshot-dir",
        directory.to_str().unwrap(),
    ];
    let short = [&flags[..], &["--snapshot-interval", "1s", "--snapshot-keep", "2"]].concat();
    std::fs::write(&secret, "short").unwrap();
    let refused = format!("{:#}", Running::try_start(&short).await.unwrap_err());
    assert!(refused.contains("the passphrase must have at least 12 characters"), "{refused}");
    std::fs::write(&secret, "correct horse\n").unwrap();
    let server = Running::start_with_flags(&short).await;
    let found = || {
        let files = std::fs::read_dir(&directory).into_iter().flatten().map(|entry| entry.unwrap().path());
        let mut files: Vec<_> =
            files.filter(|path| path.extension().is_some_and(|end| end == "snap")).collect();
        files.sort();
        files
    };
    let oldest = until(|| found().into_iter().next()).await;
    let kept = until(|| Some(found()).filter(|files| files.len() == 2 && !files.contains(&oldest))).await;
    let metrics = server.admin(false).await.get("/metrics").await.text();
    assert!(metrics.contains("litek8s_snapshot_last_success_timestamp_seconds 1"), "{metrics}");
    assert!(metrics.contains("litek8s_snapshot_failures_total 0"));
    server.stop().await;
    assert_eq!(std::fs::read_dir(&directory).unwrap().count(), 2, "a write has outlasted the server");
    for file in found() {
        snapshot::verify(&file, &Passphrase::read(&secret).unwrap()).unwrap();
    }
    assert!(kept.iter().all(|path| path.file_name().unwrap().to_str().unwrap().starts_with("server-2")));
}

pub(crate) struct Witness {
    stop: CancellationToken,
    task: JoinHandle<anyhow::Result<()>>,
}

impl Witness {
    pub(crate) fn start(options: witness::Options) -> Self {
        let stop = CancellationToken::new();
        Self { task: tokio::spawn(witness::run(options, Readiness::new("starting"), stop.clone())), stop }
    }

    pub(crate) async fn stop(self) {
        self.stop.cancel();
        self.task.await.unwrap().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_servers_and_a_witness_lose_one_and_go_on() {
    let one = first().await;
    let two = join("s2", &one).await;
    let scratch = tempfile::tempdir().unwrap();
    let data_dir = scratch.path().join("witness");
    let bare = witness::Options {
        data_dir: data_dir.clone(),
        listen: "127.0.0.1:0".parse().unwrap(),
        advertise_address: None,
        node_name: Some("w".to_owned()),
        server: None,
        token: TokenSource::default(),
        heartbeat: Heartbeat::default(),
        metrics_listen: None,
    };
    let refused =
        witness::run(bare.clone(), Readiness::new("starting"), CancellationToken::new()).await.unwrap_err();
    assert!(format!("{refused:#}").contains("--server and --token-file"), "{refused:#}");
    let joining = witness::Options {
        server: Some(one.url().parse().unwrap()),
        token: TokenSource::file(one.path("server-token")),
        ..bare.clone()
    };
    let witness = Witness::start(joining);
    let admin = two.admin(false).await;
    let votes = |found: &Value| {
        let rows = found["servers"].as_array().unwrap();
        rows.iter().any(|row| row["name"] == "w" && row["role"] == "witness" && row["live"] == true)
    };
    admin.until("/v1-litek8s/servers/:members", votes).await;
    let members = admin.get("/v1-litek8s/servers/:members").await.json();
    let witnesses = members["servers"].as_array().unwrap().iter().map(|row| &row["witness"]);
    assert_eq!(Vec::from_iter(witnesses), [false, false, true]);
    let served = |found: &Value| found["servers"].as_array().unwrap().len() == 2;
    admin.until("/v1-litek8s/servers", served).await;
    let kept = |name: &str| std::fs::read_to_string(data_dir.join(name)).unwrap();
    for secret in [one.path("pki/ca.key"), one.path("server-token")] {
        let secret = std::fs::read_to_string(secret).unwrap();
        assert!(!kept("witness.json").contains(secret.trim()), "it has no key and no token of the cluster's");
    }

    // The certificate is renewed with the old one, without the join token.
    witness.stop().await;
    let mut pass: Value = serde_json::from_str(&kept("witness.json")).unwrap();
    let authority = Authority::open(&one.path("pki"), "ca", SystemTime::now()).unwrap();
    let leaf = Leaf {
        common_name: "w".to_owned(),
        organizations: vec!["litek8s:witnesses".to_owned()],
        hostnames: vec!["servers.litek8s.internal".to_owned()],
        addresses: Vec::new(),
        usage: Usage::Peer,
        life: Duration::from_secs(365 * 86_400),
    };
    let old = authority.issue(&leaf, SystemTime::now() - Duration::from_secs(300 * 86_400)).unwrap();
    let old_end = inspect(&old.certificate).unwrap().not_after;
    (pass["certificate"], pass["key"]) = (json!(old.certificate), json!(old.key));
    std::fs::write(data_dir.join("witness.json"), pass.to_string()).unwrap();
    let witness = Witness::start(bare);
    until(|| {
        let pass: Value = serde_json::from_str(&kept("witness.json")).ok()?;
        let now = inspect(pass["certificate"].as_str()?).ok()?;
        (now.not_after > old_end && now.organizations == ["litek8s:witnesses"]).then_some(())
    })
    .await;

    admin.until("/v1-litek8s/servers/:members", votes).await;
    one.stop().await;
    make(&admin, "after").await;
    assert_eq!(admin.get(&format!("{MAPS}/after")).await.code, StatusCode::OK);
    two.stop().await;
    witness.stop().await;
}
