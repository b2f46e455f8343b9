//! The state of a replica as health checks and metrics report it.

use std::time::Duration;

use litek8s_store::Revision;

/// Who leads, as far as this server knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The current term.
    pub term: u64,
    /// Whether this server is the leader of this term and has applied every entry of earlier terms.
    pub leader: bool,
}

/// The number of voters that answer the leader, as only the leader knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// The voters that answered the leader within the last few leases, including the leader itself.
    pub answering: usize,
    /// All voters.
    pub voters: usize,
}

impl Quorum {
    /// Whether a majority answers.
    pub fn holds(self) -> bool {
        self.answering > self.voters / 2
    }
}

/// The state of a replica, for health checks and metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// The Raft node id of this server.
    pub node: u64,
    /// The random id of the cluster.
    pub cluster: u128,
    /// The term, and whether this server leads it.
    pub leadership: Leadership,
    /// The node id of the leader, if one is known.
    pub leader: Option<u64>,
    /// Whether this server leads a quorum that answers, or has heard from a leader within the last few leases.
    pub in_touch: bool,
    /// Whether this server has, since it started, applied everything that was acknowledged before the start.
    pub caught_up: bool,
    /// How many voters answer; `None` unless this server leads.
    pub quorum: Option<Quorum>,
    /// The node ids of the voters.
    pub voters: Vec<u64>,
    /// The index of the last entry in the log.
    pub last_log: Option<u64>,
    /// The index of the last entry applied.
    pub applied: Option<u64>,
    /// The index of the last entry that the current snapshot covers.
    pub snapshot: Option<u64>,
    /// The revision of the store.
    pub revision: Revision,
    /// The number of log syncs since the start.
    pub syncs: u64,
    /// The median duration of a log sync.
    pub sync_p50: Duration,
    /// The 99th percentile of the duration of a log sync.
    pub sync_p99: Duration,
    /// How long the current write of the log has taken, if the disk counts as stalled.
    pub stalled: Option<Duration>,
    /// Whether the log waits because the disk is full.
    pub full: bool,
    /// Whether the cluster was recovered without this server, which therefore no longer takes part.
    pub superseded: bool,
    /// Whether a leader answered that this server is not a member, and no leader has been heard of since.
    pub sent_away: bool,
    /// Why this server can no longer write. Only a restart helps.
    pub failure: Option<String>,
}

/// The state of a replica's disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskStatus {
    /// By how many bytes the objects may still grow before this disk is nearly full; `None` if its size is unknown.
    pub headroom: Option<u64>,
    /// Whether this disk is nearly full. The cluster refuses to grow when no majority has space.
    pub nearly_full: bool,
    /// The transient error whose end the log waits for, such as a full disk or a lack of file descriptors.
    pub blocked: Option<String>,
}
