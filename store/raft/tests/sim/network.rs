//! The simulated network between the servers: delays, lost messages, lost answers, and partitions in one direction.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use litek8s_raft::{Peer, Transport};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::random::Random;
use crate::server::Running;

/// The network address of a server.
pub(crate) fn address(server: u64) -> String {
    format!("a{server}")
}

/// The quality of the network.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Weather {
    /// The range of the one-way delay in milliseconds.
    pub(crate) delay: (u64, u64),
    /// The percentage of lost messages.
    pub(crate) loss: u64,
}

pub(crate) const FAIR: Weather = Weather { delay: (1, 6), loss: 0 };

/// The whole network; clones share it.
#[derive(Clone)]
pub(crate) struct Network(Arc<Mutex<State>>);

struct State {
    random: Random,
    weather: Weather,
    running: BTreeMap<String, Running>,
    /// Directed links that are interrupted, as (from, to).
    cut: BTreeSet<(u64, u64)>,
    /// The further delay of all that a server sends.
    uplinks: BTreeMap<u64, Duration>,
    /// The number of requests so far.
    requests: u64,
}

/// What happens to a message.
enum Fate {
    Arrives,
    /// It is lost, and the sender only notices by its timeout.
    Vanishes,
    /// It is lost, and the sender gets a connection error.
    Breaks,
}

impl Network {
    pub(crate) fn new(random: Random) -> Self {
        let (running, cut) = (BTreeMap::new(), BTreeSet::new());
        Self(Arc::new(Mutex::new(State {
            random,
            weather: FAIR,
            running,
            cut,
            uplinks: BTreeMap::new(),
            requests: 0,
        })))
    }

    pub(crate) fn attach(&self, server: u64, running: Running) {
        self.0.lock().unwrap().running.insert(address(server), running);
    }

    pub(crate) fn detach(&self, server: u64) {
        self.0.lock().unwrap().running.remove(&address(server));
    }

    /// The running servers.
    pub(crate) fn running(&self) -> Vec<Running> {
        self.0.lock().unwrap().running.values().cloned().collect()
    }

    pub(crate) fn turn(&self, weather: Weather) {
        self.0.lock().unwrap().weather = weather;
    }

    pub(crate) fn cut(&self, from: u64, to: u64) {
        self.0.lock().unwrap().cut.insert((from, to));
    }

    /// Delays all that a server sends, as an upload on its line does.
    pub(crate) fn delay(&self, from: u64, by: Duration) {
        self.0.lock().unwrap().uplinks.insert(from, by);
    }

    pub(crate) fn requests(&self) -> u64 {
        self.0.lock().unwrap().requests
    }

    pub(crate) fn heal(&self) {
        let mut state = self.0.lock().unwrap();
        state.cut.clear();
        state.uplinks.clear();
    }

    fn fate(&self, from: u64, to: u64) -> (Duration, Fate) {
        let state = self.0.lock().unwrap();
        let delay = state.random.millis(state.weather.delay.0..state.weather.delay.1 + 1);
        let lost = state.random.chance(state.weather.loss) || state.cut.contains(&(from, to));
        let fate = match (lost, state.random.chance(50)) {
            (false, _) => Fate::Arrives,
            (true, true) => Fate::Vanishes,
            (true, false) => Fate::Breaks,
        };
        (delay + state.uplinks.get(&from).copied().unwrap_or_default(), fate)
    }

    async fn travel(&self, from: u64, to: u64, patience: Duration) -> io::Result<()> {
        let (delay, fate) = self.fate(from, to);
        sleep(delay).await;
        match fate {
            Fate::Arrives => Ok(()),
            Fate::Breaks => Err(io::ErrorKind::ConnectionReset.into()),
            Fate::Vanishes => {
                sleep(patience).await;
                Err(io::ErrorKind::TimedOut.into())
            }
        }
    }

    async fn carry(self, from: u64, to: Peer, request: Bytes, patience: Duration) -> io::Result<Bytes> {
        self.0.lock().unwrap().requests += 1;
        self.travel(from, to.id, patience).await?;
        let found = self.0.lock().unwrap().running.get(&to.address).cloned();
        let found = found.ok_or(io::ErrorKind::ConnectionRefused)?;
        let (sender, receiver) = oneshot::channel();
        tokio::spawn(async move {
            if let Some(answer) = found.alive(found.replica.receive(request)).await {
                // The caller may have stopped waiting.
                let _ = sender.send(answer);
            }
        });
        let answer = receiver.await.map_err(|_| io::ErrorKind::ConnectionReset)?;
        self.travel(to.id, from, patience).await?;
        Ok(answer)
    }
}

/// The network as seen by one server.
pub(crate) struct Way {
    pub(crate) network: Network,
    pub(crate) from: u64,
    /// Whether the server was switched off; its remaining tasks can then no longer send.
    pub(crate) down: tokio::sync::watch::Receiver<bool>,
}

impl Transport for Way {
    fn call(&self, to: &Peer, request: Bytes, patience: Duration) -> BoxFuture<'static, io::Result<Bytes>> {
        if *self.down.borrow() {
            return async { Err(io::ErrorKind::NetworkDown.into()) }.boxed();
        }
        // Runs in a task of its own, so that a message arrives even if its sender stops waiting.
        let carried = tokio::spawn(self.network.clone().carry(self.from, to.clone(), request, patience));
        async move {
            match timeout(patience, carried).await {
                Ok(answered) => answered.map_err(io::Error::other)?,
                Err(_) => Err(io::ErrorKind::TimedOut.into()),
            }
        }
        .boxed()
    }
}
