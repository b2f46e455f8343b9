//! What the guards of all disks have found: for the eviction manager, the Node's condition and the pods that wait.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use litek8s_client::NodeStatusPart;
use tokio::time::Instant;

use super::Signal;
use super::claims::{self, Shortage};
use super::disk::Disk;

/// The state of one [`Disk`].
#[derive(Clone, Default, PartialEq)]
pub(super) struct Report {
    pub(super) shortage: Option<Shortage>,
    /// Whether the shortage remains although the guard has done what it can.
    pub(super) is_settled: bool,
    /// When a pod's ephemeral storage last filled the disk soon after another's had.
    pub(super) recurred_at: Option<Instant>,
}

/// A disk's folder and signal.
type Key = (Option<PathBuf>, Signal);

/// Clones share the reports.
#[derive(Clone, Default)]
pub(super) struct Reports(Arc<Mutex<BTreeMap<Key, Report>>>);

impl Reports {
    pub(super) fn publish(&self, disk: &Disk, report: Report) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.insert((disk.folder.clone(), disk.signal), report.clone()) == Some(report) {
            return;
        }
        let shortages = || all.values().filter_map(|report| report.shortage.as_ref());
        disk.host.stopped_sources.send_replace(shortages().flat_map(|it| &it.stopped).cloned().collect());
        let conditions = vec![claims::condition(shortages())];
        let part = NodeStatusPart { conditions, ..NodeStatusPart::default() };
        disk.host.client.node_status().set("volume-pressure", part);
    }

    /// The report on the disk of the state directory.
    pub(super) fn of_node(&self, signal: Signal) -> Report {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.get(&(None, signal)).cloned().unwrap_or_default()
    }
}
