//! `litek8s volume move`. All of its state is on the PersistentVolume ([`litek8s_podspec::local_path::transfer`]), so it can
//! end at any point, and be run again or cancelled from any machine.

mod copy;
mod pods;
mod rebind;
pub(crate) mod replace;
mod target;
mod volume;

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use kube::Client;
use litek8s_client::local_volumes::UNMEASURED_PATH;
use litek8s_podspec::local_path::transfer::Location;
use tokio::signal::unix::{SignalKind, signal};

use crate::agent::Busy;
use crate::bind::{self, Claim};
use crate::generations::Generations;
use crate::inventory;
pub(crate) use rebind::Rebind;
use volume::Volume;

/// How far apart a busy node is asked.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How long the server is tried to undo a move.
const UNDO_TIMEOUT: Duration = Duration::from_secs(60);
/// How soon a copy ends after another command has cancelled it.
const CANCEL_INTERVAL: Duration = Duration::from_secs(2);
/// How often, and how far apart, the volume is read until its obsolete copy is gone.
const CLEANUP_ATTEMPTS: u32 = 200;
const CLEANUP_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, clap::Args)]
pub(crate) struct Move {
    /// The claim whose volume moves
    #[arg(value_name = "[NAMESPACE/]NAME", value_parser = Claim::parse)]
    claim: Claim,
    /// The node that gets it
    #[arg(long, value_name = "NODE", value_parser = litek8s_cli::name_of("Node"), required_unless_present = "cancel")]
    to: Option<String>,
    /// The folder on that node, instead of the one that a new volume would get
    #[arg(long, value_name = "DIR")]
    folder: Option<String>,
    /// Evict the claim's pods; their replacements wait until the move has ended
    #[arg(long)]
    evict: bool,
    /// Give up an unfinished move; the volume stays where it was
    #[arg(long, conflicts_with_all = ["to", "folder", "evict"])]
    cancel: bool,
}

impl Move {
    pub(crate) async fn run(mut self, client: &Client) -> Result<()> {
        self.claim = self.claim.resolve(client).await?;
        let (claim, mut volume) = (&self.claim, Volume::of_claim(client, &self.claim).await?);
        if let Some(newer) = volume.newer_copy(&Generations::read(client).await?) {
            bail!("{claim} has newer data at {newer}: first run `litek8s volume rebind {claim} --evict`");
        }
        match (self.to.as_deref().filter(|_| !self.cancel), volume.target()) {
            (None, None) => {}
            (None, Some(_)) => cancel(client, &mut volume).await?,
            (Some(node), None) if node == volume.location().node => {
                ensure!(
                    self.is_asked_for(volume.location()),
                    "{claim} is on {node}, and moves only to another node"
                );
            }
            (Some(node), None) => {
                self.begin(client, &mut volume, node).await?;
                self.finish(client, &mut volume).await?;
            }
            (Some(_), Some(target)) if self.is_asked_for(target) => self.finish(client, &mut volume).await?,
            (Some(_), Some(target)) => {
                bail!("{claim} is being moved to {target}: finish that, or give --cancel")
            }
        }
        println!("{claim} is on {}", volume.location().node);
        if let Err(error) = wait_for_cleanup(&mut volume).await {
            eprintln!("warning: {error:#}");
        }
        Ok(())
    }

    fn is_asked_for(&self, location: Location<'_>) -> bool {
        self.to.as_deref() == Some(location.node)
            && self
                .folder
                .as_ref()
                .is_none_or(|it| it.trim_end_matches('/') == volume::folder_of(location.path))
    }

    /// Checks all that it can before it keeps pods from the volume.
    async fn begin(&self, client: &Client, volume: &mut Volume, node: &str) -> Result<()> {
        wait_for_cleanup(volume).await.context("an earlier move has not ended")?;
        let source = volume.location();
        ensure!(
            exists(client, source).await?,
            "{source} is missing, or no pod has mounted it yet: see `litek8s volume list`"
        );
        let entry = target::choose(client, volume, &self.claim, node, self.folder.as_deref()).await?;
        pods::check_fit(client, &self.claim, &bind::node(client, node).await?).await?;
        pods::check(client, &self.claim, self.evict).await?;
        volume.begin(Location::new(node, &entry)).await
    }

    async fn finish(&self, client: &Client, volume: &mut Volume) -> Result<()> {
        let (claim, observed) = (&self.claim, volume.clone());
        let mut terminate = signal(SignalKind::terminate())?;
        let copied = tokio::select! {
            copied = self.copy(client, &observed) => copied,
            _ = tokio::signal::ctrl_c() => Err(anyhow!("interrupted")),
            _ = terminate.recv() => Err(anyhow!("terminated")),
            () = cancellation(observed.clone()) => bail!("another command has ended this move"),
        };
        let committed = match copied {
            Ok(()) => volume.commit().await,
            Err(error) => Err(error),
        };
        if let Err(error) = committed {
            return Err(undo(client, volume, claim, error).await);
        }
        if !observed.is_provisioned() {
            println!("the imported directory {} stays, and gets no more writes", observed.location());
        }
        Ok(())
    }

    async fn copy(&self, client: &Client, volume: &Volume) -> Result<()> {
        if self.evict {
            pods::evict(client, &self.claim).await?;
        }
        let mut reported = String::new();
        loop {
            match copy::run(client, volume, &self.claim).await {
                Err(error) if error.is::<Busy>() => {
                    pods::check_ending(client, &self.claim).await?;
                    let cause = error.root_cause().to_string();
                    if cause != reported {
                        eprintln!("waiting: {cause}");
                    }
                    reported = cause;
                }
                result => return result,
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Cancels a move that has failed with `error`, and adds to that what has become of the volume.
async fn undo(client: &Client, volume: &mut Volume, claim: &Claim, error: anyhow::Error) -> anyhow::Error {
    let attempts = async {
        loop {
            match volume.is_still_moving().await {
                Ok(false) => break "The move has ended: see `litek8s volume list`".to_owned(),
                Ok(true) if cancel(client, volume).await.is_ok() => {
                    break format!(
                        "The volume stays on {}, and its pods can start again",
                        volume.location().node
                    );
                }
                Ok(true) | Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
            }
        }
    };
    let outcome = tokio::time::timeout(UNDO_TIMEOUT, attempts).await.unwrap_or_else(|_| {
        format!("The claim's pods still wait. Run this again, or `litek8s volume move {claim} --cancel`")
    });
    anyhow!("{error:#}\n{outcome}")
}

/// A finished copy is deleted only if the source is seen to exist.
async fn cancel(client: &Client, volume: &mut Volume) -> Result<()> {
    let (source, Some(target)) = (volume.location(), volume.target()) else { return Ok(()) };
    if source == target {
        return volume.cancel(None).await;
    }
    let is_redundant =
        matches!(exists(client, source).await, Ok(true)) || matches!(exists(client, target).await, Ok(false));
    if !is_redundant {
        eprintln!(
            "warning: failed to find {source}, keeping any copy at {target}: see `litek8s volume list`"
        );
    }
    let obsolete = is_redundant.then(|| target.to_string());
    volume.cancel(obsolete).await
}

async fn exists(client: &Client, Location { node, path, .. }: Location<'_>) -> Result<bool> {
    let directories = inventory::directories(client, node, UNMEASURED_PATH).await?;
    Ok(directories.iter().any(|it| it.location.as_deref() == Some(std::path::Path::new(path))))
}

/// Returns when the volume is no longer in its present move.
async fn cancellation(mut volume: Volume) {
    while volume.is_still_moving().await.unwrap_or(true) {
        tokio::time::sleep(CANCEL_INTERVAL).await;
    }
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
        "{node} has not removed its copy yet, and does so when it can; if it is gone for good, `kubectl delete node {node}`"
    )
}
