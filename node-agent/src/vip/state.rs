//! Saves the last known facts on disk, so that a restarted agent keeps the right state in place while the API is away.
//!
//! A separate task writes the file: a busy disk may take seconds, and the owner has to release VIPs that other nodes
//! wait for.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use litek8s_daemon::files;
use litek8s_plan::{Facts, Filters};
use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

use super::egress::StartingPods;
use crate::boot;

const FILE: &str = "last-known.json";
/// The version of the file format. Files of another version are ignored.
const VERSION: u32 = 1;
/// The pause after a failed write.
const RETRY: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Stored {
    version: u32,
    /// The ID of the boot in which the file was written; empty in files of older agents.
    #[serde(default)]
    boot: String,
    facts: Facts,
    #[serde(default)]
    guards: Guards,
}

/// What the node keeps closed, as far as the facts do not say it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Guards {
    pub(crate) filters: Filters,
    pub(crate) starting: StartingPods,
}

/// A version of the file with its number.
type Numbered = (u64, Stored);

/// What an earlier run knew.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Known {
    pub(crate) facts: Facts,
    pub(crate) guards: Guards,
    /// Whether the machine has been rebooted since. Then the kernel holds none of this state, and other nodes may have
    /// the VIPs.
    pub(crate) rebooted: bool,
}

/// The file, and the facts that were last passed to the writer.
#[derive(Debug)]
pub(crate) struct State {
    path: PathBuf,
    boot: String,
    given: Option<Stored>,
    /// How many versions were passed to the writer, and the number of the last one that it wrote.
    saves: u64,
    written: watch::Sender<u64>,
    /// The writing task. If several versions are waiting, only the newest is written.
    writer: Option<(watch::Sender<Numbered>, JoinHandle<()>)>,
}

impl State {
    pub(crate) fn new(directory: &Path) -> Self {
        Self::of_boot(directory, boot::id())
    }

    fn of_boot(directory: &Path, boot: String) -> Self {
        Self {
            path: directory.join(FILE),
            boot,
            given: None,
            saves: 0,
            written: watch::Sender::new(0),
            writer: None,
        }
    }

    /// Reads what an earlier run knew. Without a usable file, the agent changes nothing until the API answers.
    pub(crate) fn load(&mut self) -> Option<Known> {
        let text = files::read_if_exists(&self.path).ok().flatten()?;
        match serde_json::from_str::<Stored>(&text) {
            Ok(stored) if stored.version == VERSION => {
                let rebooted = !boot::is_same(&stored.boot, &self.boot);
                if !rebooted {
                    self.given = Some(stored.clone());
                }
                Some(Known { facts: stored.facts, guards: stored.guards, rebooted })
            }
            Ok(_) | Err(_) => {
                tracing::warn!(path = %self.path.display(), "failed to load the saved VIP state, waiting for the API");
                None
            }
        }
    }

    /// Has the facts written if they changed. Needs a tokio runtime.
    pub(crate) fn save(&mut self, facts: &Facts, guards: Guards) {
        let mut facts = facts.clone();
        facts.interfaces.clear();
        facts.excluded.clear();
        facts.closed.clear();
        facts.hops.clear();
        facts.hardware.clear();
        facts.in_company = false;
        facts.lately.clear();
        facts.tunnels.clear();
        facts.allowed_ips.clear();
        let stored = Stored { version: VERSION, boot: self.boot.clone(), facts, guards };
        if self.given.as_ref() == Some(&stored) {
            return;
        }
        let (newest, _) = self.writer.get_or_insert_with(|| {
            let (newest, heard) = watch::channel(Numbered::default());
            (newest, tokio::spawn(write_newest(self.path.clone(), heard, self.written.clone())))
        });
        self.saves += 1;
        newest.send_replace((self.saves, stored.clone()));
        self.given = Some(stored);
    }

    /// Tells all of `waiting` once the file has what was saved last, or something newer. Needs a tokio runtime.
    pub(crate) fn when_saved(&self, waiting: Vec<oneshot::Sender<()>>) {
        for mut waiter in waiting {
            let (wanted, mut written) = (self.saves, self.written.subscribe());
            tokio::spawn(async move {
                let is_written = tokio::select! {
                    reached = written.wait_for(|written| *written >= wanted) => reached.is_ok(),
                    () = waiter.closed() => false,
                };
                if is_written {
                    // Whoever has given up asks again.
                    let _ = waiter.send(());
                }
            });
        }
    }

    /// Waits until the latest facts are written, or writing them failed.
    pub(crate) async fn close(&mut self) {
        if let Some((newest, writing)) = self.writer.take() {
            drop(newest);
            // A panic was already logged by the panic hook.
            let _ = writing.await;
        }
    }

    /// Deletes the file.
    pub(crate) fn remove(&mut self) -> std::io::Result<()> {
        self.given = None;
        match std::fs::remove_file(&self.path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }
}

/// Writes the newest facts until the sender is dropped. Failed writes are repeated, because a restart with outdated
/// facts would remove VIPs that were added since.
async fn write_newest(
    path: PathBuf,
    mut newest: watch::Receiver<Numbered>,
    last_written: watch::Sender<u64>,
) {
    let mut failed = false;
    loop {
        let more = match failed {
            true => tokio::time::timeout(RETRY, newest.changed()).await.unwrap_or(Ok(())).is_ok(),
            false => newest.changed().await.is_ok(),
        };
        if !more && !failed {
            return;
        }
        let (path, (number, stored)) = (path.clone(), newest.borrow_and_update().clone());
        let written = tokio::task::spawn_blocking(move || write(&path, &stored)).await;
        failed = !matches!(written, Ok(Ok(())));
        if !failed {
            last_written.send_replace(number);
        }
        if let Ok(Err(error)) = written {
            tracing::warn!(error = format!("{error:#}"), "failed to save the VIP state, continuing");
        }
        if !more {
            return;
        }
    }
}

fn write(path: &Path, stored: &Stored) -> anyhow::Result<()> {
    if let Some(directory) = path.parent() {
        files::private_directory(directory)?;
    }
    files::write_private(path, &serde_json::to_vec(stored)?).with_context(|| path.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn save(mut state: State, facts: &Facts) {
        state.save(facts, Guards::default());
        state.close().await;
    }

    #[tokio::test]
    async fn what_was_saved_is_loaded_and_a_broken_file_is_none() {
        let directory = tempfile::tempdir().unwrap();
        let facts = Facts { mask: 0x7f, node_addresses: vec![[192, 0, 2, 1].into()], ..Facts::default() };
        save(State::new(directory.path()), &facts).await;
        let known = |rebooted| Some(Known { facts: facts.clone(), guards: Guards::default(), rebooted });
        assert_eq!(State::new(directory.path()).load(), known(false));
        let mut other = State::of_boot(directory.path(), "another".into());
        assert_eq!(other.load(), known(true));
        save(other, &facts).await;
        assert_eq!(State::of_boot(directory.path(), "another".into()).load(), known(false));
        std::fs::write(directory.path().join(FILE), "{").unwrap();
        assert_eq!(State::new(directory.path()).load(), None);
        let mut state = State::new(directory.path());
        state.remove().unwrap();
        state.remove().unwrap();
        assert_eq!(state.load(), None);
    }

    #[tokio::test]
    async fn a_busy_disk_holds_up_nobody_and_what_fails_is_written_again() {
        let directory = tempfile::tempdir().unwrap();
        // Opening a FIFO for writing blocks until there is a reader, and syncing it fails.
        let busy = directory.path().join(format!("{FILE}.{}.tmp", std::process::id()));
        assert!(std::process::Command::new("mkfifo").arg(&busy).status().unwrap().success());
        let facts = |mask| Facts { mask, ..Facts::default() };
        let mut state = State::new(directory.path());
        state.save(&facts(1), Guards::default());
        let (admission, mut admitted) = oneshot::channel();
        state.when_saved(vec![admission]);
        tokio::task::yield_now().await;
        state.save(&facts(2), Guards::default());
        assert!(admitted.try_recv().is_err(), "nothing is written yet");
        let reading = tokio::task::spawn_blocking(move || std::fs::File::open(busy).map(drop));
        reading.await.unwrap().unwrap();
        state.close().await;
        admitted.await.unwrap();
        let known = Known { facts: facts(2), guards: Guards::default(), rebooted: false };
        assert_eq!(State::new(directory.path()).load(), Some(known));
    }
}
