//! A disk that is full, hangs or is missing, and XFS. The application keeps writing, and the status stays true.

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use litek8s_compat::{Cluster, within};
use litek8s_lab::{Layout, Member, Role, Runtime};

use super::super::application::TIMEOUT;
use super::super::{NODE_1, NODE_2, cluster, on, survives_on};
use super::with_standby;
use crate::containers::newest_copy::{advice, restore};

#[tokio::test]
async fn standbys_work_on_xfs() -> Result<()> {
    let cluster = Cluster::with_pods("standbyxfs", 2, Runtime::Auto, &["busybox"]).await?;
    survives_on(&cluster, "truncate -s 4G $F.image; mkfs.xfs -q $F.image; mount -o loop $F.image $F").await?;
    cluster.passed()
}

#[tokio::test]
async fn a_full_standby_disk_blocks_nothing_and_is_reported() -> Result<()> {
    let cluster = cluster("standbyfull", Layout::lan(2)).await?;
    mount_disk(&cluster, &NODE_2)?;
    let app = with_standby(&cluster)?;
    on(&cluster, &NODE_2, "! cat /dev/zero >$F/ballast")?;
    let full = Timestamp::now();
    app.shell("head -c 8000000 /dev/urandom >/first/more")?;
    let written = Timestamp::now();
    let status = app.await_status("a standby that is behind", |status| status.state == "Behind")?;
    ensure!(status.moment < Some(written), "it was full at {full}: {status:?}");
    ensure!(["space", "full", "room"].iter().any(|word| status.message.contains(word)), "{status:?}");
    advice(&cluster, "StandbyBehind")?;
    app.await_writes()?;

    // The pod cannot move, and so waits for its node.
    app.drain(&NODE_1)?;
    cluster.kubectl.ok(&["uncordon", "node-1"])?;
    app.await_all_rows_on(&NODE_1)?;

    on(&cluster, &NODE_2, "rm $F/ballast")?;
    app.await_standby()?;
    app.move_to(&NODE_2)?;
    app.shell("test $(wc -c </first/more) = 8000000")?;
    cluster.passed()
}

#[tokio::test]
async fn a_standby_disk_that_hangs_blocks_nothing() -> Result<()> {
    let cluster = cluster("standbyhung", Layout::lan(2)).await?;
    let app = with_standby(&cluster)?;
    let frozen = cluster.lab.lossy_disk(&NODE_2).freeze()?;
    let since = Timestamp::now();
    let status =
        app.await_status("a late standby", |status| ["Behind", "Unknown"].contains(&&*status.state))?;
    ensure!(status.moment < Some(since), "the disk has hung since {since}: {status:?}");
    app.await_writes()?;
    drop(frozen);
    app.await_standby()?;
    // The node takes no pods until its disk has answered for a while.
    let failure = r#"{.status.conditions[?(@.type=="litek8s.dev/DiskFailure")].status}"#;
    cluster
        .api()
        .within(TIMEOUT)
        .await_text(&["node/node-2"], failure, "to end", |status| status != "True")?;
    app.move_to(&NODE_2)?;
    cluster.passed()
}

#[tokio::test]
async fn a_standby_whose_disk_is_missing_is_not_used() -> Result<()> {
    let cluster = cluster("standbygone", Layout::lan(2)).await?;
    mount_disk(&cluster, &NODE_2)?;
    let app = with_standby(&cluster)?;
    cluster.lab.power_off(&NODE_1).await?;
    cluster.lab.reboot(&NODE_2).await?;
    app.await_status("no moment", |status| status.moment.is_none())?;
    restore(&cluster, "litek8s restore claim first second").err().context("it has used an empty standby")?;

    // The disk comes back, as after a boot with its cable plugged in again.
    cluster.lab.kill(Role::Agent, &NODE_2)?;
    on(&cluster, &NODE_2, "mkdir -p $F; mount -o loop $F.image $F")?;
    cluster.lab.start(&NODE_2).await?;
    app.await_status("a moment", |status| status.moment.is_some())?;
    within(TIMEOUT, "the failover", || restore(&cluster, "litek8s restore claim first second"))?;
    ensure!(app.await_failover(&NODE_1)? == NODE_2);
    cluster.passed()
}

#[tokio::test]
async fn a_volume_whose_disk_is_missing_does_not_empty_its_standby() -> Result<()> {
    let cluster = cluster("standbysrc", Layout::lan(2)).await?;
    mount_disk(&cluster, &NODE_1)?;
    let app = with_standby(&cluster)?;
    cluster.lab.reboot(&NODE_1).await?;
    cluster.api().within(TIMEOUT).await_event("reason=FailedMount", "is missing")?;
    app.await_status("a standby that is behind", |status| status.state == "Behind")?;
    // While the volume's node is alive, the owner has to name the standby.
    let refusal =
        restore(&cluster, "litek8s restore claim first").err().context("it has chosen")?.to_string();
    let (_, point) = refusal.trim().rsplit_once("--point ").with_context(|| refusal.clone())?;
    restore(&cluster, &format!("litek8s restore claim first --point {point}"))?;
    ensure!(app.await_failover(&NODE_1)? == NODE_2);
    cluster.passed()
}

/// A disk for the node's volumes alone, which a boot does not mount again.
fn mount_disk(cluster: &Cluster, node: &Member) -> Result<()> {
    let script = "mkdir -p $F; truncate -s 512M $F.image; mkfs.ext4 -qm0 $F.image; sync $F.image; mount -o loop $F.image $F";
    on(cluster, node, script).map(drop)
}
