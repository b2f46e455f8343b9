//! One file on a `local-path` volume, through the accidents that must not lose it.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::{Layout, Role, Runtime};
use serde_json::{Value, json};

use super::newest_copy::restore;
use super::{NODE, on_node};

/// It takes longer to stop than the shortest grace period.
const SCRIPT: &str =
    "trap '[ -e /data/slow ] && sleep 4 && rm /data/slow; exit' TERM; ls /data >/up; sleep infinity & wait";

#[tokio::test]
async fn no_accident_loses_a_volume() -> Result<()> {
    let cluster = Cluster::with_lossy_disks("localpath", Layout::lan(1), Runtime::Auto, &["busybox"]).await?;
    let state = cluster.lab.state_dir(&NODE).display().to_string();
    let mount = format!("cd {state} && mkdir -p disk storage && mount --bind disk storage");
    on_node(&cluster, &mount)?;
    apply_claim(&cluster)?;
    start_pod(&cluster)?;
    cluster.pod("db").shell("echo -n precious >/data/rows; sync -f /data/rows")?;

    cluster.lab.reboot(&NODE).await?;
    cluster.pod("db").await_event("FailedMount", "is missing: mount its disk")?;
    await_listed(&cluster, "default/data node-1 Bound Missing")?;
    // A node that is installed anew has no records.
    cluster.kubectl.ok(&["delete", "pod", "db", "--timeout=90s"])?;
    cluster.kubectl.ok(&["delete", "events", "--all"])?;
    on_node(&cluster, &format!("rm -r {state}/volumes"))?;
    apply_pod(&cluster)?;
    cluster.pod("db").await_event("FailedMount", "is missing: mount its disk")?;
    ensure!(on_node(&cluster, &format!("ls -A {state}/storage"))?.is_empty());
    on_node(&cluster, &mount)?;
    await_rows(&cluster).context("a late disk")?;

    an_unseen_deletion_leaves_the_grace_period(&cluster).await.context("grace period")?;
    an_export_is_bound_again(&cluster).context("export")?;
    a_deleted_claim_is_restored(&cluster).context("restore")?;
    a_directory_is_imported(&cluster, &state).context("import")?;
    an_agent_ends_when_its_directory_is_replaced(&cluster, &state).await.context("the agent's own disk")?;
    cluster.passed()
}

async fn an_unseen_deletion_leaves_the_grace_period(cluster: &Cluster) -> Result<()> {
    cluster.pod("db").await_output("test -e /up && touch /data/slow", "")?;
    cluster.lab.kill(Role::Agent, &NODE)?;
    cluster.kubectl.ok(&["delete", "pod", "db", "--force"])?;
    apply_pod(cluster)?;
    cluster.lab.revive().await?;
    await_start(cluster)?;
    // The new pod found that the old one had finished.
    cluster.pod("db").await_output("cat /up", "rows\n")
}

fn an_export_is_bound_again(cluster: &Cluster) -> Result<()> {
    let mut export = cluster.kubectl.json(&["get", "pv,pvc"])?;
    for item in export["items"].as_array_mut().context("no list")? {
        let metadata = item["metadata"].as_object_mut().context("no metadata")?;
        metadata.retain(|key, _| !["uid", "resourceVersion", "creationTimestamp"].contains(&key.as_str()));
    }
    delete_claim(cluster, "Deleted Trash")?;
    for _ in 0..2 {
        cluster.kubectl.apply(&export.to_string())?;
        eventually("the binding", || {
            let items = cluster.kubectl.json(&["get", "pv,pvc"])?["items"].take();
            ensure!(items[0]["spec"]["claimRef"]["uid"] == items[1]["metadata"]["uid"], "{items}");
            ensure!([0, 1].iter().all(|index| items[index]["status"]["phase"] == "Bound"), "{items}");
            Ok(())
        })?;
    }
    await_listed(cluster, "Bound Present")?;
    start_pod(cluster)?;
    await_rows(cluster)
}

fn a_deleted_claim_is_restored(cluster: &Cluster) -> Result<()> {
    let refusal = restore(cluster, "litek8s restore claim default/data")
        .err()
        .context("a bound volume was restored")?;
    ensure!(refusal.to_string().contains("has no such restore point"), "{refusal}");
    // A restored volume is retained.
    for listed in ["Deleted Trash", "Released Present"] {
        delete_claim(cluster, listed)?;
        restore(cluster, "litek8s restore claim default/data")?;
        await_listed(cluster, "Available Present")?;
        apply_claim(cluster)?;
        start_pod(cluster)?;
        await_rows(cluster)?;
    }
    Ok(())
}

fn a_directory_is_imported(cluster: &Cluster, state: &str) -> Result<()> {
    let import = format!("import {state}/mine --node node-1 --claim default/data");
    let refusal = volume(cluster, &import).err().context("a bound claim got a second volume")?;
    ensure!(refusal.to_string().contains("is already bound to the volume"), "{refusal}");
    delete_claim(cluster, "Released Present")?;
    cluster.kubectl.ok(&["delete", "pv", "--all", "--timeout=90s"])?;
    await_listed(cluster, "default/data node-1 Orphan Present")?;
    let refusal = volume(cluster, &import).err().context("a missing directory was imported")?;
    ensure!(refusal.to_string().contains("has no directory"), "{refusal}");
    on_node(cluster, &format!("mv {state}/storage/pvc-* {state}/mine"))?;
    apply_claim(cluster)?;
    volume(cluster, &import)?;
    start_pod(cluster)?;
    await_rows(cluster)?;
    let listed: Value = serde_json::from_str(&volume(cluster, "list -o json")?)?;
    ensure!(listed[0]["usedBytes"].as_u64() > Some(0) && listed[1].is_null(), "{listed}");
    Ok(())
}

async fn an_agent_ends_when_its_directory_is_replaced(cluster: &Cluster, state: &str) -> Result<()> {
    let await_log = |text: &str| {
        eventually(text, || {
            ensure!(std::fs::read_to_string(cluster.lab.log(Role::Agent, &NODE))?.contains(text));
            Ok(())
        })
    };
    on_node(cluster, &format!("mount -t tmpfs late {state}"))?;
    await_log("a file system was mounted over")?;
    eventually("the agent's end", || {
        ensure!(!cluster.lab.process(Role::Agent, &NODE)?.running.alive());
        Ok(())
    })?;
    on_node(cluster, &format!("umount -l {state}"))?;
    cluster.lab.revive().await?;
    await_rows(cluster)
}

fn apply_claim(cluster: &Cluster) -> Result<()> {
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "5Gi"}}},
    });
    cluster.kubectl.apply(&claim.to_string()).map(drop)
}

fn delete_claim(cluster: &Cluster, listed: &str) -> Result<()> {
    cluster.kubectl.ok(&["delete", "pod/db", "pvc/data", "--ignore-not-found", "--timeout=90s"])?;
    await_listed(cluster, listed)
}

fn start_pod(cluster: &Cluster) -> Result<()> {
    apply_pod(cluster)?;
    await_start(cluster)
}

fn apply_pod(cluster: &Cluster) -> Result<()> {
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "db"},
        "spec": {
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
            "containers": [{
                "name": "main", "image": "localhost/busybox:debian", "command": ["sh", "-c", SCRIPT],
                "volumeMounts": [{"name": "data", "mountPath": "/data"}],
            }],
        },
    });
    cluster.kubectl.apply(&pod.to_string()).map(drop)
}

fn await_start(cluster: &Cluster) -> Result<()> {
    cluster.pod("db").await_ready()?;
    cluster.pod("db").await_output("ls /up", "/up\n")
}

fn await_rows(cluster: &Cluster) -> Result<()> {
    cluster.pod("db").await_output("cat /data/rows", "precious")
}

pub(super) fn await_listed(cluster: &Cluster, cells: &str) -> Result<()> {
    eventually(cells, || {
        let table = volume(cluster, "list")?;
        ensure!(table.split_whitespace().collect::<Vec<_>>().join(" ").contains(cells), "{table}");
        Ok(())
    })
}

pub(crate) fn volume(cluster: &Cluster, arguments: &str) -> Result<String> {
    let mut command = Command::new(cluster.program());
    command.arg("volume").args(arguments.split(' ')).env("KUBECONFIG", cluster.lab.kubeconfig());
    let output = command.output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
