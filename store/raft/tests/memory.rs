//! The memory use of a replica: a start keeps the state in memory only once, and exporting a snapshot adds little.

#![allow(clippy::unwrap_used, reason = "whatever fails here fails the test")]

use std::path::Path;
use std::process::Command as Process;

use litek8s_raft::{Config, Replica, check};
use litek8s_store::{Command, GroupResource, ObjectKey};

/// The environment variable that gives the measured process its directory.
const MEASURED: &str = "LITEK8S_TEST_RAFT_MEASURED";
/// The size of all objects in MiB.
const STATE: u64 = 128;

async fn fill(directory: &Path) {
    let replica = Replica::open(Config::new(directory, "one")).await.unwrap();
    let content = "x".repeat(1 << 20);
    for number in 0..STATE {
        let name = format!("n{number}");
        let object = format!(r#"{{"metadata":{{"name":"{name}"}},"data":{{"x":"{content}"}}}}"#);
        let key = ObjectKey::new(GroupResource::new("", "configmaps"), "default", &name);
        replica.propose(Command::Create { key, object: object.into(), claims: vec![] }, None).await.unwrap();
    }
    // Afterwards a snapshot covers all objects.
    drop(replica.export().await.unwrap());
    replica.stop().await;
}

/// The peak resident memory of this process in MiB.
fn peak() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() >> 10
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_state_is_in_memory_once() {
    if let Ok(directory) = std::env::var(MEASURED) {
        let replica = Replica::open(Config::new(directory, "one")).await.unwrap();
        println!("peak {}", peak());
        check(replica.export().await.unwrap()).unwrap();
        println!("peak {}", peak());
        return replica.stop().await;
    }
    let directory = tempfile::tempdir().unwrap();
    fill(directory.path()).await;
    let measured = Process::new(std::env::current_exe().unwrap())
        .args(["--exact", "the_state_is_in_memory_once", "--nocapture"])
        .env(MEASURED, directory.path())
        .output()
        .unwrap();
    let text = String::from_utf8(measured.stdout).unwrap();
    let peaks = text.lines().filter_map(|line| line.split_once("peak ")?.1.parse::<u64>().ok());
    let [started, taken] = peaks.collect::<Vec<_>>()[..] else { panic!("{text}") };
    println!("{STATE} MiB of objects: {started} MiB at the start, {taken} MiB with a snapshot");
    assert!((STATE..STATE * 7 / 4).contains(&started), "{started} MiB at the start");
    assert!(taken < started + STATE / 8, "{taken} MiB with a snapshot, {started} MiB without");
}
