//! Implements openraft's storage traits on top of our log.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures::{Stream, stream};
use litek8s_store::Entry;
use openraft::entry::RaftEntry as _;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::vote::{RaftLeaderId, RaftVote as _};
use openraft::{EntryPayload, OptionalSend};

use crate::log::{Ballot, Kind, Log, Record, durably};
use crate::membership;
use crate::types::{LeaderId, LogId, Membership, Proposal, RaftEntry, RaftVote, TypeConfig};

/// How many entries are read from the log at a time for applying them.
const CHUNK: u64 = 256;
/// How many entries are read from the log at a time for replication.
const SENT: u64 = 16;
/// The largest total payload of one replication request in bytes. A single larger entry is sent alone.
const SENT_BYTES: usize = 512 << 10;

/// The log as openraft's storage. Clones use the same log.
#[derive(Clone)]
pub(crate) struct LogStorage {
    log: Log,
    node: u64,
    sole_voter: Arc<AtomicBool>,
}

impl LogStorage {
    pub(crate) fn new(log: Log, node: u64) -> Self {
        Self { log, node, sole_voter: Arc::default() }
    }

    /// Whether this server is the only voter. The flag is exact: a membership takes effect as soon as it is appended,
    /// before any other server can have it.
    pub(crate) fn sole_voter(&self) -> Arc<AtomicBool> {
        self.sole_voter.clone()
    }

    pub(crate) fn note_membership(&self, membership: &Membership) {
        let alone = is_alone(self.node, membership);
        self.sole_voter.store(alone, Ordering::SeqCst);
    }
}

fn is_alone(node: u64, membership: &Membership) -> bool {
    let configs = membership.get_joint_config();
    !configs.is_empty() && configs.iter().all(|config| config.iter().eq([&node]))
}

pub(crate) fn to_record(entry: &RaftEntry) -> Record {
    let (kind, payload) = match &entry.payload {
        EntryPayload::Blank => (Kind::Blank, Bytes::new()),
        EntryPayload::Normal(proposal) => (Kind::Command, proposal.0.encode().into()),
        EntryPayload::Membership(members) => (Kind::Membership, membership::encode(members).into()),
    };
    Record { kind, position: entry.log_id.into(), payload }
}

pub(crate) fn to_entry(record: Record) -> io::Result<RaftEntry> {
    let payload = match record.kind {
        Kind::Command => {
            let entry = Entry::decode(record.payload).map_err(io::Error::other)?;
            EntryPayload::Normal(Proposal(Arc::new(entry)))
        }
        Kind::Membership => {
            let members = membership::decode(record.payload).map_err(io::Error::other)?;
            EntryPayload::Membership(members)
        }
        Kind::Blank | Kind::Truncate | Kind::TruncateAll | Kind::Purge => EntryPayload::Blank,
    };
    Ok(RaftEntry::new(record.position.into(), payload))
}

fn to_range(range: &impl RangeBounds<u64>) -> std::ops::Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<TypeConfig> for LogStorage {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<RaftEntry>> {
        let records = self.log.read_retrying(to_range(&range)).await?;
        records.into_iter().map(to_entry).collect()
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<RaftEntry>> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut next = start;
        while next < end {
            // The first entry is read alone, because it may be large.
            let until = if entries.is_empty() { next + 1 } else { end.min(next + SENT) };
            let records = self.log.read_retrying(next..until).await?;
            if records.is_empty() {
                break;
            }
            for record in records {
                bytes += record.payload.len();
                if bytes > SENT_BYTES && !entries.is_empty() {
                    return Ok(entries);
                }
                entries.push(to_entry(record)?);
            }
            next = until;
        }
        Ok(entries)
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<RaftEntry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let range = to_range(&range);
        let log = self.log.clone();
        let chunks = stream::unfold(range.start, move |start| {
            let end = range.end.min(start.saturating_add(CHUNK));
            let log = log.clone();
            async move {
                if start >= end {
                    return None;
                }
                let entries: Vec<_> = match log.read_retrying(start..end).await {
                    Ok(records) => records.into_iter().map(to_entry).collect(),
                    Err(error) => vec![Err(error)],
                };
                (!entries.is_empty()).then_some((stream::iter(entries), end))
            }
        });
        futures::StreamExt::flatten(chunks)
    }

    async fn read_vote(&mut self) -> io::Result<Option<RaftVote>> {
        Ok(self.log.vote().map(|ballot| {
            let leader = LeaderId::new(ballot.term, ballot.node);
            RaftVote::from_leader_id(leader, ballot.elected)
        }))
    }
}

impl RaftLogStorage<TypeConfig> for LogStorage {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let (purged, last) = self.log.bounds();
        Ok(LogState { last_purged_log_id: purged.map(Into::into), last_log_id: last.map(Into::into) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> io::Result<()> {
        let leader = vote.leader_id();
        let ballot = Ballot { term: leader.term, node: leader.voted_for, elected: vote.is_committed() };
        durably(|done| self.log.save_vote(ballot, done)).await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut records = Vec::new();
        for entry in entries {
            if let EntryPayload::Membership(members) = &entry.payload {
                self.note_membership(members);
            }
            records.push(to_record(&entry));
        }
        self.log.append(records, Box::new(|result| callback.io_completed(result)))
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        // A membership change may be among the removed entries. `false` is the safe value: it only disables an
        // optimisation.
        self.sole_voter.store(false, Ordering::SeqCst);
        durably(|done| self.log.truncate_after(last.map(Into::into), done)).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        durably(|done| self.log.purge(upto.into(), done)).await
    }
}
