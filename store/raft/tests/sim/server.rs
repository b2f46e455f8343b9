//! A simulated server: a disk that survives crashes, and a replica that runs on it.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use litek8s_raft::disk::{Crash, Disk, MemoryDisk};
use litek8s_raft::{Clock, Config, Flushing, OpenError, Pause, Replica, Start, Timers};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::history::History;
use crate::network::{Network, Way, address};
use crate::random::Random;

/// How long a start may wait before the server's disk is freed.
const START_TIMEOUT: Duration = Duration::from_secs(3);

/// The size of a disk in bytes: far more than a run writes.
const DISK: u64 = 4 << 20;

/// A running replica, until its server is switched off. Clones share it.
#[derive(Clone)]
pub(crate) struct Running {
    pub(crate) server: u64,
    /// The number of this run, unique among the runs of all servers.
    pub(crate) start: u64,
    pub(crate) replica: Replica,
    /// Whether it is a witness, which has no state to read.
    pub(crate) witness: bool,
    pub(crate) pause: Pause,
    down: watch::Receiver<bool>,
}

impl Running {
    /// Runs `work` on the server, so that it is paused together with it. `None` if the server is switched off before
    /// the end.
    pub(crate) async fn alive<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut down = self.down.clone();
        tokio::select! {
            biased;
            _ = down.wait_for(|down| *down) => None,
            done = self.pause.keep(work) => Some(done),
        }
    }
}

pub(crate) struct Server {
    pub(crate) number: u64,
    witness: bool,
    /// The wall clock's offset from the start of the simulation in milliseconds, including jumps.
    shows: Arc<AtomicI64>,
    /// Fixed timers; without them, the server chooses random ones, and gives up requests sooner than a real one.
    timers: Option<Timers>,
    pub(crate) disk: MemoryDisk,
    running: Option<(Running, watch::Sender<bool>)>,
}

/// A wall clock based on tokio's virtual time, plus an offset.
struct VirtualClock(Instant, Arc<AtomicI64>);

impl Clock for VirtualClock {
    fn now(&self) -> Duration {
        let passed = i64::try_from(self.0.elapsed().as_millis()).unwrap();
        Duration::from_millis(u64::try_from(passed + self.1.load(Ordering::Relaxed)).unwrap_or(0))
    }
}

impl Server {
    pub(crate) fn new(number: u64, witness: bool, timers: Option<Timers>) -> Self {
        let shows = Arc::new(AtomicI64::new(1_000_000));
        let disk = MemoryDisk::new();
        disk.limit(DISK);
        Self { number, witness, shows, timers, disk, running: None }
    }

    /// Moves the wall clock by milliseconds: forward, as after a suspension of the machine, or backward, as after a
    /// correction.
    pub(crate) fn jump(&self, by: i64) {
        self.shows.fetch_add(by, Ordering::Relaxed);
    }

    pub(crate) fn running(&self) -> Option<&Running> {
        self.running.as_ref().map(|(running, _)| running)
    }

    /// Starts the server with the present contents of its disk.
    pub(crate) async fn start(
        &mut self,
        network: &Network,
        history: &History,
        random: &Random,
        start: Start,
    ) -> Result<(), OpenError> {
        let (sender, down) = watch::channel(false);
        let pause = Pause::default();
        let way = Way { network: network.clone(), from: self.number, down: down.clone() };
        let mut open = Box::pin(Replica::open(self.config(way, random.fork(), start, &pause)));
        // A start can wait for space on the disk, and no fault ends while the caller waits for the start.
        let replica = match tokio::time::timeout(START_TIMEOUT, &mut open).await {
            Ok(opened) => opened,
            Err(_) => {
                history.fault(format!("server {} waits to start, and its disk is freed", self.number));
                self.disk.free();
                open.await
            }
        }?;
        let (server, witness) = (self.number, self.witness);
        let running = Running { server, start: history.begin(), replica, witness, pause, down };
        network.attach(self.number, running.clone());
        if !witness {
            tokio::spawn(watch(running.clone(), history.clone()));
        }
        self.running = Some((running, sender));
        Ok(())
    }

    fn config(&self, way: Way, random: Random, start: Start, pause: &Pause) -> Config {
        let election = random.millis(300..600);
        self.disk.slow_down(random.millis(0..20));
        Config {
            disk: Some(Arc::new(self.disk.clone())),
            clock: Arc::new(VirtualClock(Instant::now(), self.shows.clone())),
            random: Arc::new(move || random.wide()),
            flushing: Flushing::Task,
            segment_size: 8 << 10,
            log_cache: 4 << 10,
            snapshot_entries: 25,
            keep_entries: 4,
            timers: self.timers.unwrap_or(Timers {
                heartbeat: Duration::from_millis(100),
                election_min: election,
                election_max: election + Duration::from_millis(300),
            }),
            patience: Duration::from_secs(if self.timers.is_some() { 15 } else { 3 }),
            transport: Some(Arc::new(way)),
            address: address(self.number),
            start,
            witness: self.witness,
            pause: Some(pause.clone()),
            ..Config::new("", format!("n{}", self.number))
        }
    }

    /// Switches the server off immediately. `crash` determines what happens to data that was not synced.
    pub(crate) fn crash(&mut self, network: &Network, crash: Crash) {
        let Some((running, down)) = self.running.take() else { return };
        network.detach(self.number);
        let left = self.disk.crashed(crash);
        // The remaining tasks of the old replica can no longer write, and end by themselves.
        self.disk.fail_at(0);
        self.disk = left;
        down.send_replace(true);
        running.pause.release();
        tokio::spawn(async move { running.replica.stop().await });
    }

    /// Removes a random file, or changes a byte in one. The byte is not in the newest log segment: damage to its last
    /// write could not be told from a write that was torn by a crash.
    pub(crate) fn damage(&self, random: &Random) -> Option<String> {
        let mut names = self.disk.list().unwrap();
        names.sort();
        if random.chance(50) {
            let name = random.pick(&names)?;
            self.disk.remove(name).unwrap();
            return Some(format!("all of {name}"));
        }
        let newest = names.iter().rev().find(|name| name.starts_with("log-")).cloned();
        names.retain(|name| Some(name) != newest.as_ref() && !name.ends_with(".tmp"));
        let name = random.pick(&names)?;
        let size = usize::try_from(self.disk.open(name).unwrap().size().unwrap()).unwrap();
        let offset = usize::try_from(random.draw()).unwrap().checked_rem(size)?;
        self.disk.flip(name, offset);
        Some(format!("byte {offset} of {name}"))
    }
}

/// Records what the server applies and when it leads.
async fn watch(running: Running, history: History) {
    let (mut applied, mut leadership) = (running.replica.applied(), running.replica.leadership());
    let watching = async {
        loop {
            history.observe(&running);
            let changed = tokio::select! {
                biased;
                changed = leadership.changed() => changed,
                changed = applied.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    };
    running.alive(watching).await;
}
