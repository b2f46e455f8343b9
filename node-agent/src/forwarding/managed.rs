//! `--manage-firewall`: keeps our chains in the host's firewall, and puts them back after its reloads.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use litek8s_client::{Backoff, Client};
use litek8s_daemon::checkpoint::Checkpoint;
use litek8s_daemon::files;
use litek8s_firewall::{Access, Survey, ThisHost};
use litek8s_kernel::{KernelError, Netns, TableWriter};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::cluster_access::{Needs, Watches};
use super::zone_filter;
use crate::firewall_watch::FirewallWatch;

/// The table in which an earlier agent marked connections, in family `inet`.
const OBSOLETE_TABLE: &str = "litek8s-firewall";
/// An empty file in the state directory, from before the first change until after the removal. Without it the firewall
/// is not even read.
const MARKER: &str = "manages-firewall";
const NEEDS_FILE: &str = "firewall.json";
/// How long the rules of an earlier agent stay as they are, if it has not saved what the cluster needs.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// The least time between two passes, each of which runs several programs.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::new(MIN_INTERVAL, Duration::from_secs(300));

pub(super) struct ManagedFirewall {
    client: Client,
    of_flags: Access,
    marker: PathBuf,
    checkpoint: Checkpoint,
    /// What the checkpoint has.
    saved: Option<Needs>,
    others: FirewallWatch,
    zone_table: TableWriter,
    /// Whether `zone_table` may exist.
    has_zone_table: bool,
}

impl ManagedFirewall {
    pub(super) fn open(
        netns: &Netns,
        state_dir: &Path,
        client: Client,
        of_flags: Access,
    ) -> Result<Self, KernelError> {
        TableWriter::open(netns, OBSOLETE_TABLE)?.remove()?;
        let checkpoint = Checkpoint::new(state_dir, NEEDS_FILE);
        let saved = checkpoint.load().unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to load the ports of hostNetwork pods; they stay closed until a server answers");
            None
        });
        Ok(Self {
            client,
            of_flags,
            marker: state_dir.join(MARKER),
            checkpoint,
            saved,
            others: FirewallWatch::open(netns)?,
            zone_table: TableWriter::open(netns, zone_filter::TABLE)?,
            has_zone_table: true,
        })
    }

    /// Never returns. Reports in `failure` why the last pass has failed.
    pub(super) async fn run(mut self, failure: &watch::Sender<Option<String>>) {
        let (mut backoff, mut watches) = (BACKOFF, Watches::new(&self.client));
        let mut needs = self.saved.clone().unwrap_or_default();
        if self.saved.is_none() && self.marker.exists() {
            let _ = timeout(LIST_TIMEOUT, watches.listed(&mut needs)).await;
        }
        loop {
            let error = self.sync(&needs).await.err().map(|error| format!("{error:#}"));
            let is_new = failure.send_replace(error.clone()) != error;
            match &error {
                Some(error) if is_new => {
                    tracing::warn!(error, retry = true, "failed to update the host's firewall, retrying")
                }
                Some(_) => {}
                None => backoff.reset(),
            }
            sleep(MIN_INTERVAL).await;
            tokio::select! {
                () = self.others.changed() => {}
                () = watches.changed(&mut needs) => {}
                () = self.zone_table.changed() => {}
                () = sleep(backoff.next_delay()), if error.is_some() => {}
            }
        }
    }

    async fn sync(&mut self, needs: &Needs) -> anyhow::Result<()> {
        if !self.marker.exists() {
            files::write_private(&self.marker, b"").with_context(|| self.marker.display().to_string())?;
        }
        let access = needs.added_to(self.of_flags.clone());
        let (zone, allowed) = spawn_blocking(move || {
            let host = ThisHost::default();
            let survey = Survey::of(&host);
            (survey.zone_filter(&access), survey.allow(&access))
        })
        .await?;
        // While firewalld does not answer, the table stays as it is.
        let filtered = zone.and_then(|zone| {
            if let Some(zone) = &zone {
                self.zone_table.sync(&zone_filter::table(zone))?;
            } else if self.has_zone_table {
                self.zone_table.remove()?;
            }
            self.has_zone_table = zone.is_some();
            Ok(())
        });
        allowed.and(filtered).and(self.save(needs).await)
    }

    async fn save(&mut self, needs: &Needs) -> anyhow::Result<()> {
        if self.saved.as_ref() != Some(needs) {
            let (checkpoint, copy) = (self.checkpoint.clone(), needs.clone());
            spawn_blocking(move || checkpoint.save(&copy)).await?.context(NEEDS_FILE)?;
            self.saved = Some(needs.clone());
        }
        Ok(())
    }
}

/// Removes what an agent with this state directory has added to the firewall.
pub(super) async fn remove(state_dir: &Path) -> anyhow::Result<()> {
    let marker = state_dir.join(MARKER);
    if marker.exists() {
        spawn_blocking(|| {
            let host = ThisHost::default();
            let survey = Survey::of(&host);
            for error in survey.unreadable() {
                tracing::warn!(error, "failed to read a firewall; chains named LITEK8S-* may stay in it");
            }
            survey.remove()
        })
        .await??;
        for table in [OBSOLETE_TABLE, zone_filter::TABLE] {
            TableWriter::open(&Netns::current()?, table)?.remove()?;
        }
        Checkpoint::new(state_dir, NEEDS_FILE).remove()?;
        std::fs::remove_file(&marker).with_context(|| marker.display().to_string())?;
    }
    Ok(())
}
