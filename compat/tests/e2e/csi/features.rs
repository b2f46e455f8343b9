//! What users do with a driver that works.

use std::fs::File;

use anyhow::{Context, Result, ensure};
use litek8s_compat::within;
use serde_json::{Value, json};

use super::cluster::CsiCluster;
use super::driver::{DETACH, EXPAND, PUBLISH, STAGE, UNPUBLISH, UNSTAGE};
use super::objects::{block, claim, pod, writer, writers};
use super::{NODE_1, NODE_2, TIMEOUT};

const DATABASE: &str = "data-postgres-0";

#[tokio::test]
async fn postgres_keeps_its_rows_and_every_kind_of_volume_works() -> Result<()> {
    let csi = CsiCluster::start("csifeatures", &["postgres"]).await?;
    csi.finish(scenarios(&csi))?;
    driver_notices_violations(&csi)?;

    // The cluster ends with mounted volumes. A loop device holds a lock on its image.
    let images = csi.driver.volumes()?.iter().map(File::open).collect::<Result<Vec<_>, _>>()?;
    ensure!(images.iter().filter(|image| image.try_lock().is_err()).count() == 2);
    drop(csi);
    within(TIMEOUT, "the loop devices to go", || Ok(images.iter().try_for_each(File::try_lock)?))
}

fn scenarios(csi: &CsiCluster) -> Result<()> {
    csi.patch_driver(&json!({"tokenRequests": [{"audience": "vault"}]}))?;
    csi.cluster.kubectl.apply(include_str!("features.yaml"))?;
    ephemeral_volumes(csi).context("ephemeral volumes")?;
    block_device(csi).context("block device")?;
    read_write_many(csi).context("ReadWriteMany")?;
    read_write_once(csi).context("ReadWriteOnce")?;
    read_write_once_pod(csi).context("ReadWriteOncePod")?;
    postgres(csi).context("PostgreSQL")?;
    secrets_and_tokens(csi).context("Secrets and tokens")?;
    statistics(csi).context("statistics")?;
    csi.remove_all()?;
    limit(csi).context("limit")
}

fn postgres(csi: &CsiCluster) -> Result<()> {
    let postgres = csi.cluster.pod("postgres-0");
    let rows = "psql -Atc 'select count(*), sum(n) from numbers'";
    postgres.await_ready()?;
    postgres
        .await_output("stat -c %g $PGDATA; grep -c 'postgresql xfs rw,noatime' /proc/mounts", "2000\n1\n")?;
    postgres.shell("psql -c 'create table numbers as select generate_series(1, 1000) as n'")?;

    let moved =
        json!({"spec": {"template": {"spec": {"nodeSelector": {"kubernetes.io/hostname": "node-2"}}}}});
    csi.kubectl(&["patch", "statefulset/postgres", "--patch", &moved.to_string()])?;
    csi.await_value(&["pod/postgres-0"], "{.spec.nodeName} {.status.phase}", "node-2 Running")?;
    postgres.await_output(rows, "1000|500500\n")?;

    let container = postgres.get("{..containerID}")?;
    let size = || anyhow::Ok(postgres.shell("df -Pm $PGDATA | awk 'END {printf $2}'")?.parse::<u32>()?);
    ensure!(size()? <= 300);
    csi.expand(&[DATABASE], "600Mi")?;
    csi.await_value(&["pvc", DATABASE], "{.status.capacity.storage}{.status.conditions[*].type}", "600Mi")?;
    csi.await_event("postgres-0", "FileSystemResizeSuccessful", "NodeExpandVolume succeeded")?;
    ensure!(size()? > 500);
    postgres.shell("fallocate -l 300M $PGDATA/../large && psql -c 'insert into numbers values (1)'")?;
    postgres.await_output(rows, "1001|500501\n")?;
    ensure!(postgres.get("{..containerID}")? == container);
    Ok(())
}

fn secrets_and_tokens(csi: &CsiCluster) -> Result<()> {
    for (call, secret) in [(STAGE, "stage"), (PUBLISH, "publish"), (EXPAND, "expand")] {
        let request = csi.driver.await_call(DATABASE, call, "ok")?;
        ensure!(request["secrets"] == json!({"for": secret}), "{call}: {request}");
    }
    let request = csi.driver.await_call(DATABASE, PUBLISH, "ok")?;
    let context = |key: &str| request["volume_context"][format!("csi.storage.k8s.io/{key}")].as_str();
    let uid = csi.get(&["pod/postgres-0"], "{.metadata.uid}")?;
    ensure!(
        context("pod.name") == Some("postgres-0") && context("pod.uid") == Some(uid.as_str()),
        "{request}"
    );
    let volume = csi.get(&["pvc", DATABASE], "{.spec.volumeName}")?;
    let target = format!("/var/lib/kubelet/pods/{uid}/volumes/kubernetes.io~csi/{volume}/mount");
    ensure!(request["target_path"] == target, "{request}");

    let tokens: Value = serde_json::from_str(context("serviceAccount.tokens").context("no tokens")?)?;
    let review = json!({
        "apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview",
        "spec": {"token": tokens["vault"]["token"], "audiences": ["vault"]},
    });
    let arguments = ["create", "--filename=-", "-ojsonpath={.status.user.username}"];
    let user = csi.cluster.kubectl.run(&arguments, &review.to_string())?.success(&arguments)?;
    ensure!(user == "system:serviceaccount:default:default", "{user}");
    Ok(())
}

fn statistics(csi: &CsiCluster) -> Result<()> {
    let of_node = |path: &str| csi.kubectl(&["get", "--raw", &format!("/api/v1/nodes/node-2/proxy/{path}")]);
    csi.driver.wait("the database's usage", || {
        let summary: Value = serde_json::from_str(&of_node("stats/summary")?)?;
        let pods = summary["pods"].as_array().context("no pods")?;
        let mut volumes = pods.iter().filter_map(|pod| pod["volume"].as_array()).flatten();
        let volume = volumes.find(|volume| volume["pvcRef"]["name"] == DATABASE).context("no such volume")?;
        let mib = |field: &str| volume[field].as_u64().unwrap_or_default() >> 20;
        ensure!(
            (500..600).contains(&mib("capacityBytes")) && (300..450).contains(&mib("usedBytes")),
            "{volume}"
        );
        let metrics = of_node("metrics")?;
        ensure!(
            metrics
                .lines()
                .any(|it| it.starts_with("kubelet_volume_stats_used_bytes") && it.contains(DATABASE))
        );
        Ok(())
    })
}

/// The class of the generic one allows only the topology of the second node.
fn ephemeral_volumes(csi: &CsiCluster) -> Result<()> {
    csi.await_value(&["pod/ephemeral"], "{.spec.nodeName} {.status.phase}", "node-2 Running")?;
    let script = "touch /generic/file && ! touch /inline/file && cat /generic/.marker /inline/content";
    csi.cluster.pod("ephemeral").await_output(script, "hello")?;
    let inline =
        csi.driver.records()?.into_iter().find(|it| it.subject.starts_with("csi-")).context("no call")?;
    ensure!(inline.request["secrets"]["for"] == "inline" && inline.request["readonly"] == true, "{inline:?}");

    csi.create(&[pod("elsewhere", &NODE_1, &["ephemeral-generic"])])?;
    csi.await_event("elsewhere", "FailedScheduling", "PersistentVolume's node affinity")?;
    csi.delete(&["elsewhere", "ephemeral"])?;
    csi.driver.await_call(&inline.subject, UNPUBLISH, "ok")?;
    csi.driver.await_call("ephemeral-generic", "DeleteVolume", "ok").map(drop)
}

fn block_device(csi: &CsiCluster) -> Result<()> {
    csi.create(&block("block", &NODE_1))?;
    csi.await_running(&["block"])?;
    csi.cluster.pod("block").shell("test -b /dev/data && echo raw | dd of=/dev/data conv=fsync")?;
    csi.delete(&["block"])?;
    csi.await_deleted(&["block"])?;
    // Without a pod, the expansion ends at the next mount.
    csi.expand(&["block"], "16Mi")?;
    csi.await_value(&["pvc/block"], "{.status.conditions[*].type}", "FileSystemResizePending")?;
    csi.create(&block("block", &NODE_2)[1..])?;
    csi.await_block_size(&["block"], 16)?;
    csi.cluster.pod("block").await_output("head -c 4 /dev/data", "raw\n")
}

fn read_write_many(csi: &CsiCluster) -> Result<()> {
    let mut reader = pod("many-reader", &NODE_2, &["many"]);
    reader["spec"]["volumes"][0]["persistentVolumeClaim"]["readOnly"] = json!(true);
    let many = claim("many", "directory", "ReadWriteMany");
    csi.create(&[many, writer("many-1", &NODE_1, "many"), writer("many-2", &NODE_2, "many"), reader])?;
    csi.await_running(&["many-1", "many-2", "many-reader"])?;
    csi.delete(&["many-1", "many-2"])?;
    csi.await_deleted(&["many-1", "many-2"])?;
    csi.cluster.pod("many-reader").await_output("! touch /many/file && cat /many/pods/*", "many-1\nmany-2\n")
}

/// Pods of one node share the volume, and one of another node waits for the last of them.
fn read_write_once(csi: &CsiCluster) -> Result<()> {
    let once = claim("once", "ext4", "ReadWriteOnce");
    csi.create(&[once, writer("once-1", &NODE_1, "once"), writer("once-2", &NODE_1, "once")])?;
    csi.await_running(&["once-1", "once-2"])?;
    csi.delete(&["once-1"])?;
    csi.await_deleted(&["once-1"])?;
    csi.create(&[pod("once-3", &NODE_2, &["once"])])?;
    csi.await_event("once-3", "FailedAttachVolume", "Multi-Attach error")?;
    ensure!(csi.driver.calls("once", UNSTAGE)?.is_empty());
    // The API forgets the pod while its container still runs.
    csi.delete(&["once-2", "--force"])?;
    csi.await_running(&["once-3"])?;
    csi.cluster.pod("once-3").await_output("cat /once/pods/*", "once-1\nonce-2\n")
}

fn read_write_once_pod(csi: &CsiCluster) -> Result<()> {
    csi.create(&[claim("single", "ext4", "ReadWriteOncePod"), writer("single-1", &NODE_1, "single")])?;
    csi.await_running(&["single-1"])?;
    csi.await_event("single-1", "SuccessfulAttachVolume", "AttachVolume.Attach succeeded")?;
    let mut unscheduled = pod("single-3", &NODE_1, &["single"]);
    unscheduled["spec"]["nodeName"] = json!("node-1");
    csi.create(&[pod("single-2", &NODE_1, &["single"]), unscheduled])?;
    csi.await_event("single-2", "FailedScheduling", "ReadWriteOncePod")?;
    csi.await_event("single-3", "FailedMount", "ReadWriteOncePod")?;
    csi.delete(&["single-3", "single-1"])?;
    csi.await_running(&["single-2"])?;
    csi.cluster.pod("single-2").await_output("cat /single/pods/*", "single-1\n")
}

/// Breaks two rules by hand, to show that the record on which all tests rely does not stay empty.
fn driver_notices_violations(csi: &CsiCluster) -> Result<()> {
    csi.cluster.pod("third").shell("rm /third/.marker")?;
    csi.delete(&["third"])?;
    let volume = csi.get(&["pvc/first"], "{.spec.volumeName}")?;
    let attachment = csi.get(
        &["volumeattachments"],
        &format!(r#"{{.items[?(@.spec.source.persistentVolumeName=="{volume}")].metadata.name}}"#),
    )?;
    csi.kubectl(&["delete", "volumeattachment", &attachment, "--wait=false"])?;
    within(TIMEOUT, "both violations", || {
        let found = csi.driver.check().err().context("there is none")?.to_string();
        ensure!(
            found.contains("files of third were deleted") && found.contains("first is detached"),
            "{found}"
        );
        Ok(())
    })
}

/// Leaves a file system and a block device in use.
fn limit(csi: &CsiCluster) -> Result<()> {
    csi.upgrade_driver(2)?;
    csi.create(&[block("first", &NODE_1), writers(&["second"], &NODE_1)].concat())?;
    csi.await_running(&["first", "second"])?;
    csi.create(&writers(&["third"], &NODE_1))?;
    csi.await_event("third", "FailedScheduling", "exceed max volume count")?;
    csi.delete(&["second"])?;
    csi.driver.await_call("second", DETACH, "ok")?;
    csi.await_running(&["third"])
}
