//! Pods that write about 1 GB/s beside a database. They only allocate, and the node's disk is a sparse file.

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::{Role, Runtime};
use serde_json::{Value, json};

use super::eviction::{
    DISK_PRESSURE, available, await_eviction, await_pressure, evicted, mount_disk_with, pod, start,
};
use super::{NODE, on_node};

const GIB: u64 = 1 << 30;
const CAUSE: &str = "ephemeral-storage. Threshold quantity: 2Gi,";

/// A node with 6 GiB free, of which the threshold is 2 GiB, and a database. Returns the state directory.
async fn with_database(name: &str) -> Result<(Cluster, String)> {
    let cluster = Cluster::with_pods(name, 1, Runtime::Auto, &["busybox"]).await?;
    let state = mount_disk_with(&cluster, &mounting_ext4(&cluster, "/run/disk")).await?;
    on_node(&cluster, &format!("fallocate -l {} {state}/ballast", available(&cluster, &state)? - 6 * GIB))?;
    start_database(&cluster)?;
    Ok((cluster, state))
}

/// The command that mounts a new file system of 48 GiB.
fn mounting_ext4(cluster: &Cluster, directory: &str) -> String {
    let image = cluster.lab.state_dir(&NODE).with_extension("image").display().to_string();
    format!(
        "truncate -s 48G {image} && mkfs.ext4 -q -J size=32 -E lazy_itable_init=1,lazy_journal_init=1 {image} \
         && mount -o loop,noinit_itable {image} {directory} && rm {image}"
    )
}

pub(super) fn start_database(cluster: &Cluster) -> Result<()> {
    let rows = "for row in $(seq 3000); do head -c 4096 /dev/zero >>/data/rows || echo lost; sleep 0.2; done";
    start(cluster, &[with_claim(cluster, "database", "database", &format!("({rows}) & true"))?])
}

pub(super) fn check_database(cluster: &Cluster) -> Result<()> {
    let database = cluster.pod("database");
    database.await_value("{.status.phase} {..restartCount}", "Running 0")?;
    ensure!(!database.logs(&[])?.contains("lost"), "the database has lost a write");
    Ok(())
}

/// A [`pod`] whose `/data` is a claim.
pub(super) fn with_claim(cluster: &Cluster, name: &str, claim: &str, script: &str) -> Result<Value> {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let object = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": claim}, "spec": spec});
    cluster.kubectl.apply(&object.to_string())?;
    let mut pod = pod(name, script);
    pod["spec"]["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]);
    Ok(pod)
}

/// Allocates 100 MiB in each of `steps`, and ignores both its stop signal and errors.
fn writing(file: &str, steps: u32) -> String {
    format!(
        "trap '' TERM; for step in $(seq {steps}); do fallocate -l ${{step}}00M {file} || true; sleep 0.1; done"
    )
}

/// The pod is evicted for `reason` while the disk still has room.
fn is_stopped(cluster: &Cluster, state: &str, pod: &Value, reason: &str) -> Result<()> {
    let name = pod["metadata"]["name"].as_str().context("no name")?;
    cluster.kubectl.apply(&pod.to_string())?;
    await_eviction(cluster, name, CAUSE)?;
    let message = cluster.pod(name).get("{.status.message}")?;
    ensure!(message.contains(reason), "{message}");
    let log = std::fs::read_to_string(cluster.lab.log(Role::Agent, &NODE))?;
    ensure!(!log.contains("releasing the reserve"), "{name} has filled the disk");
    ensure!(available(cluster, state)? > GIB / 8, "{name} has left too little");
    check_database(cluster)
}

#[tokio::test]
async fn a_fast_writer_is_stopped_before_the_disk_is_full_and_no_sooner() -> Result<()> {
    let (cluster, state) = with_database("fastwriter").await?;
    start(&cluster, &[with_claim(&cluster, "fits", "fits", &writing("/data/film", 36))?])?;
    cluster.pod("fits").shell("rm /data/film")?;

    is_stopped(&cluster, &state, &pod("cache", &writing("/data/film", 100)), "emptyDir")?;
    let download = with_claim(&cluster, "download", "films", &writing("/data/film", 100))?;
    is_stopped(&cluster, &state, &download, "The claim default/films kept growing")?;
    let condition = r#"{.status.conditions[?(@.type=="litek8s.dev/VolumePressure")].reason}"#;
    cluster.api().await_value(&["node/node-1"], condition, "ClaimsFillDisk")?;

    // No check is faster than a single call, which as root also takes the blocks that ext4 reserves.
    on_node(&cluster, &format!("test -s {state}/disk-reserve && ! fallocate -l 10G {state}/too-large"))?;
    eventually("the release of the reserve", || {
        on_node(&cluster, &format!("test ! -e {state}/disk-reserve"))
    })?;
    let rescue = "test $(stat -c %s /data/film) -gt 3000000000; rm /data/film";
    start(&cluster, &[with_claim(&cluster, "rescue", "films", rescue)?])?;
    cluster.api().await_value(&["node/node-1"], condition, "NoVolumePressure")?;
    await_pressure(&cluster, DISK_PRESSURE, "False ")?;
    let evicted = evicted(&cluster.lab.log(Role::Agent, &NODE))?;
    ensure!(evicted == ["cache", "download"], "{evicted:?}");
    cluster.passed()
}

#[tokio::test]
async fn one_allocation_and_a_host_path_are_traced_to_their_pods() -> Result<()> {
    let (cluster, state) = with_database("fastonce").await?;
    let condition = r#"{.status.conditions[?(@.type=="litek8s.dev/VolumePressure")].reason}"#;
    let mut recorder = pod("recorder", &writing("/data/film", 100));
    recorder["spec"]["volumes"] = json!([{"name": "data", "hostPath": {"path": format!("{state}/recordings"), "type": "DirectoryOrCreate"}}]);
    is_stopped(&cluster, &state, &recorder, "/recordings kept growing")?;
    cluster.api().await_value(&["node/node-1"], condition, "ClaimsFillDisk")?;
    on_node(&cluster, &format!("rm {state}/recordings/film"))?;
    cluster.api().await_value(&["node/node-1"], condition, "NoVolumePressure")?;

    // It would take every block that becomes free, and so the reserve too.
    let script = "for try in $(seq 600); do fallocate -l 20G /data/film || true; sleep 0.5; done";
    start(&cluster, &[pod("bystander", "true")])?;
    cluster.kubectl.apply(&with_claim(&cluster, "torrent", "films", script)?.to_string())?;
    await_eviction(&cluster, "torrent", CAUSE)?;
    let message = cluster.pod("torrent").get("{.status.message}")?;
    ensure!(message.contains("The claim default/films kept growing"), "{message}");
    eventually("the release of the reserve", || {
        on_node(&cluster, &format!("test ! -e {state}/disk-reserve"))
    })?;
    cluster.pod("database").await_output("head -c 1000000 /dev/zero >/data/more", "")?;
    start(&cluster, &[with_claim(&cluster, "rescue", "films", "rm /data/film")?])?;
    cluster.api().await_value(&["node/node-1"], condition, "NoVolumePressure")?;
    let evicted = evicted(&cluster.lab.log(Role::Agent, &NODE))?;
    ensure!(evicted == ["recorder", "torrent"], "{evicted:?}");
    cluster.passed()
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_second_writer_of_ephemeral_storage_taints_the_node() -> Result<()> {
        let (cluster, state) = with_database("fastagain").await?;
        for name in ["first", "second"] {
            await_pressure(&cluster, DISK_PRESSURE, "False ")?;
            is_stopped(&cluster, &state, &pod(name, &writing("/film", 100)), "container file systems")?;
        }
        await_pressure(&cluster, DISK_PRESSURE, "True NoSchedule")?;
        cluster.passed()
    }

    #[tokio::test]
    async fn a_writer_on_another_disk_gets_its_stop_signal() -> Result<()> {
        let (cluster, _) = with_database("fastother").await?;
        on_node(&cluster, &format!("mkdir /run/other && {}", mounting_ext4(&cluster, "/run/other")))?;
        let ballast = available(&cluster, "/run/other")? - 4 * GIB;
        on_node(&cluster, &format!("fallocate -l {ballast} /run/other/ballast"))?;
        let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "other"},
            "provisioner": "rancher.io/local-path", "volumeBindingMode": "WaitForFirstConsumer",
            "parameters": {"nodePath": "/run/other/volumes"}});
        let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "films"},
            "spec": {"storageClassName": "other", "accessModes": ["ReadWriteOnce"],
                "resources": {"requests": {"storage": "1Gi"}}}});
        cluster
            .kubectl
            .apply(&json!({"apiVersion": "v1", "kind": "List", "items": [class, claim]}).to_string())?;
        let script = writing("/data/film", 100).replace("trap ''", "trap 'touch /data/saved; exit'");
        let mut download = pod("download", &script);
        download["spec"]["volumes"] =
            json!([{"name": "data", "persistentVolumeClaim": {"claimName": "films"}}]);
        is_stopped(&cluster, "/run/other", &download, "The claim default/films kept growing")?;
        on_node(&cluster, "ls /run/other/volumes/*_films/saved")?;
        cluster.passed()
    }
}
