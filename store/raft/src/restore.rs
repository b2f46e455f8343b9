//! Backup and restore of the whole state: exports a snapshot from a running server, verifies it, and starts a new
//! cluster of one server from it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use litek8s_store::{Command, Entry, Limits, Revision, View};
use tokio::time::{sleep, timeout};

use crate::config::{Config, MonotonicClock};
use crate::error::{ExportError, OpenError, ProposeError};
use crate::identity::{FIRST, Identity};
use crate::log::{Ballot, Log, Position, durably};
use crate::peer::Peer;
use crate::replica::Replica;
use crate::replica::opening::{failed, log_options, open_disk};
use crate::snapshot::{Opened, SnapshotError, Snapshots, State, decode};
use crate::types::{Membership, StoredMembership};

/// How errors refer to a snapshot that is not a file of the data directory.
const NAME: &str = "the snapshot";
/// How long writing a snapshot may take.
const WRITING: Duration = Duration::from_secs(600);
/// How often it is checked whether a snapshot is written.
const POLL: Duration = Duration::from_millis(50);

/// A summary of the contents of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The revision of its store.
    pub revision: Revision,
    /// The number of objects.
    pub objects: usize,
}

impl Summary {
    /// The summary of a view.
    pub fn of(view: &View) -> Self {
        Self { revision: view.revision(), objects: view.resources().map(|(_, count)| count).sum() }
    }
}

impl Replica {
    /// Returns a snapshot of everything that was acknowledged before this call, read from the disk as the caller reads
    /// it.
    pub async fn export(&self) -> Result<Box<dyn Read + Send>, ExportError> {
        self.read_barrier().await.map_err(ExportError::Read)?;
        timeout(WRITING, self.write_snapshot())
            .await
            .map_err(|_| ExportError::Timeout)?
            .map_err(ExportError::Write)?;
        self.snapshots().open_current().map_err(ExportError::Open)
    }

    /// The bytes of the newest snapshot of the store.
    pub fn snapshot_size(&self) -> u64 {
        self.snapshots().size()
    }

    /// Waits until there is a snapshot of everything that this server has applied now.
    pub(crate) async fn write_snapshot(&self) -> Result<(), ProposeError> {
        let wanted = self.status().applied;
        while self.status().snapshot < wanted {
            // The request is repeated because openraft ignores it while an older snapshot is being written.
            self.snapshot().await?;
            // Waiting for a change of the metrics would spin, because the request itself causes one.
            sleep(POLL).await;
        }
        Ok(())
    }
}

/// Reads and decodes a whole snapshot. `open` returns its bytes from the beginning, and is called more than once.
///
/// # Errors
/// When the snapshot cannot be read, is damaged, or is of another version.
pub fn verify(open: impl Fn() -> Opened) -> Result<Summary, SnapshotError> {
    Ok(Summary::of(&read(open)?))
}

/// Like [`verify`], but returns the objects.
///
/// # Errors
/// As for [`verify`].
pub fn read(open: impl Fn() -> Opened) -> Result<View, SnapshotError> {
    Ok(decode(NAME, open, Limits::default())?.store.view())
}

/// Starts a new cluster of one server from a snapshot, in the empty directory or disk of `config`. The new cluster has
/// an id of its own, so that members of the snapshot's cluster cannot take part in it. The commands that `amend` returns
/// are applied to the state first. Revisions continue far ahead, and all earlier ones have expired.
///
/// # Errors
/// When the snapshot is damaged, or the directory is in use or not empty.
pub async fn restore(
    config: Config,
    open: impl Fn() -> Opened + Send,
    mut peer: Peer,
    amend: impl FnOnce(&View) -> Vec<Command> + Send,
) -> Result<Summary, OpenError> {
    let directory = &config.data_dir;
    let disk = open_disk(&config)?;
    let made = async {
        if disk.list().map_err(failed)?.iter().any(|name| name == "identity") {
            return Err(failed(format!("{} already contains a cluster", directory.display())));
        }
        let state = decode(NAME, open, config.history)?;
        let mut state = state.kept_by(false, config.history)?;
        let applied = state.applied.map_or(Position { term: 1, index: 0 }, Position::from);
        for command in amend(&state.store.view()) {
            let entry = Entry { session: 0, sequence: 0, acknowledged: 0, bound_term: None, command };
            state.store.apply(applied.term, entry);
        }
        state.skip_revisions(SystemTime::now());
        (peer.id, peer.witness) = (FIRST, false);
        let nodes = BTreeMap::from([(FIRST, peer.node())]);
        let members = Membership::new(vec![BTreeSet::from([FIRST])], nodes).map_err(failed)?;
        state.applied = Some(applied.into());
        state.membership = StoredMembership::new(state.applied, members);
        // The vote is for the term of the snapshot, so that the next election starts a later one.
        let log = Log::open(disk.clone(), Arc::new(MonotonicClock::default()), &log_options(&config))?;
        let ballot = Ballot { term: applied.term, node: FIRST, elected: false };
        log.stop_waiting();
        durably(|done| log.save_vote(ballot, done)).await.map_err(failed)?;
        log.stop();
        write(&state, &config, &disk)
    };
    let made = made.await;
    disk.release();
    made
}

/// Writes the snapshot before the identity: a directory without an identity does not count as part of a cluster.
fn write(state: &State, config: &Config, disk: &Arc<dyn crate::disk::Disk>) -> Result<Summary, OpenError> {
    let (snapshots, found) = Snapshots::open(disk.clone(), config.history)?;
    if found.is_some() {
        return Err(failed("there is a snapshot in the directory already"));
    }
    snapshots.save(state).map_err(failed)?;
    Identity { node: FIRST, cluster: (config.random)(), witness: false, superseded: false }
        .save(disk.as_ref())?;
    Ok(Summary::of(&state.store.view()))
}
