//! Recovery from a permanently lost quorum: turns the data of one server into a new cluster with that server as its
//! only member.
//!
//! The new cluster gets an ID of its own, so servers of the old cluster can neither talk to it nor get data from it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::SystemTime;

use litek8s_store::{Command, Entry, View};

use crate::config::{Config, MonotonicClock};
use crate::disk::Disk;
use crate::error::OpenError;
use crate::identity::Identity;
use crate::log::{Log, Position, check_present};
use crate::peer::Peer;
use crate::replica::opening::{check_continuity, failed, is_used, log_options, open_disk};
use crate::restore::Summary;
use crate::snapshot::{Snapshots, State};
use crate::storage::to_entry;
use crate::types::{Membership, StoredMembership};

/// How many entries are read from the log at a time.
const CHUNK: u64 = 256;

/// The contents of a stopped server's data directory, which stays locked while this value exists.
pub struct Remains {
    config: Config,
    disk: Arc<dyn Disk>,
    identity: Identity,
    state: State,
    end: Position,
    latest_term: u64,
}

impl Drop for Remains {
    fn drop(&mut self) {
        self.disk.release();
    }
}

impl Remains {
    /// Reads the snapshot and the whole log after it, including entries that may never have been committed.
    ///
    /// # Errors
    /// If another process has locked the directory, it does not hold a server, or its data is damaged.
    pub fn read(config: Config) -> Result<Self, OpenError> {
        if config.disk.is_none() && !is_used(&config.data_dir) {
            return Err(failed(format!("{} holds no server data", config.data_dir.display())));
        }
        let disk = open_disk(&config)?;
        Self::replay(config, &disk).inspect_err(|_| disk.release())
    }

    fn replay(config: Config, disk: &Arc<dyn Disk>) -> Result<Self, OpenError> {
        let identity = Identity::load(disk.as_ref())?;
        let identity = identity
            .filter(|found| !found.witness)
            .ok_or_else(|| failed("this directory holds no server data"))?;
        check_present(disk.as_ref())?;
        let (_, found) = Snapshots::open(disk.clone(), config.history)?;
        let state = found.unwrap_or_else(|| State::empty(config.history, false));
        let mut state = state.kept_by(false, config.history)?;
        let log = Log::open(disk.clone(), Arc::new(MonotonicClock::default()), &log_options(&config))?;
        let replayed = check_continuity(&log, &state).and_then(|()| apply_all(&log, &mut state));
        let latest_term = log.vote().map_or(0, |vote| vote.term);
        log.stop();
        replayed?;
        let end = state.applied.map_or(Position { term: 0, index: 0 }, Position::from);
        Ok(Self { config, disk: disk.clone(), identity, state, end, latest_term })
    }

    /// The state after applying all entries that this server has.
    pub fn view(&self) -> View {
        self.state.store.view()
    }

    /// Writes that state as a snapshot, which [`crate::restore()`] takes.
    ///
    /// # Errors
    /// Those of `to`.
    pub fn export(&self, to: &mut dyn std::io::Write) -> std::io::Result<()> {
        crate::snapshot::write(to, &self.state)
    }

    /// The term and index of the last log entry. Of several servers, the one with the greatest pair has the most data.
    pub fn end(&self) -> (u64, u64) {
        (self.end.term, self.end.index)
    }

    /// The latest term that this server knows of. If it is greater than the term of the last entry, there may have been
    /// a leader whose writes are all missing here.
    pub fn latest_term(&self) -> u64 {
        self.latest_term.max(self.end.term)
    }

    /// The cluster's ID.
    pub fn cluster(&self) -> u128 {
        self.identity.cluster
    }

    /// All members of the cluster, including this server.
    pub fn members(&self) -> Vec<Peer> {
        self.state.membership.membership().nodes().map(|(id, node)| Peer::of(*id, node)).collect()
    }

    /// This server's entry among the members; `None` if it was never added.
    pub fn own(&self) -> Option<Peer> {
        self.members().into_iter().find(|member| member.id == self.identity.node)
    }

    /// Makes this server the only member of a new cluster and keeps its data. The commands that `amend` returns are
    /// applied first. Revisions continue far ahead, and all earlier ones have expired.
    ///
    /// If this is interrupted, the server cannot become leader until it is repeated.
    ///
    /// # Errors
    /// When the disk fails, or this server was never a member.
    pub fn go_on_alone(mut self, amend: impl FnOnce(&View) -> Vec<Command>) -> Result<Summary, OpenError> {
        let Some(own) = self.own() else {
            return Err(failed("this server never finished joining the cluster"));
        };
        for command in amend(&self.view()) {
            let entry = Entry { session: 0, sequence: 0, acknowledged: 0, bound_term: None, command };
            self.state.store.apply(self.end.term, entry);
        }
        self.state.skip_revisions(SystemTime::now());
        let members = BTreeMap::from([(own.id, own.node())]);
        let members = Membership::new(vec![BTreeSet::from([own.id])], members).map_err(failed)?;
        // The new membership counts as an entry after the last one, so the log before it is no longer needed.
        let end = Position { term: self.end.term, index: self.end.index + 1 };
        self.state.applied = Some(end.into());
        self.state.membership = StoredMembership::new(self.state.applied, members);
        // The new ID is saved first: a single-member cluster with the old ID could meet the other servers under the
        // same ID.
        let identity = Identity { cluster: (self.config.random)(), superseded: false, ..self.identity };
        identity.save(self.disk.as_ref())?;
        let (snapshots, _) = Snapshots::open(self.disk.clone(), self.config.history)?;
        snapshots.save(&self.state).map_err(failed)?;
        Ok(Summary::of(&self.view()))
    }
}

/// Applies the log entries that the state does not contain yet.
fn apply_all(log: &Log, state: &mut State) -> Result<(), OpenError> {
    let Some(last) = log.bounds().1 else { return Ok(()) };
    let mut next = state.applied.map_or(0, |id| id.index + 1);
    while next <= last.index {
        let end = (last.index + 1).min(next + CHUNK);
        for record in log.read(next..end).map_err(failed)? {
            let entry = to_entry(record).map_err(failed)?;
            state.apply(entry.log_id, entry.payload);
        }
        next = end;
    }
    Ok(())
}
