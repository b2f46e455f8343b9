//! Volumes on Btrfs. A subvolume has a device number of its own, but shares its space with the node's files.

use anyhow::{Result, ensure};
use litek8s_compat::eventually;
use litek8s_lab::Role;

use crate::containers::eviction::{
    DISK_PRESSURE, available, await_eviction, await_pressure, evicted, mount_disk_with, start,
};
use crate::containers::fast_writers::{check_database, start_database, with_claim};
use crate::containers::{NODE, on_node, standbys};

const DISK_BYTES: u64 = 3 << 30;

#[tokio::test]
async fn a_claim_that_fills_a_subvolume_stops_only_its_own_pod() -> Result<()> {
    let cluster = super::cluster("btrfs").await?;
    let mount = format!(
        "modprobe btrfs && busybox truncate -s {DISK_BYTES} /run/image && mkfs.btrfs -q /run/image \
         && mount -o loop /run/image /run/disk && btrfs subvolume create /run/disk/storage"
    );
    let state = mount_disk_with(&cluster, &mount).await?;
    let devices = on_node(&cluster, &format!("stat -c %d {state} {state}/storage | sort -u"))?;
    ensure!(devices.lines().count() == 2, "{devices}");
    start_database(&cluster)?;
    start(&cluster, &[with_claim(&cluster, "download", "films", "true")?])?;

    // The threshold is 5 %.
    let size = available(&cluster, &state)? - DISK_BYTES * 4 / 100;
    on_node(&cluster, &format!("cd {state}/storage/*_films && busybox fallocate -l {size} 1.film"))?;
    eventually("the claim to be named", || {
        let message = r#"jsonpath={.status.conditions[?(@.reason=="ClaimsFillDisk")].message}"#;
        let message = cluster.kubectl.ok(&["get", "node/node-1", "-o", message])?;
        ensure!(message.contains("the PVC default/films uses"), "{message}");
        Ok(())
    })?;
    on_node(&cluster, &format!("cd {state}/storage/*_films && busybox fallocate -l 20M 2.film"))?;
    await_eviction(&cluster, "download", "ephemeral-storage")?;
    check_database(&cluster)?;
    await_pressure(&cluster, DISK_PRESSURE, "False ")?;
    let evicted = evicted(&cluster.lab.log(Role::Agent, &NODE))?;
    ensure!(evicted == ["download"], "{evicted:?}");
    cluster.passed()
}

#[tokio::test]
async fn standbys_work_on_btrfs() -> Result<()> {
    let cluster = super::cluster_of("btrfsstandby", 2).await?;
    let mount = format!(
        "modprobe btrfs; busybox truncate -s {DISK_BYTES} /run/image; mkfs.btrfs -q /run/image; mount -o loop /run/image $F"
    );
    standbys::survives_on(&cluster, &mount).await?;
    cluster.passed()
}
