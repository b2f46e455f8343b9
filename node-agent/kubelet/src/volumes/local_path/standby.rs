//! The agents' side of standby copies ([`litek8s_protocol::local_path::standby::node`]).
//!
//! ```text
//! Nodes ─► groups ─┬► source ─► thread ═ link ═► thread ─► target ─► report ─► the node's Lease
//!          (saved) │    ├ pace: when a round runs            └ images
//!                  │    ├ drain: holds a pod's deletion
//!                  │    └ takeover: no second writer
//!                  └► serve: who may connect
//! ```
//!
//! Each group has a task on both nodes, which decides, and for each link a thread, which has the disk. The target connects.
//! All of it works from saved state, so rounds go on and resume without a server. Nothing here makes a copy the volume.

mod drain;
mod groups;
mod images;
mod link;
mod pace;
mod report;
mod serve;
mod source;
mod takeover;
mod target;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use litek8s_protocol::local_path::standby::node::Step;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::Thresholds;
use crate::disk::entries;
use crate::host::Host;
use crate::peer::Key;
use crate::volumes::pod_dir::blocking;
pub(crate) use drain::{finish_handover, is_drained};
use groups::Groups;
use report::Kept;
pub(crate) use serve::serve;
use source::Sent;
pub(crate) use takeover::{confirmed, hold, may_fail_over, mount_refusal};

/// In the state directory. It has the node's key, its assignments, and a few small files `GROUP.EXTENSION`.
const DIRECTORY: &str = "standbys";
/// The extension of the file by which a target knows its copies.
const COPIES: &str = "copies";

/// What the tasks of all groups share.
pub(crate) struct Standbys {
    directory: PathBuf,
    /// Those of eviction, from which a standby keeps its distance.
    thresholds: Thresholds,
    key: OnceLock<Key>,
    groups: watch::Sender<Groups>,
    /// Whether the saved `groups` could not be read, and no server has listed them since.
    are_groups_lost: AtomicBool,
    /// By group. Each entry lasts as long as its task.
    sent: watch::Sender<BTreeMap<String, Sent>>,
    kept: watch::Sender<BTreeMap<String, Kept>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Source,
    Target,
}

impl Standbys {
    /// Reads the saved assignments, which pods need before they start. Blocks.
    pub(crate) fn open(state_dir: &Path, thresholds: Thresholds) -> Self {
        let directory = state_dir.join(DIRECTORY);
        let saved = groups::load(&directory).inspect_err(|error| {
            tracing::warn!(%error, "failed to read the node's standbys, so pods with PVCs wait for a server");
        });
        Self {
            directory,
            thresholds,
            key: OnceLock::new(),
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

    fn file(&self, group: &str, extension: &str) -> PathBuf {
        self.directory.join(format!("{group}.{extension}"))
    }
}

/// Runs until it is dropped.
pub(crate) async fn run(host: &Arc<Host>) {
    let standbys = &host.standbys;
    let directory = standbys.directory.clone();
    let files = blocking(move || entries(directory).unwrap_or_default()).await;
    let files = files.iter().filter(|file| file.extension().is_some_and(|it| it == COPIES));
    let on_disk = BTreeSet::from_iter(files.filter_map(|file| Some(file.file_stem()?.to_str()?.to_owned())));
    // Before the first report, which waits for them.
    standbys.kept.send_replace(on_disk.iter().map(|group| (group.clone(), Kept::default())).collect());
    tokio::join!(
        groups::follow(host),
        groups::announce(host),
        report::publish(host),
        supervise(host, on_disk)
    );
}

/// Starts a task for each role that the node has in a group. A task ends by itself.
async fn supervise(host: &Arc<Host>, mut on_disk: BTreeSet<String>) {
    let (node, mut changes) = (host.client.node_name(), host.standbys.changes());
    let (mut tasks, mut running) = (JoinSet::new(), BTreeSet::new());
    loop {
        let groups = changes.borrow_and_update().clone();
        let assigned = groups.iter().filter_map(|(name, group)| match &group.assignment {
            it if it.target == node => Some((Role::Target, name.clone())),
            it => (it.source == node && it.step != Step::Discard).then(|| (Role::Source, name.clone())),
        });
        let unassigned = std::mem::take(&mut on_disk).into_iter().map(|name| (Role::Target, name));
        for (role, name) in assigned.chain(unassigned) {
            if running.insert((role, name.clone())) {
                let host = host.clone();
                tasks.spawn(async move {
                    match role {
                        Role::Source => source::run(host, &name).await,
                        Role::Target => target::run(host, &name).await,
                    }
                    (role, name)
                });
            }
        }
        tokio::select! {
            Some(ended) = tasks.join_next() => match ended {
                Ok(task) => drop(running.remove(&task)),
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                Err(_cancelled) => return,
            },
            _ = changes.changed() => {}
        }
    }
}
