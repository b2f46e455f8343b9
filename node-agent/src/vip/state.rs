//! Saves what the API last said, so that an agent continues from it after a restart or a boot while the API is away.
//!
//! A separate task writes the file: a busy disk may take seconds, and the owner has to release VIPs that other nodes
//! wait for.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use litek8s_client::diagnostics::{Entry, Kind, Slot};
use litek8s_daemon::checkpoint::Checkpoint;
use litek8s_plan::{Facts, Filters};
use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::bgp::Peers;
use super::candidates::Candidate;
use super::egress::StartingPods;
use super::handover::Drain;
use super::mdns::Names;
use crate::boot;
use crate::client_gateways::ClientGateways;

const FILE: &str = "last-known.json";
/// The version of the file format. Files of another version are ignored, so added fields have defaults instead.
const VERSION: u32 = 1;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Stored {
    version: u32,
    /// The ID of the boot in which the file was written; empty in files of older agents.
    #[serde(default)]
    boot: String,
    #[serde(flatten)]
    saved: Saved,
}

/// Everything that a pass takes from the API.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Saved {
    /// With the VIPs that are assigned to this node, whether or not it holds them.
    pub(crate) facts: Facts,
    #[serde(default)]
    pub(crate) guards: Guards,
    #[serde(default)]
    pub(crate) candidates: Vec<Candidate>,
    #[serde(default)]
    pub(crate) client_gateways: ClientGateways,
    /// With their passwords, encrypted.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) bgp_peers: Peers,
    /// The node of each gateway pod.
    #[serde(default)]
    pub(crate) gateway_nodes: BTreeMap<IpAddr, String>,
    /// The VipConfig's `defaultLoadBalancer`; `None` in files of older agents.
    #[serde(default)]
    pub(crate) is_default_balancer: Option<bool>,
    /// The VIPs that have left, and whose connections go on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) drains: Vec<Drain>,
    /// The names of the VIPs that this node holds or would take over.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) mdns_names: Names,
}

/// What the node keeps closed, as far as the facts do not say it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Guards {
    pub(crate) filters: Filters,
    pub(crate) starting: StartingPods,
}

/// A version of the file with its number.
#[derive(Debug, Default, Serialize)]
#[serde(transparent)]
struct Numbered {
    #[serde(skip)]
    number: u64,
    stored: Stored,
}

/// What an earlier run knew.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Known {
    pub(crate) saved: Saved,
    /// Whether the machine has been rebooted since. Then the kernel holds none of this state, and other nodes may have
    /// the VIPs.
    pub(crate) rebooted: bool,
}

/// The file, and the facts that were last passed to the writer.
#[derive(Debug)]
pub(crate) struct StateFile {
    checkpoint: Checkpoint,
    /// Tells `doctor` of a file that cannot be read or written.
    failure: Slot,
    boot: String,
    given: Option<Stored>,
    /// How many versions were passed to the writer, and the number of the last one that it wrote.
    saves: u64,
    written: watch::Sender<u64>,
    /// The writing task. If several versions are waiting, only the newest is written.
    writer: Option<(watch::Sender<Numbered>, JoinHandle<()>)>,
}

impl StateFile {
    pub(crate) fn new(directory: &Path) -> Self {
        Self::of_boot(directory, boot::id())
    }

    pub(crate) fn reporting_to(self, failure: Slot) -> Self {
        Self { failure, ..self }
    }

    pub(crate) fn expiring_after(self, max_downtime: Option<Duration>) -> Self {
        Self { checkpoint: self.checkpoint.expiring_after(max_downtime), ..self }
    }

    fn of_boot(directory: &Path, boot: String) -> Self {
        Self {
            checkpoint: Checkpoint::new(directory, FILE),
            failure: Slot::default(),
            boot,
            given: None,
            saves: 0,
            written: watch::Sender::new(0),
            writer: None,
        }
    }

    /// Reads what an earlier run knew. Without a usable file, the agent changes nothing until the API answers.
    pub(crate) fn load(&mut self) -> Option<Known> {
        let error = match self.checkpoint.load::<Stored>().transpose()? {
            Ok(mut stored) if stored.version == VERSION => {
                let rebooted = !boot::is_same(&stored.boot, &self.boot);
                // The next save replaces a file of 0.4.0 that has a password in plain text.
                let is_plain = stored.saved.bgp_peers.values().any(|peer| peer.has_password());
                self.given = (!is_plain).then(|| stored.clone());
                if stored.saved.candidates.is_empty() {
                    stored.saved.candidates =
                        stored.saved.facts.vips.iter().cloned().map(Candidate::own).collect();
                }
                return Some(Known { saved: stored.saved, rebooted });
            }
            Ok(stored) => format!("it has the unknown version {}", stored.version),
            Err(error) => error.to_string(),
        };
        let path = self.checkpoint.path().display();
        tracing::warn!(%path, error, "failed to load the saved VIP state, waiting for the API");
        self.failure.set([Entry::failed(Kind::Checkpoint, path, error)]);
        None
    }

    /// Has the state written if it changed. Needs a tokio runtime.
    pub(crate) fn save(&mut self, saved: Saved) {
        let stored = Stored { version: VERSION, boot: self.boot.clone(), saved };
        let writer = self.writer.take().unwrap_or_else(|| self.spawn_writer());
        let (newest, _) = self.writer.insert(writer);
        if self.given.as_ref() != Some(&stored) {
            self.saves += 1;
            newest.send_replace(Numbered { number: self.saves, stored: stored.clone() });
            self.given = Some(stored);
        }
    }

    /// The task ends with the sender. Every version is urgent: a restart with outdated facts would remove VIPs that were
    /// added since.
    fn spawn_writer(&self) -> (watch::Sender<Numbered>, JoinHandle<()>) {
        let (newest, versions) = watch::channel(Numbered::default());
        let (checkpoint, written, failure) =
            (self.checkpoint.clone(), self.written.clone(), self.failure.clone());
        let task = tokio::spawn(async move {
            let observe = |result: Result<&u64, &std::io::Error>| match result {
                Ok(number) => {
                    written.send_replace(*number);
                    failure.set([]);
                }
                Err(error) => {
                    failure.set([Entry::failed(Kind::Checkpoint, checkpoint.path().display(), error)])
                }
            };
            checkpoint
                .run_observed(versions, |version| version.number, observe, &CancellationToken::new())
                .await;
        });
        (newest, task)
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
        self.checkpoint.remove()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use litek8s_plan::VipPorts;

    use super::*;

    fn saved(mask: u32) -> Saved {
        let mut saved = Saved { facts: Facts { mask, ..Facts::default() }, ..Saved::default() };
        let ports = VipPorts { service: [(6, 80)].into(), others_open: false };
        saved.guards.filters.ports.insert("203.0.113.10/24".parse().unwrap(), ports);
        saved.gateway_nodes.insert([10, 42, 1, 5].into(), "n2".into());
        saved
    }

    async fn save(mut state: StateFile) {
        state.save(saved(0x7f));
        state.close().await;
    }

    #[tokio::test]
    async fn what_was_saved_is_loaded_and_a_broken_file_is_none() {
        let directory = tempfile::tempdir().unwrap();
        save(StateFile::new(directory.path())).await;
        let known = |rebooted| Some(Known { saved: saved(0x7f), rebooted });
        assert_eq!(StateFile::new(directory.path()).load(), known(false));
        let mut other = StateFile::of_boot(directory.path(), "another".into());
        assert_eq!(other.load(), known(true));
        save(other).await;
        assert_eq!(StateFile::of_boot(directory.path(), "another".into()).load(), known(false));
        for broken in ["{", "", "\0\0\0\0", "{}", r#"{"version":1}"#] {
            std::fs::write(directory.path().join(FILE), broken).unwrap();
            assert_eq!(StateFile::new(directory.path()).load(), None, "{broken:?}");
        }
        let mut state = StateFile::new(directory.path());
        state.remove().unwrap();
        state.remove().unwrap();
        assert_eq!(state.load(), None);
    }

    #[test]
    fn the_file_of_the_last_release_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let released = include_str!("../../../compat/releases/8abd311/pod/last-known.json");
        let vip = r#""vips":[{"name":"shop/web-1","index":1,"interface":"eth1","virtual_cidr":"203.0.113.10/24",
            "gateway":null,"source_cidrs":[],"mark":1,"table":20001,"priority":20001,"endpoints":[]}]"#;
        std::fs::write(directory.path().join(FILE), released.replace(r#""vips":[]"#, vip)).unwrap();
        let Known { saved, rebooted } = StateFile::new(directory.path()).load().unwrap();
        assert!(rebooted && saved.facts.vips.len() == 1);
        assert!(saved.candidates.iter().map(|candidate| &candidate.vip).eq(&saved.facts.vips));
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_write_admits_no_pod_and_is_repeated() {
        let directory = tempfile::tempdir().unwrap();
        // No file can replace a directory.
        let obstacle = directory.path().join(FILE);
        std::fs::create_dir(&obstacle).unwrap();
        let mut state = StateFile::new(directory.path());
        state.save(saved(1));
        let (admission, mut admitted) = oneshot::channel();
        state.when_saved(vec![admission]);
        state.save(saved(2));
        assert!(
            tokio::time::timeout(Duration::from_secs(3), &mut admitted).await.is_err(),
            "nothing is written yet"
        );
        std::fs::remove_dir(&obstacle).unwrap();
        admitted.await.unwrap();
        assert_eq!(StateFile::new(directory.path()).load(), Some(Known { saved: saved(2), rebooted: false }));
    }
}
