//! A slow link between two sites, partitions, and failures that are none.

use std::time::Duration;

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, within};
use litek8s_lab::{Direction, Layout, Member, Role, Shape};
use tokio::time::sleep;

use super::super::application::{Application, Kind, TIMEOUT};
use super::super::{NODE_1, NODE_2, cluster, fail_over_as_advised, fail_over_by, sent_bytes};
use super::with_standby;
use crate::containers::newest_copy::{advice, follow};

/// Longer than a lease.
const OBSERVATION: Duration = Duration::from_secs(25);

#[tokio::test]
async fn between_sites_text_is_compressed_and_a_fast_writer_only_falls_behind() -> Result<()> {
    const TEXT_BYTES: u64 = 16_000_000;
    // Two homes need a relay to find each other, and the server's node is one.
    let cluster = cluster("standbyfar", Layout::homes()).await?;
    let app = with_standby(&cluster)?;
    let before = sent_bytes(&cluster, &NODE_1)?;
    app.shell(&format!(
        "seq 999999 | sed 's/.*/this is the line & of a log/' | head -c {TEXT_BYTES} >/first/log"
    ))?;
    app.await_standby()?;
    let sent = sent_bytes(&cluster, &NODE_1)? - before;
    ensure!(sent < TEXT_BYTES / 4, "{sent} bytes were sent");
    app.move_to(&NODE_2)?;
    app.annotate("litek8s.dev/standby=true")?;
    app.await_standby()?;
    app.move_to(&NODE_1)?;
    app.await_standby()?;

    // Each round has 8 MB, which take a minute.
    cluster.lab.shape(&Member::Home(1), Direction::Up, Shape::default().rate_kbit(1000)).await?;
    app.shell("while sleep 1; do dd if=/dev/urandom of=/first/busy bs=1M count=8 conv=notrunc; done >/dev/null 2>&1 &")?;
    let behind = app.await_status("a standby that is behind", |status| status.state == "Behind")?;
    advice(&cluster, "StandbyBehind")?;
    app.await_writes()?;
    app.await_status("a round to end all the same", |status| status.moment > behind.moment)?;

    // A node that is alone in its site is never declared dead, so the command is among the fixes for its site.
    cluster.lab.power_off(&NODE_1).await?;
    fail_over_by(&cluster, &advice(&cluster, "SiteCutOff")?)?;
    ensure!(app.await_failover(&NODE_1)? == NODE_2);
    cluster.passed()
}

/// Nothing stops an unfenced pod on a node that is cut off. It ends when its node hears of the failover.
#[tokio::test]
async fn a_node_that_was_only_cut_off_stops_writing_and_starts_no_writer_after_a_boot() -> Result<()> {
    let cluster = cluster("standbycut", Layout::lan(2)).await?;
    let (lab, app) = (&cluster.lab, with_standby(&cluster)?);
    isolate(&cluster, &NODE_1)?;
    fail_over_as_advised(&cluster)?;
    within(TIMEOUT, "a row on the standby's node", || {
        ensure!(app.writer()? == NODE_2);
        Ok(())
    })?;
    let moment = app.forget_lost_rows(&NODE_1)?;

    // The standby's node is the only one to tell it.
    lab.pass(&NODE_1, &NODE_2)?;
    within(TIMEOUT, "the old writer to end", || {
        let sockets = cluster.run(&NODE_1, &["ss", "-Hlt", "sport", ":7000"])?;
        ensure!(sockets.is_empty(), "{sockets}");
        Ok(())
    })?;
    app.await_writes()?;
    app.forget_rows_since(&NODE_1, moment);

    isolate(&cluster, &NODE_1)?;
    lab.reboot(&NODE_1).await?;
    sleep(OBSERVATION).await;
    reconnect(&cluster, &NODE_1)?;
    app.annotate("litek8s.dev/standby=true")?;
    ensure!(app.await_standby()? == NODE_1);
    app.await_all_rows_on(&NODE_2)?;
    ensure!(app.diverged()?.len() == 2);
    cluster.passed()
}

#[tokio::test]
async fn after_a_boot_without_a_server_only_the_node_with_the_volume_writes() -> Result<()> {
    let cluster = cluster("standbyboot", Layout::lan(2)).await?;
    let (lab, app) = (&cluster.lab, with_standby(&cluster)?);
    lab.power_off(&Member::Server).await?;
    lab.reboot(&NODE_1).await?;
    app.await_writes()?;
    lab.revive().await?;
    app.await_standby()?;

    // This time, the first node misses a failover.
    lab.power_off(&NODE_1).await?;
    fail_over_as_advised(&cluster)?;
    app.await_failover(&NODE_1)?;
    lab.power_off(&Member::Server).await?;
    isolate(&cluster, &NODE_1)?;
    lab.start(&NODE_1).await?;
    sleep(OBSERVATION).await;
    reconnect(&cluster, &NODE_1)?;
    sleep(OBSERVATION).await;
    lab.revive().await?;
    app.await_all_rows_on(&NODE_2)?;
    cluster.passed()
}

#[tokio::test]
async fn false_alarms_cause_no_failover() -> Result<()> {
    let cluster = cluster("standbycalm", Layout::lan(2)).await?;
    let (lab, app) = (&cluster.lab, Application::start(&cluster, Kind::Files)?);
    app.protect("5m")?;

    lab.kill(Role::Agent, &NODE_1)?;
    lab.start(&NODE_1).await?;
    app.await_standby()?;
    isolate(&cluster, &NODE_1)?;
    sleep(Duration::from_secs(8)).await;
    reconnect(&cluster, &NODE_1)?;
    app.await_standby()?;
    lab.power_off(&NODE_2).await?;
    sleep(2 * OBSERVATION).await;
    app.await_writes()?;
    lab.start(&NODE_2).await?;
    app.await_standby()?;
    // The fence stops the pod, but the server must not count its own silence against the node.
    lab.pause(&Member::Server).await?;
    sleep(2 * OBSERVATION).await;
    lab.resume(&Member::Server).await?;
    app.await_writes()?;

    ensure!(app.await_standby()? == NODE_2);
    app.await_all_rows_on(&NODE_1)?;
    ensure!(app.diverged()?.is_empty());
    cluster.passed()
}

#[tokio::test]
async fn a_standby_that_would_lose_too_much_is_used_only_on_request() -> Result<()> {
    let cluster = cluster("standbyloss", Layout::lan(2)).await?;
    let (lab, app) = (&cluster.lab, Application::start(&cluster, Kind::Files)?);
    app.protect("45s")?;
    lab.kill(Role::Agent, &NODE_2)?;
    sleep(2 * OBSERVATION).await;
    lab.power_off(&NODE_1).await?;
    lab.start(&NODE_2).await?;
    app.await_status("the reason", |status| status.obstacle.contains("max-loss"))?;
    let fix = advice(&cluster, "NoAutomaticFailover")?;
    ensure!(app.diverged()?.is_empty() && app.writer()? == NODE_1);
    follow(&cluster, &fix)?;
    ensure!(app.await_failover(&NODE_1)? == NODE_2);
    cluster.passed()
}

pub(super) fn isolate(cluster: &Cluster, node: &Member) -> Result<()> {
    others(cluster, node).try_for_each(|other| cluster.lab.lose(node, &other, None))
}

pub(super) fn reconnect(cluster: &Cluster, node: &Member) -> Result<()> {
    others(cluster, node).try_for_each(|other| cluster.lab.pass(node, &other))
}

fn others(cluster: &Cluster, node: &Member) -> impl Iterator<Item = Member> {
    cluster.lab.topology().nodes().chain([Member::Server]).filter(move |other| other != node)
}
