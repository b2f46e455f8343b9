//! A replica: a server's copy of the cluster's state, and the interface to read and change it. This module opens and
//! stops replicas, reports their status and finds the leader; its submodules each extend [`Replica`] by one task.

mod alone;
mod batching;
mod elections;
mod history;
mod leading;
mod members;
mod moving;
pub(crate) mod opening;
mod probing;
mod proposing;
mod reading;
mod receiving;
mod rewriting;
mod space;
mod stalls;
mod succession;
mod witness;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use litek8s_store::{GroupResource, Limits, Revision, View};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{Instant as _, Raft, RaftMetrics, ServerState};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use crate::config::{Clock, Config, Flushing, Timers};
use crate::disk::Disk;
use crate::error::{DISK_FULL, OpenError, ProposeError};
use crate::followers::Followers;
use crate::identity::{FIRST, Identity};
use crate::log::{Log, last_written};
use crate::machine::{Machine, Published, blocking};
use crate::message::{SentAway, Superseded};
use crate::network::Network;
use crate::paths::Paths;
use crate::peer::Peer;
use crate::proposer::Proposer;
use crate::runtime::{Seeded, kept, spawn};
use crate::signal::Listener;
use crate::snapshot::{Arriving, Snapshots, State};
use crate::status::{Leadership, Quorum, ReplicaStatus};
use crate::storage::LogStorage;
use crate::types::TypeConfig;
use crate::uptime::Uptime;
use batching::Batches;
use elections::ElectionTimer;
use opening::{failed, open_disk, open_files, raft_config, seed};
use reading::Rounds;
use space::{Admission, keep_space};
use stalls::watch_disk;
use succession::give_way;
use witness::stand_in;

/// How long to wait before a leader is sought again.
const RETRY: Duration = Duration::from_millis(10);

/// The disk counts as stalled when one write takes longer than this. Clients are then better served by another server.
const STALL: Duration = Duration::from_secs(2);

/// The failure of a replica whose Raft task has ended without an error of its own.
const ENDED: &str = "the Raft task has ended";

/// The leader, as far as this server knows.
enum Lead {
    /// This server leads, in this term.
    Own(u64),
    /// Another server leads.
    Other(Peer),
}

/// A server's copy of the cluster's state. Clones share it.
#[derive(Clone)]
pub struct Replica {
    inner: Arc<Inner>,
}

struct Inner {
    raft: Raft<TypeConfig, Machine>,
    log: Log,
    disk: Arc<dyn Disk>,
    identity: Identity,
    state: Arc<Mutex<State>>,
    published: Arc<Published>,
    leadership: watch::Receiver<Leadership>,
    sole_voter: Arc<AtomicBool>,
    proposer: Proposer,
    batches: Batches,
    patience: Duration,
    snapshot_bytes: u64,
    history: Limits,
    flushing: Flushing,
    election_timer: Mutex<ElectionTimer>,
    clock: Arc<dyn Clock>,
    network: Network,
    snapshots: Arc<Snapshots>,
    arriving: Arriving,
    /// When a leader was last heard from, in milliseconds of the clock; 0 if none was.
    heard: AtomicU64,
    rounds: Rounds,
    admission: Admission,
    observer: Mutex<Option<JoinHandle<()>>>,
    witness: bool,
    /// The former clusters that this one replaced by a recovery, with the time of each.
    succeeded: Mutex<BTreeMap<u128, SystemTime>>,
    /// The task that runs the timers and watches the disk. At a witness it watches for a leader instead of the disk.
    watcher: Mutex<Option<JoinHandle<()>>>,
    /// Has a receiver for each [`Inner::write_files`] that has not ended.
    writes: watch::Sender<()>,
}

impl Inner {
    /// Runs `work`, which goes on if the caller is cancelled. From this call on, [`Replica::stop`] waits for it.
    fn write_files<T, F>(&self, work: F) -> impl Future<Output = std::io::Result<T>> + use<T, F>
    where
        T: Send + 'static,
        F: FnOnce() -> std::io::Result<T> + Send + 'static,
    {
        let in_progress = self.writes.subscribe();
        blocking(self.flushing, move || {
            let _in_progress = in_progress;
            work()
        })
    }
}

impl Replica {
    /// Recovers the state from the disk and joins the other members of the cluster.
    ///
    /// A new directory starts a cluster of one server, unless [`Config::start`] says otherwise. If this server is the
    /// only voter, this returns once it leads and has applied its whole log.
    pub fn open(config: Config) -> BoxFuture<'static, Result<Self, OpenError>> {
        Box::pin(kept(config.pause.clone(), Self::recover(config)))
    }

    async fn recover(config: Config) -> Result<Self, OpenError> {
        let disk = open_disk(&config)?;
        let written = last_written(disk.as_ref());
        let (identity, snapshots, state, log) = open_files(&config, &disk)?;
        let storage = LogStorage::new(log.clone(), identity.node);
        let machine = Machine::new(state, snapshots, config.history, config.flushing, config.snapshot_bytes);
        let (state, published) = (machine.state(), machine.published());
        let snapshots = machine.snapshots();
        let raft_config = raft_config(&config)?;
        let network = Network {
            transport: config.transport.clone(),
            identity,
            random: config.random.clone(),
            address: Arc::new(Mutex::new(config.address.clone())),
            heard: Arc::default(),
            witness: config.witness,
            superseded: Arc::default(),
            fenced: Arc::default(),
            sent_away: Arc::default(),
            followers: Arc::new(Mutex::new(Followers::new(identity.node))),
            paths: Arc::new(Mutex::new(Paths::new(identity.node, config.timers))),
            uptime: Arc::new(Uptime::new(config.timers.heartbeat)),
            resend_interval: config.timers.heartbeat * 2,
            prefixes: Arc::default(),
            ended_term: Arc::default(),
            metrics: Arc::default(),
        };
        let raft = Raft::new(identity.node, Arc::new(raft_config), network.clone(), storage.clone(), machine);
        // All random numbers that openraft draws come from this seed, in all of its tasks.
        let raft = Seeded::scope(seed(&config), raft).await.map_err(failed)?;
        network.metrics.get_or_init(|| raft.metrics());
        let (sender, leadership) = watch::channel(Leadership::default());
        let observer =
            spawn(observe(raft.metrics(), raft.server_metrics(), network.ended_term.subscribe(), sender));
        let replica = Self {
            inner: Arc::new(Inner {
                raft,
                log,
                disk,
                identity,
                state,
                published,
                leadership,
                sole_voter: storage.sole_voter(),
                proposer: Proposer::new((config.random)()),
                batches: Batches::default(),
                patience: config.patience,
                snapshot_bytes: config.snapshot_bytes,
                history: config.history,
                flushing: config.flushing,
                election_timer: Mutex::default(),
                clock: config.clock.clone(),
                network,
                snapshots,
                arriving: Arriving::default(),
                heard: AtomicU64::new(0),
                rounds: Rounds::default(),
                admission: Admission::default(),
                observer: Mutex::new(Some(observer)),
                witness: config.witness,
                succeeded: Mutex::default(),
                watcher: Mutex::new(None),
                writes: watch::Sender::new(()),
            }),
        };
        replica.start(&config, &storage).await?;
        let (inner, lease) = (Arc::downgrade(&replica.inner), config.timers.election_max);
        let (timing, witness) = (replica.run_timers(config.timers), config.witness);
        let (leadership, metrics) = (replica.leadership(), replica.inner.raft.server_metrics());
        let giving_way = give_way(inner.clone(), written);
        let keeping = keep_space(inner.clone(), replica.leadership(), config.segment_size);
        let watcher = spawn(async move {
            let watching = async {
                match witness {
                    true => stand_in(inner, lease).await,
                    false => {
                        alone::unless_alone(metrics, || {
                            watch_disk(inner.clone(), leadership.clone(), lease * 2)
                        })
                        .await
                    }
                }
            };
            let working = async { tokio::join!(biased; timing, watching, keeping) };
            tokio::select! {
                biased;
                _ = working => {}
                () = async { giving_way.await; std::future::pending().await } => {}
            }
        });
        *replica.inner.watcher.lock().unwrap_or_else(PoisonError::into_inner) = Some(watcher);
        Ok(replica)
    }

    /// Runs until openraft stops, and does not keep the replica alive.
    fn run_timers(&self, timers: Timers) -> impl Future<Output = ()> + use<> {
        let (inner, mut leadership) = (Arc::downgrade(&self.inner), self.leadership());
        let (uptime, witness) = (self.inner.network.uptime.clone(), self.inner.witness);
        let metrics = self.inner.raft.server_metrics();
        async move {
            let run = || async {
                tokio::select! {
                    biased;
                    () = uptime.run() => {}
                    () = leading::lead(inner.clone(), timers.heartbeat) => {}
                    () = probing::probe_members(inner.clone(), timers.heartbeat) => {}
                    // Full servers come first; see `stand_in`.
                    () = elections::run_timer(inner.clone(), timers), if !witness => {}
                }
            };
            tokio::select! {
                biased;
                () = async { while leadership.changed().await.is_ok() {} } => {}
                () = alone::unless_alone(metrics, run) => {}
            }
        }
    }

    async fn start(&self, config: &Config, storage: &LogStorage) -> Result<(), OpenError> {
        let raft = &self.inner.raft;
        let own = self.inner.identity.node;
        if !raft.is_initialized().await.map_err(failed)? && own == FIRST {
            let (name, address) = (config.node_name.clone(), config.address.clone());
            let peer = Peer { id: own, name, address, witness: false };
            let members = BTreeMap::from([(own, peer.node())]);
            raft.initialize(members).await.map_err(failed)?;
        }
        let members = raft
            .with_raft_state(|state| state.membership_state.effective().membership().clone())
            .await
            .map_err(failed)?;
        storage.note_membership(&members);
        if !self.inner.sole_voter.load(Ordering::SeqCst) {
            return Ok(());
        }
        // Has no effect if the initialisation has already started the election.
        raft.trigger().elect(false).await.map_err(failed)?;
        let deadline = Instant::now() + config.patience;
        self.leader(deadline).await.map(|_| ()).ok_or_else(|| failed("no leader was elected in time"))
    }

    /// The state that this server has applied, in constant time. It may be behind that of the leader.
    pub fn view(&self) -> View {
        self.inner.published.view()
    }

    /// A channel with the revision of [`Replica::view`].
    pub fn applied(&self) -> watch::Receiver<Revision> {
        self.inner.published.revision()
    }

    /// A channel with the revision of the last change to objects of one resource.
    pub fn changes(&self, resource: &GroupResource) -> watch::Receiver<Revision> {
        self.inner.published.subscribers(resource).revision.subscribe()
    }

    /// As [`Replica::changes`] without the revision, for subscribers of which there are thousands.
    pub fn listen(&self, resource: &GroupResource) -> Listener {
        self.inner.published.subscribers(resource).signal.listen()
    }

    /// A channel that says whether this server leads.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }

    /// The state of the replica, for health checks and metrics.
    pub fn status(&self) -> ReplicaStatus {
        let metrics = self.inner.raft.metrics().borrow_watched().clone();
        let syncs = &self.inner.log.shared().syncs;
        let superseded = self.inner.network.is_fenced();
        let outdated = superseded.then(|| Superseded.to_string());
        let broken = metrics.running_state.as_ref().err().map(ToString::to_string);
        // A task that panicked reports nothing; the task that observes it ends.
        let ended = self.inner.leadership.has_changed().is_err().then(|| ENDED.to_owned());
        let now = self.inner.clock.now();
        let quorum = metrics.heartbeat.as_ref().map(|beats| {
            let fresh = |id: &u64| {
                *id == self.inner.identity.node
                    || beats
                        .get(id)
                        .copied()
                        .flatten()
                        .is_some_and(|at| at.elapsed() <= self.contact_timeout(*id))
            };
            let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
            Quorum { answering: voters.iter().filter(|id| fresh(id)).count(), voters: voters.len() }
        });
        let heard = Duration::from_millis(self.inner.heard.load(Ordering::Relaxed));
        let limit = self.contact_timeout(metrics.vote.leader_id.voted_for);
        let follows = !heard.is_zero() && now.saturating_sub(heard) <= limit;
        ReplicaStatus {
            in_touch: !superseded && quorum.map_or(follows, Quorum::holds),
            caught_up: self.inner.rounds.caught_up.load(Ordering::Relaxed),
            quorum,
            node: self.inner.identity.node,
            cluster: self.inner.identity.cluster,
            leadership: *self.inner.leadership.borrow(),
            leader: metrics.current_leader,
            voters: metrics.membership_config.voter_ids().collect(),
            last_log: metrics.last_log_index,
            applied: self.inner.published.applied(),
            snapshot: metrics.snapshot.map(|id| id.index),
            revision: self.inner.published.view().revision(),
            syncs: syncs.count(),
            sync_p50: syncs.percentile(50),
            sync_p99: syncs.percentile(99),
            full: self.inner.log.is_full(),
            stalled: self.inner.log.busy().filter(|busy| *busy >= STALL),
            failure: self.inner.log.failure().map(str::to_owned).or(outdated).or(broken).or(ended),
            superseded,
            sent_away: self.inner.network.sent_away.load(Ordering::Relaxed),
        }
    }

    fn contact_timeout(&self, member: u64) -> Duration {
        self.inner.network.paths().contact_timeout(member)
    }

    /// Waits until this replica can never write again, and returns why. Only a new process can continue.
    ///
    /// A transient error, such as a full disk, does not end a replica. [`Replica::stop`] does.
    pub async fn failed(&self) -> String {
        // Every failure shuts openraft down, one of the log with the next write at the latest.
        let mut leadership = self.leadership();
        while leadership.changed().await.is_ok() {}
        self.status().failure.unwrap_or_else(|| ENDED.to_owned())
    }

    pub(crate) fn metrics(&self) -> WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>> {
        self.inner.raft.metrics()
    }

    pub(crate) fn snapshots(&self) -> &Snapshots {
        &self.inner.snapshots
    }

    /// Requests a snapshot, whatever the size of the state and the number of entries since the last one. Returns before
    /// it is written.
    pub async fn snapshot(&self) -> Result<(), ProposeError> {
        self.inner.snapshots.ask();
        let asked = self.inner.raft.trigger().snapshot().await;
        asked.map_err(|error| ProposeError::NotApplied(error.to_string()))
    }

    /// Stops the replica. Afterwards everything acknowledged is on the disk, and another process can open the
    /// directory.
    pub async fn stop(&self) {
        // openraft may be waiting for a write that waits for disk space.
        self.inner.log.stop_waiting();
        if self.inner.raft.shutdown().await.is_err() {
            tracing::error!("the Raft task panicked; the shutdown continues");
        }
        for task in [&self.inner.observer, &self.inner.watcher] {
            let task = task.lock().unwrap_or_else(PoisonError::into_inner).take();
            if let Some(task) = task {
                // The task ends with openraft. An error means that it panicked, which was logged.
                let _ = task.await;
            }
        }
        let (log, snapshots) = (self.inner.log.clone(), self.inner.snapshots.clone());
        let stopped = blocking(self.inner.flushing, move || {
            log.stop();
            // openraft does not wait for a snapshot that is being written.
            snapshots.stop();
            Ok(())
        });
        if stopped.await.is_err() {
            tracing::error!("failed to stop the Raft log; the shutdown continues");
        }
        self.inner.writes.closed().await;
        self.inner.disk.release();
    }

    /// Waits until this server leads. `None` if it does not by the deadline, or no longer can.
    async fn leader(&self, deadline: Instant) -> Option<Leadership> {
        let mut leadership = self.inner.leadership.clone();
        let led = leadership.wait_for(|leadership| leadership.leader);
        let led = timeout_at(deadline, led).await;
        led.ok()?.ok().map(|leadership| *leadership)
    }

    /// Waits until this server leads or knows the leader. `None` if it does not by the deadline, or no longer can.
    async fn lead(&self, deadline: Instant) -> Option<Lead> {
        let own = self.inner.identity.node;
        let mut metrics = self.inner.raft.metrics();
        loop {
            // Callers repeat this while the leader cannot be reached, so the deadline has to end it here.
            let network = &self.inner.network;
            let out = network.is_fenced() || network.sent_away.load(Ordering::Relaxed);
            if out || Instant::now() >= deadline {
                return None;
            }
            let leadership = *self.inner.leadership.borrow();
            if leadership.leader {
                return Some(Lead::Own(leadership.term));
            }
            let other = {
                let seen = metrics.borrow_watched();
                seen.running_state.as_ref().ok()?;
                let leader = seen.current_leader.filter(|leader| *leader != own);
                leader.and_then(|id| Some(Peer::of(id, seen.membership_config.membership().get_node(&id)?)))
            };
            if let Some(other) = other {
                return Some(Lead::Other(other));
            }
            let mut leadership = self.inner.leadership.clone();
            let changed = async {
                tokio::select! {
                    biased;
                    changed = metrics.changed() => changed.is_ok(),
                    led = leadership.wait_for(|leadership| leadership.leader) => led.is_ok(),
                }
            };
            if !timeout_at(deadline, changed).await.ok()? {
                return None;
            }
        }
    }

    /// Waits until this server has applied the entry at `index`; false if it has not by the deadline.
    async fn reaches(&self, index: u64, deadline: Instant) -> bool {
        if self.inner.published.applied() >= Some(index) {
            return true;
        }
        let mut metrics = self.inner.raft.metrics();
        let applied = async {
            while self.inner.published.applied() < Some(index) {
                if metrics.changed().await.is_err() {
                    return false;
                }
            }
            true
        };
        timeout_at(deadline, applied).await.unwrap_or(false)
    }

    fn reason(&self) -> String {
        let status = self.status();
        // A server that waits for its disk hears of no quorum, although the others may have one.
        if status.full {
            return DISK_FULL.to_owned();
        }
        if let Some(error) = self.inner.log.blocked() {
            return format!("this server is waiting until it can write its Raft log: {error}");
        }
        let network = &self.inner.network;
        let reachable =
            status.voters.iter().filter(|id| network.paths().is_reachable(**id, network.uptime.now()));
        let probed = Quorum { answering: reachable.count(), voters: status.voters.len() };
        let lost =
            Some(status.quorum.unwrap_or(probed)).filter(|quorum| quorum.voters > 0 && !quorum.holds());
        let lost = lost.map(|quorum| format!("no quorum: {} of {} answer", quorum.answering, quorum.voters));
        let out = status.sent_away.then(|| SentAway.to_string());
        status.failure.or(out).or(lost).unwrap_or_else(|| {
            let is_alone = status.leadership.leader && status.voters.len() == 1;
            if is_alone { self.timeout_reason() } else { "no leader is reachable".to_owned() }
        })
    }

    /// Why the leader has not committed an entry in time. The only voter waits for nobody else.
    fn timeout_reason(&self) -> String {
        let status = self.status();
        match (status.voters.len(), status.stalled) {
            (1, Some(stalled)) => format!("this server's disk has not answered for {} s", stalled.as_secs()),
            (1, None) => "this server did not finish in time: its CPU or its disk is overloaded".to_owned(),
            _ => "no quorum answered in time".to_owned(),
        }
    }
}

/// Publishes whether this server leads. A leader that has applied an entry of its own term has applied all earlier
/// entries.
async fn observe(
    mut metrics: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    mut server: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    mut ended_term: watch::Receiver<u64>,
    leadership: watch::Sender<Leadership>,
) {
    loop {
        let ended = *ended_term.borrow_and_update();
        let now = {
            let seen = metrics.borrow_watched();
            let applied = seen.last_applied.map(|id| id.leader_id.term);
            Leadership {
                term: seen.current_term,
                leader: seen.running_state.is_ok()
                    && seen.state == ServerState::Leader
                    && seen.current_term > ended
                    && applied == Some(seen.current_term),
            }
        };
        leadership.send_if_modified(|present| {
            let changed = *present != now;
            *present = now;
            changed
        });
        // `metrics` changes several times for each write. The end of a leadership shows in `server` first.
        let leads = |seen: &RaftServerMetrics<TypeConfig>| {
            seen.state == ServerState::Leader && seen.vote.leader_id.term == now.term
        };
        let changed = async {
            while now.leader && leads(&server.borrow_watched()) && server.changed().await.is_ok() {}
            metrics.changed().await.is_ok()
        };
        tokio::select! {
            biased;
            Ok(()) = ended_term.changed() => {}
            runs = changed => if !runs { break },
        }
    }
    leadership.send_modify(|present| present.leader = false);
}

#[cfg(test)]
mod tests;
