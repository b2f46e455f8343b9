//! What happens to the databases besides the faults: moves, a failover, and a restore of the server that forgets both.

use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Background, within};
use litek8s_lab::Member;

use super::SETTLE_TIMEOUT;
use super::databases::{FENCED, LOCAL};
use super::episode::Episodes;
use super::model::{Fault, NODE_3, app_of};
use super::schedule::{Schedule, Step};
use crate::containers::local_path::volume;
use crate::containers::newest_copy::{advice, follow, restore_snapshot, save_snapshot};
use crate::failures::{CLOUD, NODE_1, NODE_2};

/// The faults begin during the move. Wherever they leave it, its command is killed, and run again.
pub(super) async fn move_under_faults(
    episodes: &mut Episodes<'_, '_>,
    schedule: &mut Schedule,
) -> Result<()> {
    let (cluster, arguments) = (episodes.cluster, any_move(episodes, schedule)?);
    let mut command = Command::new(cluster.program());
    command
        .arg("volume")
        .args(arguments.split(' '))
        .env("KUBECONFIG", cluster.lab.kubeconfig())
        .stdin(Stdio::null());
    let mut steps = schedule.episode();
    let settle = steps.pop().context("an episode without steps")?;
    let annotations = || cluster.api().value(&["pv"], "{..annotations}");
    let before = annotations()?;
    let first_attempt = Background::start(command)?;
    within(SETTLE_TIMEOUT, "the start of the move", || {
        ensure!(annotations()? != before, "no volume has changed");
        Ok(())
    })?;
    for step in &steps {
        // Between two faults the database may still wait for the move.
        if *step != Step::Settle || !episodes.monitor.checker().model.faults.is_empty() {
            episodes.take(step).await?;
        }
    }
    drop(first_attempt);
    within(SETTLE_TIMEOUT, "the move", || volume(cluster, &arguments))?;
    episodes.take(&settle).await
}

/// The server returns to a snapshot in which both databases were on other nodes.
pub(super) async fn restore_server(episodes: &mut Episodes<'_, '_>, schedule: &mut Schedule) -> Result<()> {
    let cluster = episodes.cluster;
    let data = cluster.lab.data_dir(&CLOUD).display().to_string();
    let server = cluster.kubectl.ok(&["config", "view", "-o", "jsonpath={.clusters[0].cluster.server}"])?;
    save_snapshot(cluster, &server, &data)?;

    let arguments = any_move(episodes, schedule)?;
    within(SETTLE_TIMEOUT, "the move", || volume(cluster, &arguments))?;
    let death = Fault::PowerOff(node_of(episodes, FENCED)?);
    for step in [Step::Begin(death.clone()), Step::Settle, Step::End(death), Step::Settle] {
        episodes.take(&step).await?;
    }

    episodes.take(&Step::Begin(Fault::ServerDown(CLOUD))).await?;
    restore_snapshot(cluster, &data)?;
    std::fs::remove_file(cluster.lab.data_dir(&CLOUD).with_extension("snapshot"))?;
    episodes.take(&Step::End(Fault::ServerDown(CLOUD))).await?;
    follow(cluster, &advice(cluster, "NewerCopy")?)?;
    episodes.take(&Step::Settle).await
}

/// The arguments of `litek8s volume` for a move to another node at home.
fn any_move(episodes: &Episodes<'_, '_>, schedule: &mut Schedule) -> Result<String> {
    let source = node_of(episodes, LOCAL)?;
    let target =
        schedule.pick(&Vec::from_iter([NODE_1, NODE_2, NODE_3].into_iter().filter(|it| *it != source)));
    println!("{LOCAL} moves from {source} to {target}");
    Ok(format!("move default/{LOCAL} --to {target} --evict"))
}

fn node_of(episodes: &Episodes<'_, '_>, app: &str) -> Result<Member> {
    let checker = episodes.monitor.checker();
    let pod = checker.pods.keys().find(|pod| app_of(&pod.name) == app);
    Ok(pod.with_context(|| format!("{app} does not run"))?.node.clone())
}
