//! Deterministic simulation of whole Raft clusters with faults, in virtual time on one thread. A run depends on its
//! seed only.
//!
//! Every replica is the real one. Its disk is in memory and loses unsynced data in a crash; its network delays
//! messages, loses them and can be partitioned. Clients record their requests and answers, and servers their states;
//! afterwards the [`invariant`]s are checked on this history. Each seed runs in a process of its own: `make sim
//! SEEDS=1000` runs a thousand seeds, `make sim SEED=7` runs one and prints its history.

#![allow(clippy::unwrap_used, clippy::panic, reason = "whatever fails here fails the run")]
#![allow(clippy::wildcard_enum_match_arm, reason = "an invariant picks the facts it is about")]

mod client;
mod cluster;
mod entropy;
mod far;
mod fault;
mod history;
mod invariant;
mod network;
mod random;
mod seeds;
mod server;
mod slow;

use std::time::Duration;

use tokio::time::Instant;

use client::Client;
use cluster::Cluster;
use fault::Faults;
use history::History;
use random::Random;

/// How long faults are injected, in virtual time.
const FAULTS: Duration = Duration::from_secs(12);
/// The virtual time after which a run that still waits fails with its history.
const TIMEOUT: Duration = Duration::from_secs(600);
/// One client per entry, with the percentage of its operations that are reads.
const CLIENTS: [u64; 6] = [0, 20, 20, 40, 100, 100];

/// Runs a seed. Returns its history or, if an invariant was violated, the violations with the history.
fn simulate(seed: u64) -> Result<History, (String, History)> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let history = runtime.block_on(async { History::new() });
    let limited = async {
        let ended = tokio::time::timeout(TIMEOUT, run(seed, history.clone())).await;
        assert!(ended.is_ok(), "no end after {TIMEOUT:?} of virtual time");
    };
    let run = std::panic::AssertUnwindSafe(|| runtime.block_on(limited));
    let ended = std::panic::catch_unwind(run);
    let mut violations = invariant::violations(&history.facts());
    if let Err(panic) = ended {
        let text = panic.downcast_ref::<String>().map_or("a panic", String::as_str);
        violations.push(text.to_owned());
    }
    if violations.is_empty() { Ok(history) } else { Err((violations.join("\n"), history)) }
}

async fn run(seed: u64, history: History) {
    let random = Random::new(seed);
    let cluster = Cluster::begin(random.fork(), history.clone(), None).await;
    let until = Instant::now() + FAULTS;
    let clients = CLIENTS.map(|reads| {
        let (network, history) = (cluster.network.clone(), history.clone());
        let client = Client { network, history, random: random.fork(), led: None, reads };
        tokio::spawn(client.run(until))
    });
    let mut faults = Faults::new(cluster);
    faults.run(until).await;
    for client in clients {
        client.await.unwrap();
    }
    faults.cluster.settle().await;
}
