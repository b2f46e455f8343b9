//! Steps of opening a replica: its data directory, openraft's settings, and the checks that log and snapshot fit
//! together.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use openraft::SnapshotPolicy;

use crate::config::Config;
use crate::disk::Disk;
use crate::error::OpenError;
use crate::identity::{self, FIRST, Identity};
use crate::log::{Log, LogError, LogOptions, Position, check_present};
use crate::paths::MAX_ROUND_TRIP;
use crate::peer::Start;
use crate::snapshot::{Snapshots, State};

/// The replica's subdirectory in the server's data directory.
const DIRECTORY: &str = "raft";

pub(crate) fn failed(error: impl ToString) -> OpenError {
    OpenError::Raft(error.to_string())
}

/// Whether the directory holds a replica. Nothing is created by asking.
pub(crate) fn is_used(data_dir: &Path) -> bool {
    data_dir.join(DIRECTORY).is_dir()
}

impl Config {
    /// The disk that a replica with this configuration uses: `disk`, or else its directory, created and locked.
    ///
    /// # Errors
    /// When the directory cannot be created, or another process has locked it.
    pub fn open_disk(&self) -> Result<Arc<dyn Disk>, OpenError> {
        open_disk(self)
    }
}

pub(crate) fn open_disk(config: &Config) -> Result<Arc<dyn Disk>, OpenError> {
    if let Some(disk) = &config.disk {
        return Ok(disk.clone());
    }
    let path = config.data_dir.join(DIRECTORY);
    let directory = path.display().to_string();
    #[cfg(not(target_os = "linux"))]
    return Err(OpenError::Directory { directory, source: std::io::ErrorKind::Unsupported.into() });
    #[cfg(target_os = "linux")]
    match crate::disk::RealDisk::open(&path) {
        Ok(disk) => Ok(Arc::new(disk)),
        Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => Err(OpenError::InUse { directory }),
        Err(source) => Err(OpenError::Directory { directory, source }),
    }
}

pub(crate) fn log_options(config: &Config) -> LogOptions {
    LogOptions { segment_size: config.segment_size, cache: config.log_cache, flushing: config.flushing }
}

/// Opens the identity, the snapshot and the log of a directory, or creates them in an empty one.
///
/// The identity is written last. So a directory that has one must have a log, and one that has none must not have used
/// its log yet.
pub(super) fn open_files(
    config: &Config,
    disk: &Arc<dyn Disk>,
) -> Result<(Identity, Snapshots, State, Log), OpenError> {
    let known = Identity::load(disk.as_ref())?;
    if known.is_some_and(|known| known.superseded) {
        return Err(OpenError::Superseded { directory: config.data_dir.display().to_string() });
    }
    if known.is_some() {
        check_present(disk.as_ref())?;
    }
    let (snapshots, found) = Snapshots::open(disk.clone(), config.history)?;
    let state = found.unwrap_or_else(|| State::empty(config.history, config.witness));
    if known.is_some_and(|known| known.witness != config.witness) || state.witness != config.witness {
        let (here, asked) = if config.witness { ("server", "witness") } else { ("witness", "server") };
        return Err(failed(format!("this data directory belongs to a {here}, so a {asked} cannot use it")));
    }
    let log = Log::open(disk.clone(), config.clock.clone(), &log_options(config))?;
    check_continuity(&log, &state)?;
    let (last, term) = (log.bounds().1, log.vote().map(|vote| vote.term));
    let empty = last.is_none() && state.applied.is_none();
    let identity = match known {
        // The first server of a cluster has an entry or a restored snapshot before it has a term.
        Some(known) if known.node == FIRST && empty && term > Some(0) => {
            return Err(corrupt("snapshot-*.snap", "a missing snapshot".to_owned()));
        }
        Some(known) => known,
        None if empty && term.is_none() => create_identity(config, disk.as_ref())?,
        None => return Err(corrupt(identity::FILE, "a missing identity".to_owned())),
    };
    // A vote is durable before the first entry of its term. With an older one, this server could vote twice in a term.
    if let Some(last) = last.filter(|last| last.term > term.unwrap_or(0)) {
        return Err(corrupt(
            "vote",
            format!("a vote that is older than the log, which is in term {},", last.term),
        ));
    }
    Ok((identity, snapshots, state, log))
}

fn create_identity(config: &Config, disk: &dyn Disk) -> Result<Identity, LogError> {
    let (node, cluster) = match config.start {
        Start::New => (FIRST, (config.random)()),
        Start::Join { cluster, node } => (node, cluster),
    };
    let identity = Identity { node, cluster, witness: config.witness, superseded: false };
    identity.save(disk).map(|()| identity)
}

fn corrupt(file: &str, what: String) -> OpenError {
    OpenError::Log(LogError::Corrupt { file: file.to_owned(), offset: 0, what })
}

/// Refuses a log that begins after the end of the snapshot: the entries in between would be missing.
pub(crate) fn check_continuity(log: &Log, state: &State) -> Result<(), OpenError> {
    match log.bounds().0.filter(|purged| Some(*purged) > state.applied.map(Position::from)) {
        Some(Position { index, .. }) => {
            let what = format!("a missing or older snapshot, which has to hold the entries up to {index},");
            Err(corrupt("snapshot-*.snap", what))
        }
        None => Ok(()),
    }
}

/// The seed of openraft's random election timeouts.
pub(super) fn seed(config: &Config) -> u64 {
    let [bytes @ .., _, _, _, _, _, _, _, _] = (config.random)().to_le_bytes();
    u64::from_le_bytes(bytes)
}

pub(super) fn raft_config(config: &Config) -> Result<openraft::Config, OpenError> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    if config.timers.election_min >= config.timers.election_max {
        return Err(failed("the shortest election timeout must be below the longest"));
    }
    let timeout = MAX_ROUND_TRIP.max(config.timers.election_max);
    openraft::Config {
        cluster_name: "litek8s".to_owned(),
        // `leading` and `elections` have the timers. To openraft these three are upper bounds: for the answer to a
        // heartbeat, for that to a vote, and for the lease.
        heartbeat_interval: millis(timeout),
        election_timeout_min: millis(timeout * 3 / 2),
        election_timeout_max: millis(timeout * 2),
        enable_heartbeat: false,
        enable_elect: false,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_entries),
        max_in_snapshot_log_to_keep: config.keep_entries,
        purge_batch_size: 256,
        // The capacity of openraft's statistics on log stages, which are not used.
        log_stage_capacity: Some(1),
        enable_pre_vote: Some(true),
        // Every start begins a new term, so that writes bound to an earlier term are fenced.
        enable_leader_restore: Some(false),
        // A follower that lost entries gets them again, once `followers` lets its answers through.
        allow_log_reversion: Some(true),
        ..openraft::Config::default()
    }
    .validate()
    .map_err(failed)
}
