//! Injects faults into a simulation at random times, and ends each of them some time later.

use std::time::Duration;

use litek8s_raft::disk::{Crash, MemoryDisk};
use tokio::time::{Instant, sleep_until};

use crate::cluster::Cluster;
use crate::network::{FAIR, Weather};

/// The largest and the smallest number of servers.
const MOST: usize = 5;
const LEAST: usize = 3;

/// The end of a fault.
#[derive(Clone, Copy)]
enum End {
    Restart(u64),
    /// A failed disk is replaced by its state after a crash: data that was not synced may be lost.
    Replug(u64),
    Damage(u64),
    Heal,
    Clear,
    Fast(u64),
    Resume(u64),
    /// The disk has space again, and the process has file descriptors.
    Relieve(u64),
    /// The copy of the server's disk is put back.
    RollBack(u64),
}

pub(crate) struct Faults {
    pub(crate) cluster: Cluster,
    ends: Vec<(Instant, End)>,
    /// An older copy of a server's disk. It is dropped when the members change.
    copy: Option<(u64, MemoryDisk)>,
}

impl Faults {
    pub(crate) fn new(cluster: Cluster) -> Self {
        Self { cluster, ends: Vec::new(), copy: None }
    }

    pub(crate) async fn run(&mut self, until: Instant) {
        let mut next = self.soon(100, 800);
        while next < until {
            let first = self.ends.iter().map(|(at, _)| *at).min();
            sleep_until(first.unwrap_or(next).min(next)).await;
            self.end().await;
            if Instant::now() >= next {
                self.begin().await;
                next = self.soon(50, 900);
            }
        }
        self.ends.clear();
        // Paused servers are released, so that clients get their last answers.
        self.cluster.network.running().iter().for_each(|running| running.pause.release());
    }

    fn soon(&self, least: u64, most: u64) -> Instant {
        Instant::now() + self.cluster.random.millis(least..most)
    }

    fn later(&mut self, end: End) {
        let at = self.soon(50, 3000);
        self.ends.push((at, end));
    }

    async fn end(&mut self) {
        let now = Instant::now();
        let (due, ends) = std::mem::take(&mut self.ends).into_iter().partition(|(at, _)| *at <= now);
        self.ends = ends;
        for (_, end) in due {
            match end {
                End::Restart(server) => self.cluster.restart(server).await,
                End::Replug(server) => {
                    let crash = self.fate();
                    self.cluster.crash(server, crash);
                    self.cluster.restart(server).await;
                }
                End::Damage(server) => self.cluster.damage(server).await,
                End::Heal => {
                    self.cluster.history.fault("the network heals");
                    self.cluster.network.heal();
                }
                End::Resume(server) => self.pause(server, false),
                End::Relieve(server) => {
                    if let Some(server) = self.cluster.servers.get(&server) {
                        server.disk.free();
                        server.disk.exhaust_descriptors(false);
                    }
                }
                End::RollBack(server) => {
                    if let Some((_, copy)) = self.copy.take_if(|(of, _)| *of == server) {
                        self.cluster.roll_back(server, copy).await;
                    }
                }
                End::Clear => self.cluster.network.turn(FAIR),
                End::Fast(server) => {
                    if let Some(server) = self.cluster.servers.get(&server) {
                        server.disk.slow_down(Duration::ZERO);
                    }
                }
            }
        }
    }

    fn fate(&self) -> Crash {
        match self.cluster.random.within(0..4) {
            0 => Crash::Keep,
            1 => Crash::Lose,
            _ => Crash::Tear(self.cluster.random.draw()),
        }
    }

    fn server(&self) -> u64 {
        let numbers: Vec<u64> = self.cluster.servers.keys().copied().collect();
        *self.cluster.random.pick(&numbers).unwrap()
    }

    fn leader(&self) -> u64 {
        self.cluster.leader().map_or_else(|| self.server(), |leader| leader.server)
    }

    async fn begin(&mut self) {
        let server = self.server();
        match self.cluster.random.within(0..35) {
            0..2 => self.switch_off(server),
            2..4 => self.switch_off(self.leader()),
            4 => {
                let numbers: Vec<u64> = self.cluster.servers.keys().copied().collect();
                numbers.into_iter().for_each(|number| self.switch_off(number));
            }
            5..7 => self.fail_disk(server),
            7 => self.isolate(server),
            8 => self.isolate(self.leader()),
            9..11 => self.cut(server),
            11 => self.weather(),
            12..14 => self.slow_disk(server),
            14..16 => self.hand_over(),
            16 => self.write_snapshot(server),
            17 => self.damage(server).await,
            18 => self.jump(server),
            19 => self.pause(server, true),
            20..22 => self.pause(self.leader(), true),
            22..24 => self.fill_disk(server),
            24 => self.exhaust_descriptors(server),
            25..29 => self.copy_disk(server).await,
            29 => self.slow_line(server),
            30 => self.slow_line(self.leader()),
            31..33 => self.cut_inbound(self.leader()),
            _ => self.change_members(server).await,
        }
    }

    fn switch_off(&mut self, server: u64) {
        let crash = self.fate();
        self.cluster.crash(server, crash);
        self.later(End::Restart(server));
    }

    fn fail_disk(&mut self, server: u64) {
        let disk = match &self.cluster.servers[&server] {
            running if running.running().is_some() => &running.disk,
            // A stopped server would only refuse to start.
            _ => return,
        };
        let operation = disk.operations() + self.cluster.random.within(0..30);
        // A later number would make a failed disk sound again.
        if !disk.has_failed() {
            disk.fail_at(operation);
        }
        self.cluster.history.fault(format!("the disk of server {server} is about to fail"));
        self.later(End::Replug(server));
    }

    fn fill_disk(&mut self, server: u64) {
        let left = self.cluster.random.within(0..3) * self.cluster.random.within(0..20_000);
        self.cluster.history.fault(format!("the disk of server {server} is filled but for {left} bytes"));
        self.cluster.servers[&server].disk.fill(left);
        self.later(End::Relieve(server));
    }

    fn exhaust_descriptors(&mut self, server: u64) {
        // A stopped server would only refuse to start.
        if self.cluster.servers[&server].running().is_some() {
            self.cluster.history.fault(format!("server {server} has no file descriptor left"));
            self.cluster.servers[&server].disk.exhaust_descriptors(true);
            self.later(End::Relieve(server));
        }
    }

    /// Copies the disk of a voter, as a snapshot of its virtual machine does, to put it back later.
    async fn copy_disk(&mut self, server: u64) {
        let voters = self.cluster.voters();
        let running = self.cluster.servers[&server].running();
        let informed = running.is_some_and(|running| running.replica.status().voters == voters);
        if informed
            && voters.len() == self.cluster.servers.len()
            && self.copy.is_none()
            && !self.cluster.changes().await
        {
            self.copy =
                self.cluster.servers.get(&server).map(|found| (server, found.disk.crashed(Crash::Keep)));
            self.later(End::RollBack(server));
        }
    }

    fn isolate(&mut self, server: u64) {
        self.cluster.history.fault(format!("server {server} is cut off"));
        for other in self.cluster.servers.keys() {
            self.cluster.network.cut(server, *other);
            self.cluster.network.cut(*other, server);
        }
        self.later(End::Heal);
    }

    fn cut(&mut self, to: u64) {
        let from = self.leader();
        self.cluster.history.fault(format!("nothing passes from server {from} to {to}"));
        self.cluster.network.cut(from, to);
        self.later(End::Heal);
    }

    fn slow_line(&mut self, server: u64) {
        let delay = self.cluster.random.millis(20..2000);
        self.cluster.history.fault(format!("what server {server} sends takes {delay:?} longer"));
        self.cluster.network.delay(server, delay);
        self.ends.push((self.soon(1000, 6000), End::Heal));
    }

    fn cut_inbound(&mut self, server: u64) {
        self.cluster.history.fault(format!("nothing reaches server {server}"));
        self.cluster.servers.keys().for_each(|other| self.cluster.network.cut(*other, server));
        self.ends.push((self.soon(1000, 6000), End::Heal));
    }

    fn weather(&mut self) {
        let random = &self.cluster.random;
        let weather = Weather { delay: (1, random.within(10..400)), loss: random.within(0..40) };
        self.cluster.history.fault(format!("{weather:?}"));
        self.cluster.network.turn(weather);
        self.later(End::Clear);
    }

    fn slow_disk(&mut self, server: u64) {
        let delay = self.cluster.random.millis(1..1500);
        self.cluster.history.fault(format!("a sync of server {server} takes {delay:?}"));
        self.cluster.servers[&server].disk.slow_down(delay);
        self.later(End::Fast(server));
    }

    fn hand_over(&mut self) {
        if let Some(leader) = self.cluster.leader() {
            self.cluster.history.fault(format!("server {} hands over", leader.server));
            tokio::spawn(async move { leader.alive(leader.replica.transfer_leadership()).await });
        }
    }

    /// Pauses a server as SIGSTOP does, or lets it continue without knowing how much time has passed.
    fn pause(&mut self, server: u64, hold: bool) {
        let Some(running) = self.cluster.servers.get(&server).and_then(|server| server.running()) else {
            return;
        };
        if !hold {
            self.cluster.history.fault(format!("server {server} goes on"));
            return running.pause.release();
        }
        self.cluster.history.fault(format!("server {server} stands still"));
        running.pause.hold();
        self.later(End::Resume(server));
    }

    fn jump(&self, server: u64) {
        let by = i64::try_from(self.cluster.random.within(0..1_200_000)).unwrap() - 600_000;
        self.cluster.history.fault(format!("the clock of server {server} jumps by {by} ms"));
        self.cluster.servers[&server].jump(by);
    }

    fn write_snapshot(&mut self, server: u64) {
        if let Some(running) = self.cluster.servers[&server].running().cloned() {
            self.cluster.history.fault(format!("server {server} writes a snapshot"));
            tokio::spawn(async move { running.alive(running.replica.snapshot()).await });
        }
    }

    /// Damages a server's disk. This is only done while no other server is damaged and the membership does not change,
    /// so that a quorum keeps all data. It is never done in a cluster with a witness: what only one server and the
    /// witness acknowledged would be lost with that server's disk.
    async fn damage(&mut self, server: u64) {
        let enough = self.cluster.voters().len() >= LEAST && self.cluster.witness.is_none();
        let other = self.ends.iter().any(|(_, end)| matches!(end, End::Damage(_)));
        if enough && !other && self.cluster.damaged.is_none() && !self.cluster.changes().await {
            self.cluster.crash(server, Crash::Keep);
            self.later(End::Damage(server));
        }
    }

    async fn change_members(&mut self, server: u64) {
        if self.cluster.changes().await {
            return;
        }
        self.copy = None;
        let voters = self.cluster.voters();
        match self.cluster.damaged {
            Some(damaged) if voters.contains(&damaged) => self.cluster.remove(damaged),
            None if voters.len() > LEAST && self.cluster.random.chance(60) => self.cluster.remove(server),
            Some(_) | None => self.cluster.add(MOST).await,
        }
    }
}
