//! Encryption at rest, shown by searching the files of running servers and of a witness.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use clap::Parser;
use http::{Method, StatusCode};
use litek8s_apiserver::servers::witness;
use litek8s_daemon::serve::Readiness;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::client::{Client, Running};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const STATUS: &str = "/v1-litek8s/servers/:encryption";
/// A Secret's value as its annotation has it, and in base64.
const MARKERS: [&str; 2] = ["top-secret-marker!", "dG9wLXNlY3JldC1tYXJrZXIh"];

#[derive(Parser)]
struct CommandLine {
    #[command(subcommand)]
    command: litek8s_cli::secrets_encrypt::Command,
}

#[derive(Parser)]
struct WitnessFlags {
    #[command(flatten)]
    options: witness::Options,
}

async fn secrets_encrypt(server: &Running, line: &str) -> anyhow::Result<()> {
    let line = format!("secrets-encrypt {line} --kubeconfig {}", server.kubeconfig_file().display());
    CommandLine::parse_from(line.split(' ')).command.run(CancellationToken::new()).await
}

async fn create(client: &Client, name: &str) {
    let applied = json!({"kubectl.kubernetes.io/last-applied-configuration": MARKERS[0]});
    let secret = json!({"metadata": {"name": name, "annotations": applied}, "data": {"key": MARKERS[1]}});
    let created = client.post(SECRETS, &secret).await;
    assert_eq!(created.code, StatusCode::CREATED, "{}", created.text());
}

/// Waits until all three members have only the key of this generation.
async fn encrypted(admin: &Client, generation: u64) {
    for _ in 0..600 {
        let members = admin.get(STATUS).await.json()["members"].take();
        let reports = [0, 1, 2].map(|at| &members[at]["report"]);
        if reports.iter().all(|report| report["generation"] == generation && report["complete"] == true) {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    }
    panic!("not all members have reached generation {generation}");
}

/// The files below `path` that contain `needle`.
fn search(path: &Path, needle: &[u8]) -> Vec<PathBuf> {
    if let Ok(entries) = std::fs::read_dir(path) {
        return entries.flatten().flat_map(|entry| search(&entry.path(), needle)).collect();
    }
    let found = std::fs::read(path).is_ok_and(|bytes| memchr::memmem::find(&bytes, needle).is_some());
    found.then(|| path.to_owned()).into_iter().collect()
}

fn plaintext(path: &Path) -> Vec<PathBuf> {
    MARKERS.iter().flat_map(|marker| search(path, marker.as_bytes())).collect()
}

/// A directory whose replica is not new, and so starts without a key as those of earlier versions do.
fn existing() -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(directory.path().join("data/raft")).unwrap();
    std::fs::write(directory.path().join("data/raft/earlier"), "").unwrap();
    directory
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_encrypts_from_the_start_and_does_not_start_without_its_key() {
    let server = Running::start().await;
    create(&server.admin(false).await, "kept").await;
    let (data, keys) = (server.path(""), server.path("secrets-encryption/keys.json"));
    assert_eq!(plaintext(&data), [] as [PathBuf; 0]);
    assert_eq!(std::fs::metadata(&keys).unwrap().permissions().mode() & 0o777, 0o600);
    let (home, address) = (server.directory(), server.address());
    server.stop().await;

    let key = std::fs::read(&keys).unwrap();
    std::fs::remove_file(&keys).unwrap();
    let other = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(&data, other.path().join("data")).unwrap();
    let refusal = format!("{:#}", Running::try_start_over(other, &[]).await.unwrap_err());
    assert!(refusal.contains("keys.json. Restore the key file"), "{refusal}");

    std::fs::write(&keys, key).unwrap();
    let server = Running::start_again(home, address, &[]).await;
    assert!(server.admin(false).await.get(&format!("{SECRETS}/kept")).await.text().contains(MARKERS[1]));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_cluster_encrypts_by_itself_and_a_rotation_leaves_nothing_behind() {
    let flags = ["--raft-listen", "127.0.0.1:0", "--node-name"];
    let one = Running::start_over(existing(), &[&flags[..], &["s1", "--cluster-init"]].concat()).await;
    create(&one.admin(false).await, "early").await;
    // The leader turns encryption on within seconds, which a busy machine may have needed so far.
    let is_plain = !plaintext(&one.path("")).is_empty();
    assert!(is_plain || one.path("secrets-encryption/keys.json").exists(), "the search finds plain text");
    let (url, token) = (one.url(), one.path("server-token").display().to_string());
    let joining = ["s2", "--server", &url, "--token-file", &token];
    let two = Running::start_over(existing(), &[&flags[..], &joining].concat()).await;
    let (third, stop) = (existing(), CancellationToken::new());
    let directories = [one.path(""), two.path(""), third.path().join("data")];
    let line = format!(
        "witness --listen 127.0.0.1:0 --node-name w --server {url} --token-file {token} --data-dir {}",
        directories[2].display()
    );
    let options = WitnessFlags::parse_from(line.split(' ')).options;
    let witness = tokio::spawn(witness::run(options, Readiness::new("starting"), stop.clone()));
    let admin = one.admin(false).await;
    admin.until_text("/v1-litek8s/servers/:members", |text| text.contains(r#""role":"witness""#)).await;
    for name in ["kept", "deleted"] {
        create(&admin, name).await;
    }
    assert_eq!(admin.send(Method::DELETE, &format!("{SECRETS}/deleted"), None).await.code, StatusCode::OK);

    tokio::select! {
        () = encrypted(&admin, 1) => {}
        () = async {
            for number in 0..2000 {
                create(&admin, &format!("meanwhile-{number}")).await;
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            }
        } => panic!("it never ends"),
    }
    let admin = one.admin(false).await;
    let members = admin.get(STATUS).await.json()["members"].take();
    let id = |at: usize| u64::from_str_radix(members[at]["report"]["key"].as_str().unwrap(), 16).unwrap();
    let old_keys = [0, 1, 2].map(|at| id(at).to_be_bytes());
    for directory in &directories {
        assert_eq!(plaintext(directory), [] as [PathBuf; 0]);
    }
    assert!(!search(&directories[0], &old_keys[0]).is_empty(), "the search finds what a key encrypted");

    // A server that is away is not claimed to be done, and rotates when it is back.
    let (home, address) = (two.directory(), two.address());
    two.stop().await;
    create(&admin, "missed").await;
    let late = secrets_encrypt(&one, "rotate --timeout 0").await.unwrap_err().to_string();
    assert!(late.starts_with("not confirmed by") && late.contains("s2"), "{late}");
    let rotated = json!([2, true]);
    let own = |found: &serde_json::Value| {
        json!(["generation", "complete"].map(|name| &found["members"][0]["report"][name]))
    };
    admin.until(STATUS, |found| own(found) == rotated).await;
    let two = Running::start_again(home, address, &["--node-name", "s2"]).await;
    encrypted(&admin, 2).await;
    for (directory, old) in directories.iter().zip(old_keys) {
        assert_eq!([plaintext(directory), search(directory, &old)].concat(), [] as [PathBuf; 0]);
        let keys = std::fs::read_to_string(directory.join("secrets-encryption/keys.json")).unwrap();
        assert!(keys.matches("generation").count() == 1 && keys.contains(r#""generation":2"#));
    }
    for name in ["early", "kept", "missed"] {
        assert!(two.admin(false).await.get(&format!("{SECRETS}/{name}")).await.text().contains(MARKERS[1]));
    }
    stop.cancel();
    witness.await.unwrap().unwrap();
    two.stop().await;
    one.stop().await;
}
