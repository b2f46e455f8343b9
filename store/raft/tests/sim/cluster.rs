//! The servers of a simulation, and what an operator does with them.

use std::collections::BTreeMap;
use std::time::Duration;

use litek8s_raft::disk::{Crash, MemoryDisk};
use litek8s_raft::{OpenError, Peer, ReplicaStatus, Start, Timers};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::client::write_at_last;
use crate::history::{Fact, History};
use crate::network::{FAIR, Network, address};
use crate::random::Random;
use crate::server::{Running, Server};

/// How long a cluster without faults may take until all servers have caught up.
const SETTLING: Duration = Duration::from_secs(120);

pub(crate) struct Cluster {
    pub(crate) network: Network,
    pub(crate) history: History,
    pub(crate) random: Random,
    pub(crate) servers: BTreeMap<u64, Server>,
    /// A server that refused to start because its disk is damaged. It stays off and has to be removed from the cluster.
    pub(crate) damaged: Option<u64>,
    /// The membership change in progress: the server that is being removed, or `None` if one is being added.
    changing: Option<(Option<u64>, JoinHandle<bool>)>,
    identity: u128,
    next: u64,
    timers: Option<Timers>,
    /// The witness, if there is one. It may be removed and does not return.
    pub(crate) witness: Option<u64>,
}

impl Cluster {
    /// Starts three voters, one of which may be a witness. Unless `timers` are given, each server has random ones.
    pub(crate) async fn begin(random: Random, history: History, timers: Option<Timers>) -> Self {
        let network = Network::new(random.fork());
        let mut cluster = Self {
            network,
            history,
            random,
            servers: BTreeMap::new(),
            damaged: None,
            changing: None,
            identity: 0,
            next: 1,
            timers,
            witness: None,
        };
        cluster.witness = cluster.random.chance(35).then_some(3);
        let first = cluster.create();
        cluster.start(first, Start::New).await.unwrap();
        cluster.identity = cluster.servers[&first].running().unwrap().replica.status().cluster;
        for _ in 0..2 {
            let number = cluster.create();
            cluster.restart(number).await;
            cluster.leader().unwrap().replica.add_server(cluster.peer(number)).await.unwrap();
        }
        cluster
    }

    fn peer(&self, number: u64) -> Peer {
        let witness = self.witness == Some(number);
        Peer { id: number, name: format!("n{number}"), address: address(number), witness }
    }

    fn create(&mut self) -> u64 {
        let number = self.next;
        self.next += 1;
        self.servers.insert(number, Server::new(number, self.witness == Some(number), self.timers));
        number
    }

    async fn start(&mut self, number: u64, start: Start) -> Result<(), OpenError> {
        let server = self.servers.get_mut(&number).unwrap();
        server.start(&self.network, &self.history, &self.random, start).await
    }

    /// The leader of the latest term. A witness is ignored, because it cannot serve requests.
    pub(crate) fn leader(&self) -> Option<Running> {
        let led = |running: &Running| {
            let now = *running.replica.leadership().borrow();
            (now.leader && !running.witness).then_some(now.term)
        };
        let leaders = self.network.running().into_iter().filter(|running| led(running).is_some());
        leaders.max_by_key(led)
    }

    /// Starts a server, if it is off and not damaged.
    pub(crate) async fn restart(&mut self, number: u64) {
        let off = self.servers.get(&number).is_some_and(|server| server.running().is_none());
        if off && self.damaged != Some(number) {
            self.history.fault(format!("server {number} starts"));
            let start = Start::Join { cluster: self.identity, node: number };
            let started = self.start(number, start).await;
            started.unwrap_or_else(|error| panic!("server {number} cannot start: {error:?}"));
        }
    }

    pub(crate) fn crash(&mut self, number: u64, crash: Crash) {
        if let Some(server) = self.servers.get_mut(&number)
            && let Some(running) = server.running()
        {
            if !running.witness {
                self.history.observe(running);
            }
            self.history.crash(number, crash);
            server.crash(&self.network, crash);
        }
    }

    /// Damages the disk of a stopped server and starts it. It must either work as if nothing had happened or refuse to
    /// start.
    pub(crate) async fn damage(&mut self, number: u64) {
        let Some(server) = self.servers.get_mut(&number).filter(|server| server.running().is_none()) else {
            return;
        };
        let Some(what) = server.damage(&self.random) else { return };
        let start = Start::Join { cluster: self.identity, node: number };
        let refused = self.start(number, start).await.is_err();
        self.history.fault(format!("server {number} has {what} damaged, refuses: {refused}"));
        if refused {
            self.damaged = Some(number);
        }
    }

    /// Restarts a follower with an older copy of its disk, if no write depends on what it forgets: all other servers
    /// follow the leader and have applied everything that any server has in its log.
    pub(crate) async fn roll_back(&mut self, number: u64, copy: MemoryDisk) {
        let Some(leader) = self.leader().filter(|leader| leader.server != number) else { return };
        let all: Vec<_> = self.network.running().iter().map(|running| running.replica.status()).collect();
        let (term, end) =
            (leader.replica.status().leadership.term, all.iter().filter_map(|status| status.last_log).max());
        let safe = |status: &ReplicaStatus| {
            status.leadership.term == term && (status.node == number || status.applied >= end)
        };
        if all.len() == self.servers.len() && all.iter().all(safe) {
            self.crash(number, Crash::Keep);
            self.history.fault(format!("server {number} gets an older copy of its disk"));
            self.servers.get_mut(&number).unwrap().disk = copy;
            self.restart(number).await;
        }
    }

    /// The voters, according to the leader.
    pub(crate) fn voters(&self) -> Vec<u64> {
        self.leader().map_or_else(Vec::new, |leader| leader.replica.status().voters)
    }

    /// Starts to add a server as a voter: an existing one without a vote, or a new one if there are fewer than `most`.
    pub(crate) async fn add(&mut self, most: usize) {
        let Some(leader) = self.leader().filter(|_| self.changing.is_none()) else { return };
        let voters = leader.replica.status().voters;
        let waits = |number: &u64| !voters.contains(number) && self.damaged != Some(*number);
        let number = match self.servers.keys().copied().find(waits) {
            Some(number) => number,
            None if self.servers.len() < most => self.create(),
            None => return,
        };
        self.restart(number).await;
        self.history.fault(format!("server {number} is taken in"));
        let peer = self.peer(number);
        let adding = async move { leader.alive(leader.replica.add_server(peer)).await };
        let done = tokio::spawn(async { adding.await.is_some_and(|added| added.is_ok()) });
        self.changing = Some((None, done));
    }

    /// Starts to remove a server from the cluster.
    pub(crate) fn remove(&mut self, number: u64) {
        let Some(leader) = self.leader().filter(|_| self.changing.is_none()) else { return };
        self.history.fault(format!("server {number} is sent away"));
        let removing = async move { leader.alive(leader.replica.remove_server(number)).await };
        let done = tokio::spawn(async { removing.await.is_some_and(|removed| removed.is_ok()) });
        self.changing = Some((Some(number), done));
    }

    /// Whether a membership change is in progress. Discards a server whose removal has completed.
    pub(crate) async fn changes(&mut self) -> bool {
        let Some((gone, done)) = self.changing.take_if(|(_, done)| done.is_finished()) else {
            return self.changing.is_some();
        };
        let changed = done.await.unwrap();
        self.history.fault(format!("the members were changed: {changed}"));
        if let Some(number) = gone.filter(|_| changed) {
            self.crash(number, Crash::Keep);
            self.servers.remove(&number);
            self.damaged.take_if(|damaged| *damaged == number);
        }
        false
    }

    /// Ends all network faults and waits until every member has all writes.
    pub(crate) async fn settle(&mut self) {
        self.network.heal();
        self.network.turn(FAIR);
        self.history.fault("everything is well");
        let deadline = Instant::now() + SETTLING;
        while !self.has_settled().await {
            assert!(
                Instant::now() < deadline,
                "not everybody has caught up {SETTLING:?} after the last fault"
            );
            sleep(Duration::from_millis(100)).await;
        }
    }

    async fn has_settled(&mut self) -> bool {
        let numbers: Vec<u64> = self.servers.keys().copied().collect();
        for number in numbers {
            let server = &self.servers[&number];
            server.disk.slow_down(Duration::ZERO);
            server.disk.exhaust_descriptors(false);
            server.disk.free();
            server.running().iter().for_each(|running| running.pause.release());
            let broken = server.running().is_some_and(|running| running.replica.status().failure.is_some());
            assert!(!broken || server.disk.has_failed(), "server {number} has ended on a sound disk");
            if broken {
                self.crash(number, Crash::Keep);
            }
            self.restart(number).await;
        }
        if self.changes().await {
            return false;
        }
        let Some(leader) = self.leader() else { return false };
        if !write_at_last(&leader, &self.history).await {
            return false;
        }
        let members: Vec<u64> = leader.replica.members().iter().map(|member| member.id).collect();
        let revision = leader.replica.view().revision();
        let shows = |running: &Running| members.contains(&running.server) && !running.witness;
        let members: Vec<Running> = self.network.running().into_iter().filter(shows).collect();
        for member in &members {
            if member.replica.read_barrier().await.is_err() {
                return false;
            }
        }
        for member in &members {
            let seen = member.replica.view().revision();
            assert!(
                seen >= revision,
                "server {} is at {seen} behind a barrier, not {revision}",
                member.server
            );
        }
        // A write with an unknown outcome may have been applied meanwhile.
        if members.iter().any(|member| member.replica.view().revision() > revision) {
            return false;
        }
        for member in &members {
            self.history.observe(member);
            self.history.note(Fact::Settled { server: member.server, revision });
        }
        true
    }
}
