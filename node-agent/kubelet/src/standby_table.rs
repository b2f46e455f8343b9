//! What the node knows of its standbys, for the tasks that send and keep them and for the pods that depend on them. It
//! reaches no other node, and touches no volume.

mod groups;
mod kept;
mod sent;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use tokio::sync::watch;

use crate::peer::Key;
pub(crate) use groups::{Generations, Group, Groups, save};
pub(crate) use kept::{IDLE_INTERVAL, Kept, LinkState};
pub(crate) use sent::{Sent, Standing};

/// In the state directory. It has the node's key, its assignments, and a few small files `GROUP.EXTENSION`.
const DIRECTORY: &str = "standbys";

/// What the tasks of all groups share.
pub(crate) struct Standbys {
    pub(crate) directory: PathBuf,
    /// The node also shares images with it.
    pub(crate) key: Arc<OnceLock<Key>>,
    pub(crate) groups: watch::Sender<Groups>,
    /// Whether the saved `groups` could not be read, and no server has listed them since.
    pub(crate) are_groups_lost: AtomicBool,
    /// By group. Each entry lasts as long as its task.
    pub(crate) sent: watch::Sender<BTreeMap<String, Sent>>,
    pub(crate) kept: watch::Sender<BTreeMap<String, Kept>>,
}

impl Standbys {
    /// Reads the saved assignments, which pods need before they start. Blocks.
    pub(crate) fn open(state_dir: &Path) -> Self {
        let directory = state_dir.join(DIRECTORY);
        let saved = groups::load(&directory).inspect_err(|error| {
            tracing::warn!(%error, "failed to read the node's standbys, so pods with PVCs wait for a server");
        });
        Self {
            directory,
            key: Arc::default(),
            are_groups_lost: saved.is_err().into(),
            groups: watch::Sender::new(saved.unwrap_or_default()),
            sent: watch::Sender::default(),
            kept: watch::Sender::default(),
        }
    }

    /// Signals when an assignment changes.
    pub(crate) fn changes(&self) -> watch::Receiver<Groups> {
        self.groups.subscribe()
    }

    pub(crate) fn file(&self, group: &str, extension: &str) -> PathBuf {
        self.directory.join(format!("{group}.{extension}"))
    }
}
