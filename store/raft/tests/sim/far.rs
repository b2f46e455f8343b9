//! Servers far apart, with the default timers.

use std::time::Duration;

use litek8s_raft::Timers;
use tokio::time::Instant;

use crate::client::{Client, write_at_last};
use crate::cluster::Cluster;
use crate::history::{Answer, Fact, History};
use crate::network::Weather;
use crate::random::Random;

/// The range of the one-way delay in milliseconds.
const AWAY: (u64, u64) = (75, 95);

#[test]
fn servers_a_fifth_of_a_second_apart_write_under_one_leader() {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let facts = runtime.block_on(async {
        let (random, history) = (Random::new(7), History::new());
        let mut cluster = Cluster::begin(random.fork(), history.clone(), Some(Timers::default())).await;
        cluster.network.turn(Weather { delay: AWAY, loss: 0 });
        let until = Instant::now() + Duration::from_secs(60);
        let clients = [0, 50, 100].map(|reads| {
            let (network, history) = (cluster.network.clone(), history.clone());
            tokio::spawn(Client { network, history, random: random.fork(), led: None, reads }.run(until))
        });
        for client in clients {
            client.await.unwrap();
        }
        let facts = history.facts();
        cluster.settle().await;
        facts
    });
    let terms = facts.iter().filter(|fact| matches!(fact, Fact::Leads { .. })).count();
    let answered = |wanted: fn(&Answer) -> bool| {
        let fits = |fact: &&Fact| matches!(fact, Fact::Answered { answer, .. } if wanted(answer));
        facts.iter().filter(fits).count()
    };
    let lost = answered(|answer| matches!(answer, Answer::NotApplied | Answer::Unknown | Answer::Unanswered));
    let (written, read) =
        (answered(|a| matches!(a, Answer::Written { .. })), answered(|a| matches!(a, Answer::Found { .. })));
    assert!(written > 50 && read > 100, "{written} writes, {read} reads");
    assert_eq!((terms, lost), (1, 0), "nobody was taken for dead");
}

/// Latency makes split votes likely, and each costs another election timeout.
#[test]
fn writes_resume_within_three_seconds_of_the_loss_of_the_leaders_site() {
    let pause = |seed| {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(pause_after_loss(seed))
    };
    let mut pauses: Vec<Duration> = (1..=100).map(pause).collect();
    pauses.sort();
    println!("median {:?}, longest {:?}", pauses[50], pauses[99]);
    assert!(pauses[99] <= Duration::from_secs(3), "{pauses:?}");
}

/// The virtual time until each of the other servers has answered a write, with round trips of 40 ms.
async fn pause_after_loss(seed: u64) -> Duration {
    let (random, history) = (Random::new(seed), History::new());
    let cluster = Cluster::begin(random.fork(), history.clone(), Some(Timers::default())).await;
    cluster.network.turn(Weather { delay: (19, 21), loss: 0 });
    tokio::time::sleep(random.millis(1000..1100)).await;
    let (leader, begun) = (cluster.leader().unwrap().server, Instant::now());
    let others: Vec<_> =
        cluster.network.running().into_iter().filter(|other| other.server != leader).collect();
    for other in &others {
        cluster.network.cut(leader, other.server);
        cluster.network.cut(other.server, leader);
    }
    let writes = others.iter().filter(|other| !other.witness).map(|other| write_at_last(other, &history));
    assert!(!futures::future::join_all(writes).await.contains(&false), "seed {seed}");
    begun.elapsed()
}
