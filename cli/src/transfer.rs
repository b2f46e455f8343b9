//! `litek8s volume move`. All of its state is on the PersistentVolume ([`litek8s_protocol::local_path::transfer`]), so it can
//! end at any point, and be run again or cancelled from any machine.

mod copy;
mod copy_meter;
mod direct;
mod handover;
mod pods;
mod rebind;
pub(crate) mod replace;
mod steps;
mod target;
mod volume;

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use kube::Client;
use litek8s_client::local_volumes::{Directory, UNMEASURED_PATH};
use litek8s_daemon::{errln, outln};
use litek8s_protocol::local_path::placement::folder_of;
use litek8s_protocol::local_path::standby::State;
use litek8s_protocol::local_path::transfer::Location;

use crate::bind::Claim;
use crate::generations::{Generations, Reports};
use crate::interrupt::Interrupt;
use crate::inventory;
pub(crate) use rebind::Rebind;
use steps::Steps;
use volume::Volume;

/// How far apart a busy node is asked.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How long the server is tried to undo a move.
const UNDO_TIMEOUT: Duration = Duration::from_secs(60);
/// How often, and how far apart, the volume is read until its obsolete copy is gone.
const CLEANUP_ATTEMPTS: u32 = 200;
const CLEANUP_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, clap::Args)]
pub(crate) struct Move {
    /// The PVC whose volume to move
    #[arg(value_name = "[NAMESPACE/]NAME", value_parser = Claim::parse)]
    claim: Claim,
    /// The destination node
    #[arg(long, visible_alias = "node", value_name = "NODE", value_parser = litek8s_command::name_of("Node"), required_unless_present = "cancel")]
    to: Option<String>,
    /// The parent directory on the destination node; by default the one for new volumes
    #[arg(long, value_name = "DIR")]
    folder: Option<String>,
    /// Evict the PVC's pods to copy the final changes. Their replacements wait until the move has
    /// finished
    #[arg(long)]
    evict: bool,
    /// Copy the data in advance, without stopping any pod. A move within the next day then sends
    /// only the changes
    #[arg(long, conflicts_with_all = ["evict", "cancel"])]
    prepare: bool,
    /// Cancel an unfinished move. The volume stays on its original node
    #[arg(long, conflicts_with_all = ["to", "folder", "evict"])]
    cancel: bool,
}

impl Move {
    pub(crate) async fn run(mut self, client: &Client, interrupt: &Interrupt) -> Result<()> {
        self.claim = self.claim.resolve(client).await?;
        let (claim, mut volume) = (&self.claim, Volume::of_claim(client, &self.claim).await?);
        let (nodes, reports) = inventory::reports(client, UNMEASURED_PATH).await?;
        // A silent node takes seconds, in which the volume may have changed.
        volume.refresh().await?;
        if let Some(newer) = volume.newer_copy(Generations::of(&nodes, &reports).newest(&volume.name)) {
            bail!("{claim} has newer data at {newer}: first run `litek8s volume rebind {claim} --evict`");
        }
        let to = self.to.as_deref().filter(|_| !self.cancel);
        if let Some(standby) = volume.standby() {
            let is_switching = standby.state == State::Switching;
            match to {
                Some(node)
                    if standby.node.as_deref() == to && (is_switching || volume.destination().is_none()) =>
                {
                    return handover::run(client, interrupt, &self, &standby, node).await;
                }
                Some(_) if is_switching => {
                    bail!("{claim} is switching to its standby: run this again afterwards")
                }
                None if is_switching => return handover::cancel(client, claim).await,
                Some(_) | None => {}
            }
        }
        match (to, volume.destination()) {
            (None, None) => {}
            (None, Some(_)) => cancel(client, &mut volume).await?,
            (Some(node), None) if node == volume.location().node => {
                ensure!(
                    self.is_asked_for(volume.location()),
                    "{claim} is already on {node}; a volume can only be moved to another node"
                );
            }
            (Some(node), None) => {
                let entry = self.choose(client, &reports, &mut volume, node).await?;
                self.finish(client, interrupt, &mut volume, Location::new(node, &entry)).await?;
            }
            (Some(node), Some(target)) if self.is_asked_for(target) => {
                let entry = target.path.to_owned();
                self.finish(client, interrupt, &mut volume, Location::new(node, &entry)).await?;
            }
            (Some(_), Some(target)) => {
                bail!("{claim} is being moved to {target}: finish that move, or pass --cancel")
            }
        }
        outln!("{claim} is on {}", volume.location().node);
        if let Err(error) = wait_for_cleanup(&mut volume).await {
            errln!("warning: {error:#}");
        }
        Ok(())
    }

    fn is_asked_for(&self, location: Location<'_>) -> bool {
        self.to.as_deref() == Some(location.node)
            && self.folder.as_ref().is_none_or(|it| it.trim_end_matches('/') == folder_of(location.path))
    }

    /// Checks both nodes, and returns the volume's new entry.
    async fn choose(
        &self,
        client: &Client,
        reports: &Reports,
        volume: &mut Volume,
        node: &str,
    ) -> Result<String> {
        wait_for_cleanup(volume).await.context("an earlier move has not finished")?;
        let source = volume.location();
        // Only the report that was checked for a newer copy counts.
        let directories = reports.get(source.node).with_context(|| {
            format!(
                "failed to list the volumes of {}: a move needs both nodes; see `litek8s doctor`",
                source.node
            )
        })?;
        ensure!(
            is_present(directories, source.path),
            "{source} is missing, or no pod has mounted it yet: see `litek8s volume list`"
        );
        target::choose(client, volume, &self.claim, node, self.folder.as_deref()).await
    }

    async fn finish(
        &self,
        client: &Client,
        interrupt: &Interrupt,
        volume: &mut Volume,
        target: Location<'_>,
    ) -> Result<()> {
        let (steps, before) =
            (Steps { client, interrupt, claim: &self.claim, target, evict: self.evict }, volume.clone());
        if self.prepare {
            steps.prepare(volume).await?;
            outln!("{} now has a copy: run this without --prepare to move the volume", target.node);
            return Ok(());
        }
        if volume.target().is_none() {
            steps.check_pods().await?;
        }
        steps.run(volume).await?;
        if !before.is_provisioned() {
            outln!("the imported directory {} is kept, but is no longer used", before.location());
        }
        Ok(())
    }
}

/// Cancels a move that has failed with `error`, and adds to that what has become of the volume.
async fn undo(client: &Client, volume: &mut Volume, claim: &Claim, error: anyhow::Error) -> anyhow::Error {
    anyhow!("{error:#}\n{}", release(volume, claim, Some(client)).await)
}

/// The same for a move that can be continued: the target keeps what it has.
async fn suspend(volume: &mut Volume, claim: &Claim, error: anyhow::Error) -> anyhow::Error {
    anyhow!("{error:#}\n{}", release(volume, claim, None).await)
}

/// Lets pods have the source again, and says how that went. With a client for the nodes, the move is cancelled.
async fn release(volume: &mut Volume, claim: &Claim, nodes: Option<&Client>) -> String {
    let before = volume.clone();
    let advice = format!("Run this again to continue, or `litek8s volume move {claim} --cancel`");
    let pods = if before.target().is_some() { "can start again" } else { "were not stopped" };
    let stays = format!("The volume stays on {}, and its pods {pods}", before.location().node);
    let attempts = async {
        loop {
            match (volume.is_still_moving().await, nodes, before.target()) {
                (Ok(false), ..) => {
                    break "The volume has changed meanwhile: see `litek8s volume list`".to_owned();
                }
                (Ok(true), Some(client), _) if cancel(client, volume).await.is_ok() => break stays.clone(),
                (Ok(true), None, Some(target)) if volume.prepare(target).await.is_ok() => {
                    break format!("{stays}. {advice}");
                }
                (_, None, None) => break format!("{stays}. {advice}"),
                _ => tokio::time::sleep(RETRY_INTERVAL).await,
            }
        }
    };
    tokio::time::timeout(UNDO_TIMEOUT, attempts).await.unwrap_or_else(|_| match before.target() {
        Some(_) => format!("The PVC's pods may still be waiting. {advice}"),
        None => format!("{stays}. {advice}"),
    })
}

/// A finished copy is deleted only if the source is seen to exist.
async fn cancel(client: &Client, volume: &mut Volume) -> Result<()> {
    let (source, Some(target)) = (volume.location(), volume.destination()) else { return Ok(()) };
    if source == target {
        return volume.cancel(None).await;
    }
    direct::stop(client, target.node, &volume.name).await;
    let is_redundant =
        matches!(exists(client, source).await, Ok(true)) || matches!(exists(client, target).await, Ok(false));
    if !is_redundant {
        errln!("warning: failed to find {source}, keeping any copy at {target}: see `litek8s volume list`");
    }
    let obsolete = is_redundant.then(|| target.to_string());
    volume.cancel(obsolete).await
}

async fn exists(client: &Client, Location { node, path, .. }: Location<'_>) -> Result<bool> {
    Ok(is_present(&inventory::directories(client, node, UNMEASURED_PATH).await?, path))
}

fn is_present(directories: &[Directory], path: &str) -> bool {
    directories.iter().any(|it| it.location.as_deref() == Some(std::path::Path::new(path)))
}

async fn wait_for_cleanup(volume: &mut Volume) -> Result<()> {
    for _ in 0..CLEANUP_ATTEMPTS {
        if volume.obsolete().is_none() {
            break;
        }
        tokio::time::sleep(CLEANUP_INTERVAL).await;
        volume.refresh().await?;
    }
    let Some(Location { node, .. }) = volume.obsolete() else { return Ok(()) };
    bail!(
        "{node} has not removed its copy yet, and will do so when it can; if the node is gone for \
         good, run `kubectl delete node {node}`"
    )
}
