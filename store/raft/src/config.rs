//! The configuration of a replica, and the parts of its environment (disk, clock, randomness, transport) that
//! simulations replace.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use litek8s_store::Limits;

use crate::disk::Disk;
use crate::peer::{Start, Transport};
use crate::runtime::Pause;

/// A monotonic clock.
pub trait Clock: Send + Sync + 'static {
    /// The time since an arbitrary fixed moment.
    fn now(&self) -> Duration;
}

/// The clock of this machine.
pub struct MonotonicClock(Instant);

impl Default for MonotonicClock {
    fn default() -> Self {
        Self(Instant::now())
    }
}

impl Clock for MonotonicClock {
    fn now(&self) -> Duration {
        self.0.elapsed()
    }
}

/// Where the log is written and synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flushing {
    /// A thread of its own. Operations that arrive during a sync share the next one (group commit).
    Thread,
    /// The caller, before the append returns, so that events have one deterministic order.
    Inline,
    /// A task of the runtime, for simulations. Operations that arrive during a sync, which takes [`Disk::delay`] of the
    /// runtime's time, share the next one. The order of events is deterministic here too.
    Task,
}

/// The timers of Raft on fast paths; timeouts grow with the measured round trips. The only voter of a cluster elects
/// itself at once, whatever their values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timers {
    /// The interval of the leader's heartbeats.
    pub heartbeat: Duration,
    /// The shortest election timeout of a follower.
    pub election_min: Duration,
    /// The longest election timeout, and the duration of the leader's lease.
    pub election_max: Duration,
}

impl Timers {
    /// Election timeouts of three to four and a half heartbeats.
    pub fn with_heartbeat(heartbeat: Duration) -> Self {
        Self { heartbeat, election_min: heartbeat * 3, election_max: heartbeat * 9 / 2 }
    }
}

impl Default for Timers {
    /// With these values a lost leader is replaced within a second: after its lease and one election timeout.
    ///
    /// A slow disk does not depose a leader, because heartbeats do not wait for the disk. A vote, however, has to be
    /// durable before `election_min` has passed, and it waits behind the write in progress. If a majority of the disks
    /// need half of `election_min` for one sync, elections may fail.
    fn default() -> Self {
        Self::with_heartbeat(Duration::from_millis(100))
    }
}

/// The configuration of a replica. [`Config::new`] has the values for a server, [`Config::witness`] those for a
/// witness.
#[derive(Clone)]
pub struct Config {
    /// The data directory of the server. The replica uses only `raft/` in it.
    pub data_dir: PathBuf,
    /// The name under which the server is known to the others.
    pub node_name: String,
    /// The disk to use instead of `data_dir`.
    pub disk: Option<Arc<dyn Disk>>,
    /// Measures how long syncs take and how long ago a leader was heard of.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness: for the id of the cluster, the session of this start and the seed of Raft's random
    /// timeouts, among others.
    pub random: Arc<dyn Fn() -> u128 + Send + Sync>,
    /// Where the log is written and synced.
    pub flushing: Flushing,
    /// Bytes of a log segment, below 4 GiB.
    pub segment_size: usize,
    /// Bytes of log entries kept in memory.
    pub log_cache: usize,
    /// The number of log entries after which a snapshot is written, unless the last snapshot is larger than
    /// `snapshot_bytes`.
    pub snapshot_entries: u64,
    /// The bytes of log entries after which a snapshot is written too. If half the size of the last snapshot is more,
    /// that counts instead.
    pub snapshot_bytes: u64,
    /// The number of entries that stay in the log although a snapshot holds them, so that followers that were away need
    /// no snapshot; never more than `snapshot_bytes` of them.
    pub keep_entries: u64,
    /// The limits of the history that the store keeps for watches and reads of older revisions.
    pub history: Limits,
    /// The timers of Raft.
    pub timers: Timers,
    /// How long a proposal or read may take, including the wait for a leader.
    pub patience: Duration,
    /// Carries requests to the other servers. Without a transport this server stays the only one of its cluster.
    pub transport: Option<Arc<dyn Transport>>,
    /// The address at which the other servers reach this one.
    pub address: String,
    /// Whether a new directory starts a cluster or joins one.
    pub start: Start,
    /// Whether this is a witness: the third voter of a cluster of two servers, which keeps its vote and the end of the
    /// log but no state.
    pub witness: bool,
    /// Freezes all tasks of this replica, for simulations.
    pub pause: Option<Pause>,
}

impl Config {
    /// The configuration of a witness named `node_name`, which needs a few MB in `data_dir`.
    pub fn witness(data_dir: impl Into<PathBuf>, node_name: impl Into<String>) -> Self {
        Self {
            segment_size: 1 << 20,
            log_cache: 1 << 20,
            snapshot_entries: 1_000,
            snapshot_bytes: 8 << 20,
            keep_entries: 10_000,
            witness: true,
            ..Self::new(data_dir, node_name)
        }
    }

    /// The configuration of a server named `node_name` with its data in `data_dir`.
    pub fn new(data_dir: impl Into<PathBuf>, node_name: impl Into<String>) -> Self {
        Self {
            data_dir: data_dir.into(),
            node_name: node_name.into(),
            disk: None,
            clock: Arc::new(MonotonicClock::default()),
            random: Arc::new(|| uuid::Uuid::new_v4().as_u128()),
            flushing: Flushing::Thread,
            segment_size: 16 << 20,
            log_cache: 4 << 20,
            snapshot_entries: 20_000,
            snapshot_bytes: 64 << 20,
            keep_entries: 2_000,
            history: Limits::default(),
            timers: Timers::default(),
            patience: Duration::from_secs(15),
            transport: None,
            address: String::new(),
            start: Start::New,
            witness: false,
            pause: None,
        }
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("data_dir", &self.data_dir)
            .field("node_name", &self.node_name)
            .finish_non_exhaustive()
    }
}
