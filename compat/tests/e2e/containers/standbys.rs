//! Standby copies: an application with two local volumes outlives a drain, and the death of its machine.

#[path = "standbys/application.rs"]
mod application;
#[path = "standbys/client.rs"]
mod client;
#[path = "standbys/long.rs"]
mod long;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, within};
use litek8s_lab::{Layout, Member, Runtime};

use self::application::{Application, Kind, TIMEOUT};
use super::local_path::volume;
use super::newest_copy::{advice, doctor, restore};
use crate::notifications::Phone;
use crate::ui::visits::page_shows_standby;

const NODE_1: Member = Member::Node(1);
const NODE_2: Member = Member::Node(2);
/// Random bytes that never change, and so have to cross the network only once.
const BALLAST_BYTES: u64 = 16 << 20;

#[tokio::test]
async fn a_drain_loses_no_row_and_one_command_survives_a_death() -> Result<()> {
    let cluster = cluster("standby", Layout::lan(2)).await?;
    let app = Application::start(&cluster, Kind::Files)?;
    app.shell(&format!("head -c {BALLAST_BYTES} /dev/urandom >/first/ballast; sync -f /first"))?;
    let ballast = app.shell("md5sum /first/ballast")?;
    app.annotate("litek8s.dev/standby=true")?;
    ensure!(app.await_standby()? == NODE_2);
    let table = volume(&cluster, "list")?;
    ensure!(table.lines().filter(|line| line.contains("node-2")).count() == 2, "{table}");
    page_shows_standby(&cluster, "node-2, ", "standby")?;

    // The owner reboots as soon as the drain has returned.
    let before = sent_bytes(&cluster, &NODE_2)?;
    app.drain(&NODE_1)?;
    cluster.lab.reboot(&NODE_1).await?;
    app.await_all_rows_on(&NODE_2)?;
    cluster.kubectl.ok(&["uncordon", "node-1"])?;
    ensure!(app.await_standby()? == NODE_1);
    app.move_to(&NODE_1)?;
    let sent = sent_bytes(&cluster, &NODE_2)? - before;
    ensure!(sent < BALLAST_BYTES / 2, "the way back took {sent} bytes");

    ensure!(app.await_standby()? == NODE_2);
    let phone = Phone::subscribe(&cluster)?;
    cluster.lab.power_off(&NODE_1).await?;
    let message = phone.await_message("Node node-1")?;
    ensure!(message.contains("from the standby on node-2") && message.contains(" ago)"), "{message}");
    page_shows_standby(&cluster, "behind", "standby-behind")?;
    fail_over_by(&cluster, &message)?;
    ensure!(app.await_failover(&NODE_1)? == NODE_2);
    ensure!(app.shell("md5sum /first/ballast")? == ballast);
    within(TIMEOUT, "the old copies to be an effect of the death", || {
        let report = doctor(&cluster)?;
        ensure!(
            report.contains("effect: Directory node-1:") && !report.contains("restore files"),
            "{report}"
        );
        Ok(())
    })?;
    cluster.passed()
}

#[tokio::test]
async fn a_fenced_pod_fails_over_by_itself_and_its_old_node_keeps_the_lost_rows() -> Result<()> {
    let cluster = cluster("standbyauto", Layout::lan(3)).await?;
    let app = Application::start(&cluster, Kind::Files)?;
    let standby = app.protect("5m")?;

    // These rows reach no standby.
    cluster.lab.lose(&NODE_1, &standby, None)?;
    let last = app.await_writes()?;
    cluster.lab.power_off(&NODE_1).await?;
    cluster.lab.pass(&NODE_1, &standby)?;
    ensure!(app.await_failover(&NODE_1)? == standby);
    let next = app.await_standby()?;
    ensure!(![NODE_1, standby.clone()].contains(&next), "the new standby is on {next}");

    cluster.lab.start(&NODE_1).await?;
    cluster.await_agent(&NODE_1)?;
    app.await_all_rows_on(&standby)?;
    for copy in app.diverged()? {
        ensure!(copy.node == "node-1", "{copy:?}");
        on(&cluster, &NODE_1, &format!("grep -x {last} {}/rows", copy.path))?;
    }
    within(TIMEOUT, "the old copies to be restore points", || {
        let points = litek8s(&cluster, &["restore", "list"])?;
        ensure!(points.lines().filter(|line| line.contains("node-1")).count() == 2, "{points}");
        Ok(())
    })?;
    let fix = advice(&cluster, "DivergedCopy")?;
    ensure!(fix.contains("litek8s restore files"), "{fix}");
    cluster.passed()
}

/// Its power cuts lose what was not synced.
async fn cluster(name: &str, layout: Layout) -> Result<Cluster> {
    Cluster::with_lossy_disks(name, layout, Runtime::Auto, &["busybox"]).await
}

/// Runs the command that `doctor`, and so the notification, gives for a volume whose node has died.
fn fail_over_as_advised(cluster: &Cluster) -> Result<()> {
    fail_over_by(cluster, &advice(cluster, "VolumeOnLostNode")?)
}

/// Runs the command that restores claims, of all those in a text.
fn fail_over_by(cluster: &Cluster, text: &str) -> Result<()> {
    let command = text.split('`').find(|part| part.starts_with("litek8s restore claim"));
    restore(cluster, command.with_context(|| text.to_owned())?).map(drop)
}

fn litek8s(cluster: &Cluster, arguments: &[&str]) -> Result<String> {
    let mut command = std::process::Command::new(cluster.program());
    let output = command.args(arguments).env("KUBECONFIG", cluster.lab.kubeconfig()).output()?;
    ensure!(output.status.success(), "{arguments:?}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

/// Runs a script on a node, with its folder of volumes in `$F`.
fn on(cluster: &Cluster, node: &Member, script: &str) -> Result<String> {
    let script = format!("F={}/storage; {script}", cluster.lab.state_dir(node).display());
    let output = cluster.lab.exec(node, "sh").args(["-ec", &script]).output()?;
    ensure!(output.status.success(), "{script}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

/// Since the node's boot.
fn sent_bytes(cluster: &Cluster, node: &Member) -> Result<u64> {
    Ok(on(cluster, node, "cat /sys/class/net/eth0/statistics/tx_bytes")?.trim().parse()?)
}

/// Puts the volumes of two nodes on file systems that `mount` mounts at `$F`, and moves an application there and back.
pub(super) async fn survives_on(cluster: &Cluster, mount: &str) -> Result<()> {
    for node in [NODE_1, NODE_2] {
        on(cluster, &node, &format!("mkdir -p $F; {mount}"))?;
    }
    let app = Application::start(cluster, Kind::Files)?;
    app.shell(
        "cd /first; head -c 4000000 /dev/urandom >file; ln file same; ln -s file link; truncate -s 1G holes",
    )?;
    app.annotate("litek8s.dev/standby=true")?;
    for node in [NODE_2, NODE_1] {
        ensure!(app.await_standby()? == node);
        app.shell("dd if=/dev/urandom of=/first/file bs=4k count=8 seek=100 conv=notrunc oflag=direct")?;
        let describe =
            "cd /first; md5sum same; stat -c '%N %h %s' file link holes; test $(stat -c %b holes) = 0";
        let files = app.shell(describe)?;
        app.move_to(&node)?;
        ensure!(app.shell(describe)? == files);
    }
    app.await_standby()?;
    cluster.lab.power_off(&NODE_1).await?;
    advice(cluster, "VolumeOnLostNode")?;
    restore(cluster, "litek8s restore claim --missing")?;
    app.await_failover(&NODE_1).map(drop)
}
