//! PostgreSQL and SQLite in one fenced pod, through every fault below, in a random order and at random times.
//!
//! After each fault, both databases pass their own checks. They have every acknowledged row, except for those after the
//! stated moment of a failover. `SEED` chooses the run, and `SEED=random` a new one.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, seed, within};
use litek8s_lab::{Layout, Member, Role, Runtime};
use tokio::time::sleep;

use super::super::application::{Application, Kind, TIMEOUT};
use super::network::{isolate, reconnect};
use crate::soak::Random;

/// From one round to the next, in milliseconds.
const ROUND_MS: u64 = 10_000;

#[derive(Debug, Clone, Copy)]
enum Fault {
    Death,
    Partition,
    /// A second machine loses its power about when the standby takes over.
    DeathAndReboot(Side),
    Reboot(Side),
    KilledAgent(Side),
    CutBetweenNodes,
    Drain,
    DrainAndReboot,
    /// A power cut in the middle of a drain.
    InterruptedDrain(Side),
}

#[derive(Debug, Clone, Copy)]
enum Side {
    Volume,
    Standby,
    Server,
}

const FAULTS: [Fault; 14] = [
    Fault::Death,
    Fault::Partition,
    Fault::DeathAndReboot(Side::Standby),
    Fault::DeathAndReboot(Side::Server),
    Fault::Reboot(Side::Volume),
    Fault::Reboot(Side::Standby),
    Fault::KilledAgent(Side::Volume),
    Fault::KilledAgent(Side::Standby),
    Fault::CutBetweenNodes,
    Fault::Drain,
    Fault::DrainAndReboot,
    Fault::InterruptedDrain(Side::Volume),
    Fault::InterruptedDrain(Side::Standby),
    Fault::InterruptedDrain(Side::Server),
];

#[tokio::test]
async fn databases_keep_every_promised_row_through_random_faults() -> Result<()> {
    let seed = seed("SEED", 1)?;
    let cluster =
        Cluster::with_lossy_disks("standbyseed", Layout::lan(3), Runtime::Auto, &["postgres"]).await?;
    let app = Application::start(&cluster, Kind::Databases)?;
    app.protect("10m")?;
    let (mut random, mut faults) = (Random(seed), FAULTS.to_vec());
    while !faults.is_empty() {
        let fault = faults.swap_remove(usize::try_from(random.below(faults.len() as u64))?);
        episode(&app, fault, &mut random).await.with_context(|| format!("SEED={seed}: {fault:?}"))?;
    }
    cluster.passed()
}

async fn episode(app: &Application<'_>, fault: Fault, random: &mut Random) -> Result<()> {
    app.await_fence()?;
    let (standby, source, failovers) = (app.await_standby()?, app.writer()?, app.diverged()?.len());
    println!(
        "{fault:?} after {} rows, with the volumes on {source} and the standby on {standby}",
        app.row_count()
    );
    // Half of the faults come about when the next round does.
    let delay = if random.below(2) == 0 { random.below(ROUND_MS) } else { ROUND_MS - random.below(1500) };
    sleep(Duration::from_millis(delay)).await;
    let claimed = app.await_status("a moment", |status| status.moment.is_some())?.moment;
    inject(app, fault, [&source, &standby], random).await?;

    app.await_writes()?;
    app.await_standby()?;
    if app.diverged()?.len() > failovers {
        let is_planned = matches!(fault, Fault::Drain | Fault::DrainAndReboot);
        ensure!(!is_planned, "a drain has ended in a failover");
        app.await_failover(&source)?;
        let moment = app.diverged()?.iter().map(|copy| copy.moment).max();
        ensure!(moment >= claimed, "the status has claimed {claimed:?}, and the standby had {moment:?}");
    }
    app.await_all_rows_on(&app.writer()?)
}

/// Returns when all machines are on and connected again.
async fn inject(app: &Application<'_>, fault: Fault, nodes: [&Member; 2], random: &mut Random) -> Result<()> {
    let (cluster, lab, [source, standby]) = (app.cluster, &app.cluster.lab, nodes);
    let machine = |side| match side {
        Side::Volume => source,
        Side::Standby => standby,
        Side::Server => &Member::Server,
    };
    let mut pause = |least: u64, most: u64| sleep(Duration::from_millis(least + random.below(most - least)));
    let uncordon =
        || within(TIMEOUT, "the server", || cluster.kubectl.ok(&["uncordon", &source.to_string()]));
    let await_takeover = || {
        within(TIMEOUT, "the takeover", || {
            ensure!(app.writer()? == *standby);
            Ok(())
        })
    };
    match fault {
        Fault::Death | Fault::DeathAndReboot(_) => {
            lab.power_off(source).await?;
            if let Fault::DeathAndReboot(side) = fault {
                cluster.api().within(TIMEOUT).await_that(&["pods"], "the release of the pod", |pods| {
                    let mut pods = pods["items"].as_array().into_iter().flatten();
                    pods.find(|pod| pod["spec"]["nodeName"] != source.to_string())
                        .map(drop)
                        .context("it is there")
                })?;
                pause(0, 1000).await;
                lab.reboot(machine(side)).await?;
            }
            await_takeover()?;
            lab.start(source).await?;
        }
        Fault::Partition => {
            isolate(cluster, source)?;
            await_takeover()?;
            reconnect(cluster, source)?;
        }
        Fault::Reboot(side) => lab.reboot(machine(side)).await?,
        Fault::KilledAgent(side) => {
            lab.kill(Role::Agent, machine(side))?;
            pause(0, 5000).await;
            lab.start(machine(side)).await?;
        }
        Fault::CutBetweenNodes => {
            lab.lose(source, standby, None)?;
            pause(5000, 40_000).await;
            lab.pass(source, standby)?;
        }
        Fault::Drain => app.move_to(standby)?,
        Fault::DrainAndReboot => {
            app.drain(source)?;
            lab.reboot(source).await?;
            await_takeover()?;
            uncordon()?;
        }
        Fault::InterruptedDrain(side) => {
            cluster.kubectl.ok(&["cordon", &source.to_string()])?;
            cluster.kubectl.ok(&["delete", "pods", "-lapp=app", "--wait=false"])?;
            pause(0, 1500).await;
            lab.reboot(machine(side)).await?;
            app.await_writes()?;
            uncordon()?;
        }
    }
    nodes.into_iter().try_for_each(|node| within(TIMEOUT, "the agent", || cluster.await_agent(node)))
}
