//! A driver that fails, hangs, crashes, answers nonsense, is absent or is upgraded. Each fault has a volume of its own,
//! and those of a scenario are in force together.

use anyhow::{Context, Result, ensure};

use super::NODE_2;
use super::cluster::CsiCluster;
use super::driver::{ATTACH, DETACH, EXPAND, Fault, NAME, PUBLISH, STAGE, UNPUBLISH, UNSTAGE, subjects};
use super::objects::{block, claim, pod, writers};

const KINDS: [&str; 5] = ["error", "uncertain", "nonsense", "hang", "crash"];

#[tokio::test]
async fn every_failed_call_is_reported_and_retried_and_harms_no_other_pod() -> Result<()> {
    let csi = CsiCluster::start("csifaults", &[]).await?;
    csi.finish(scenarios(&csi))
}

fn scenarios(csi: &CsiCluster) -> Result<()> {
    csi.create(&writers(&["bystander"], &NODE_2))?;
    csi.await_running(&["bystander"])?;
    detached_while_mounted(csi).context("detached while mounted")?;
    let mounted = mounts(csi).context("mounts")?;
    expansions(csi).context("expansions")?;
    statistics(csi).context("statistics")?;
    absent(csi).context("absent driver")?;
    csi.upgrade_driver(100)?;
    unmounts(csi, &subjects(&mounted)).context("unmounts")?;

    csi.cluster
        .pod("bystander")
        .await_output("touch /bystander/file && cat /bystander/pods/*", "bystander\n")?;
    ensure!(csi.get(&["pod/bystander"], "{.status.containerStatuses[0].restartCount}")? == "0");
    ensure!(csi.driver.calls("bystander", UNPUBLISH)?.is_empty());
    csi.remove_all()
}

/// A volume without a fault is mounted and unmounted meanwhile.
fn healthy_pod_comes_and_goes(csi: &CsiCluster, name: &str) -> Result<()> {
    csi.create(&writers(&[name], &NODE_2))?;
    csi.await_running(&[name])?;
    csi.delete(&[name])?;
    csi.driver.await_call(name, DETACH, "ok").map(drop)
}

/// A mount that the driver fails to unstage serves the next pod, unless the volume has left the node meanwhile.
fn detached_while_mounted(csi: &CsiCluster) -> Result<()> {
    let (user, faults) = (|name| pod(name, &NODE_2, &["stale"]), [Fault::new("stale", UNSTAGE, "error")]);
    csi.driver.inject(&faults)?;
    csi.create(&[claim("stale", "directory", "ReadWriteOnce"), user("first")])?;
    csi.await_running(&["first"])?;
    csi.delete(&["first"])?;
    csi.driver.await_faults(&faults)?;
    csi.create(&[user("second")])?;
    csi.await_running(&["second"])?;

    let volume = csi.get(&["pvc/stale"], "{.spec.volumeName}")?;
    let path = format!(r#"{{.items[?(@.spec.source.persistentVolumeName=="{volume}")].metadata.name}}"#);
    csi.driver.expect_forced_detach("stale")?;
    csi.kubectl(&["delete", "volumeattachment", "--wait=false", &csi.get(&["volumeattachments"], &path)?])?;
    csi.driver.await_call("stale", DETACH, "ok")?;
    csi.create(&[user("third")])?;
    csi.await_event("third", "FailedMount", "delete the earlier pods")?;
    csi.delete(&["second"])?;
    csi.await_event("third", "FailedMount", "mounted again: UnmountDevice failed")?;
    csi.driver.end_faults()?;
    csi.await_running(&["third"])?;
    let mut records = csi.driver.records()?;
    records.retain(|it| it.subject == "stale" && [UNSTAGE, STAGE, PUBLISH].contains(&it.call.as_str()));
    let calls = Vec::from_iter(records.iter().map(|it| (it.call.as_str(), it.outcome.as_str())));
    ensure!(calls.ends_with(&[(UNSTAGE, "ok"), (STAGE, "ok"), (PUBLISH, "ok")]), "{calls:?}");
    csi.delete(&["third"])?;
    csi.await_deleted(&["third"])
}

/// Returns the faults, whose pods run.
fn mounts(csi: &CsiCluster) -> Result<Vec<Fault>> {
    let retried = Fault::matrix("retry", &[ATTACH, STAGE, PUBLISH], &KINDS);
    // These pods are deleted before any call has succeeded. What the calls have done must be undone all the same.
    let abandoned = Fault::matrix("abandon", &[ATTACH, STAGE, PUBLISH], &["uncertain", "nonsense"]);
    let all = [retried.as_slice(), abandoned.as_slice()].concat();
    csi.driver.inject(&all)?;
    csi.create(&writers(&subjects(&all), &NODE_2))?;
    csi.driver.await_faults(&all)?;
    csi.delete(&subjects(&abandoned))?;
    healthy_pod_comes_and_goes(csi, "during-mounts")?;
    for fault in &retried {
        let (reason, text) = match (fault.call, fault.kind) {
            // A hang is reported at its timeout, and a crash of the attacher is not seen.
            (_, "hang") | (ATTACH, "crash") => continue,
            (ATTACH, _) => ("FailedAttachVolume", "AttachVolume.Attach failed"),
            (_, "error") => ("FailedMount", "injected error"),
            (STAGE, _) => ("FailedMount", "MountVolume.MountDevice failed"),
            _ => ("FailedMount", "MountVolume.SetUp failed"),
        };
        csi.await_event(&fault.subject, reason, text)?;
    }
    for fault in &abandoned {
        csi.driver.await_call(&fault.subject, DETACH, "ok")?;
    }
    let running = csi.get(&["pods", "--field-selector=status.phase=Running"], "{.items[*].metadata.name}")?;
    ensure!(retried.iter().all(|it| it.kind == "crash" || !running.contains(&it.subject)), "{running}");
    csi.driver.end_faults()?;
    csi.await_running(&subjects(&retried))?;
    Ok(retried)
}

fn unmounts(csi: &CsiCluster, pods: &[&str]) -> Result<()> {
    let mut faults = [
        Fault::matrix("", &[UNPUBLISH, UNSTAGE], &KINDS),
        Fault::matrix("", &[UNPUBLISH, UNSTAGE], &["false-success"]),
        Fault::matrix("", &[DETACH], &["error", "uncertain", "crash"]),
    ]
    .concat();
    ensure!(faults.len() == pods.len());
    for (fault, &pod) in faults.iter_mut().zip(pods) {
        pod.clone_into(&mut fault.subject);
    }
    csi.driver.inject(&faults)?;
    csi.delete(pods)?;
    csi.driver.await_faults(&faults)?;
    healthy_pod_comes_and_goes(csi, "during-unmounts")?;
    let left = csi.get(&["pods"], "{.items[*].metadata.name}")?;
    for fault in faults.iter().filter(|it| it.call == UNPUBLISH && it.kind != "crash") {
        ensure!(left.contains(&fault.subject), "the pod is gone, and its volume may be mounted: {fault:?}");
    }
    csi.driver.end_faults()?;
    csi.check_data(pods)
}

fn expansions(csi: &CsiCluster) -> Result<()> {
    let faults = Fault::matrix("grow", &[EXPAND], &KINDS);
    let claims = subjects(&faults);
    csi.create(&claims.iter().flat_map(|name| block(name, &NODE_2)).collect::<Vec<_>>())?;
    csi.await_running(&claims)?;
    csi.driver.inject(&faults)?;
    csi.expand(&claims, "16Mi")?;
    csi.driver.await_faults(&faults)?;
    for fault in faults.iter().filter(|it| !matches!(it.kind, "hang" | "crash")) {
        csi.await_event(&fault.subject, "VolumeResizeFailed", "NodeExpandVolume")?;
        ensure!(csi.get(&["pvc", &fault.subject], "{.status.capacity.storage}")? == "8Mi");
    }
    csi.driver.end_faults()?;
    csi.await_block_size(&claims, 16)
}

fn statistics(csi: &CsiCluster) -> Result<()> {
    let faults = Fault::matrix("usage", &["NodeGetVolumeStats"], &["hang", "nonsense"]);
    csi.driver.inject(&faults)?;
    csi.create(&writers(&subjects(&faults), &NODE_2))?;
    csi.await_running(&subjects(&faults))?;
    csi.driver.wait("the usage of other volumes", || {
        let metrics = csi.kubectl(&["get", "--raw", "/api/v1/nodes/node-2/proxy/metrics"])?;
        ensure!(metrics.contains(r#"persistentvolumeclaim="bystander""#));
        ensure!(!metrics.contains(r#"persistentvolumeclaim="usage-"#));
        Ok(())
    })?;
    csi.driver.await_faults(&faults)?;
    csi.delete(&subjects(&faults))?;
    csi.await_deleted(&subjects(&faults))?;
    csi.driver.end_faults()
}

/// It comes back with nonsense at each step of its registration.
fn absent(csi: &CsiCluster) -> Result<()> {
    csi.create(&writers(&["leaving"], &NODE_2))?;
    csi.await_running(&["leaving"])?;
    csi.kubectl(&["label", "node/node-2", "without-driver=true"])?;
    csi.await_value(&["csinodes"], "{..nodeID}", "id-of-node-1")?;
    csi.delete(&["leaving"])?;
    csi.create(&[pod("arriving", &NODE_2, &["bystander"]), pod("plain", &NODE_2, &[])])?;
    csi.await_event(
        "arriving",
        "FailedMount",
        &format!("{NAME} not found in the list of registered CSI drivers"),
    )?;
    csi.await_running(&["plain"])?;
    csi.get(&["pod/leaving"], "{.metadata.name}").context("its volume is still mounted")?;

    let faults = ["GetInfo", "NodeGetInfo"].map(|call| Fault::new("node-2", call, "nonsense"));
    csi.driver.inject(&faults)?;
    csi.kubectl(&["label", "node/node-2", "without-driver-"])?;
    for fault in &faults {
        csi.driver.await_call(&fault.subject, fault.call, fault.kind)?;
        ensure!(csi.get(&["csinodes"], "{..nodeID}")? == "id-of-node-1");
        csi.driver.end_fault(fault)?;
    }
    csi.await_running(&["arriving"])?;
    csi.await_deleted(&["leaving"])
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_call_that_hangs_times_out_and_is_retried() -> Result<()> {
        let csi = CsiCluster::start("csihangs", &[]).await?;
        csi.finish(hangs(&csi))
    }

    fn hangs(csi: &CsiCluster) -> Result<()> {
        let faults = Fault::matrix("wait", &[ATTACH, STAGE, PUBLISH], &["hang", "hang-after"]);
        csi.driver.inject(&faults)?;
        csi.create(&writers(&subjects(&faults), &NODE_2))?;
        csi.driver.await_faults(&faults)?;
        for fault in &faults {
            if fault.call == ATTACH {
                csi.await_event(&fault.subject, "FailedAttachVolume", "timed out")?;
            } else {
                csi.await_event(&fault.subject, "FailedMount", "DeadlineExceeded")?;
            }
        }
        csi.driver.end_faults()?;
        csi.await_running(&subjects(&faults))?;
        csi.remove_all()
    }
}
