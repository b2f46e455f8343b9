//! Slow lines, loss in one direction and stalls, with the default timers. Every run also has to keep the invariants.

use std::time::Duration;

use futures::future::join_all;
use litek8s_raft::Timers;
use litek8s_raft::disk::Crash;
use tokio::time::{Instant, sleep};

use crate::client::{Client, write_at_last};
use crate::cluster::Cluster;
use crate::history::{Answer, Fact, History};
use crate::invariant;
use crate::network::Weather;
use crate::random::Random;
use crate::server::Running;

const SECOND: Duration = Duration::from_secs(1);

/// Runs `scenario` on clusters with and without a witness, in which server 1 leads and round trips take 20 ms.
fn simulate(scenario: impl AsyncFn(&mut Cluster)) {
    let mut witnesses = Vec::new();
    for seed in 2..=3 {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let mut cluster =
                Cluster::begin(Random::new(seed), History::new(), Some(Timers::default())).await;
            println!("seed {seed}, witness {:?}", cluster.witness);
            witnesses.push(cluster.witness.is_some());
            set_round_trips(&cluster, 20);
            sleep(cluster.random.millis(4000..5000)).await;
            scenario(&mut cluster).await;
            cluster.settle().await;
            assert_eq!(invariant::violations(&cluster.history.facts()), [""; 0]);
        });
    }
    assert!(witnesses.contains(&true) && witnesses.contains(&false));
}

fn set_round_trips(cluster: &Cluster, millis: u64) {
    cluster.network.turn(Weather { delay: (millis / 2 - 1, millis / 2 + 1), loss: 0 });
}

fn server(cluster: &Cluster, number: u64) -> &Running {
    cluster.servers[&number].running().unwrap()
}

/// The leader and its term.
fn leader(cluster: &Cluster) -> (u64, u64) {
    let leader = cluster.leader().unwrap();
    (leader.server, leader.replica.status().leadership.term)
}

/// Reads and writes at all servers for so many seconds. No request may fail.
async fn serve(cluster: &Cluster, seconds: u32) {
    let (before, until) = (cluster.history.facts().len(), Instant::now() + SECOND * seconds);
    let clients = [0, 50, 100].map(|reads| {
        let (network, history) = (cluster.network.clone(), cluster.history.clone());
        Client { network, history, random: cluster.random.fork(), led: None, reads }.run(until)
    });
    join_all(clients).await;
    let failed = |fact: &&Fact| {
        matches!(
            fact,
            Fact::Answered { answer: Answer::NotApplied | Answer::Unknown | Answer::Unanswered, .. }
        )
    };
    assert_eq!(
        cluster.history.facts()[before..].iter().filter(failed).count(),
        0,
        "{}",
        cluster.history.text()
    );
}

/// Server 2 has to answer a write within `limit` of virtual time.
async fn write_within(cluster: &Cluster, limit: Duration) {
    let begun = Instant::now();
    assert!(write_at_last(server(cluster, 2), &cluster.history).await);
    println!("written after {:?}", begun.elapsed());
    assert!(begun.elapsed() <= limit);
}

#[test]
fn a_leader_on_a_slow_line_hands_over_and_fails_no_request() {
    for delay in [SECOND * 3 / 10, SECOND] {
        simulate(async |cluster| {
            // The delay grows as a queue fills, so that the followers miss no heartbeat.
            for step in 1..=4 {
                cluster.network.delay(1, delay * step / 4);
                sleep(SECOND / 4).await;
            }
            serve(cluster, 10).await;
            assert_ne!(leader(cluster).0, 1);
            write_within(cluster, SECOND / 4).await;
        });
    }
}

#[test]
fn a_slow_server_serves_within_four_round_trips_of_an_election_without_it() {
    simulate(async |cluster| {
        serve(cluster, 10).await;
        cluster.network.delay(1, SECOND);
        let mut leadership = server(cluster, 1).replica.leadership();
        tokio::time::timeout(SECOND * 20, leadership.wait_for(|now| !now.leader)).await.unwrap().unwrap();
        write_within(cluster, SECOND * 5).await;
        let read = tokio::time::timeout(SECOND * 4, server(cluster, 1).replica.read_barrier());
        read.await.unwrap().unwrap();
    });
}

#[test]
fn a_follower_on_a_slow_line_serves_and_deposes_nobody() {
    simulate(async |cluster| {
        let before = leader(cluster);
        cluster.network.delay(2, SECOND);
        serve(cluster, 10).await;
        server(cluster, 2).replica.read_barrier().await.unwrap();
        assert_eq!(leader(cluster), before);
    });
}

#[test]
fn a_write_at_a_slow_follower_takes_one_round_trip_beside_other_writes() {
    simulate(async |cluster| {
        cluster.network.delay(2, SECOND);
        sleep(SECOND * 20).await;
        let writes = async {
            for _ in 0..8 {
                write_within(cluster, SECOND * 3 / 2).await;
            }
        };
        tokio::join!(biased; writes, serve(cluster, 10));
    });
}

#[test]
fn servers_a_second_apart_keep_their_leader_and_replace_a_dead_one() {
    simulate(async |cluster| {
        let before = leader(cluster);
        set_round_trips(cluster, 1000);
        serve(cluster, 30).await;
        for _ in 0..50 {
            assert!(cluster.network.running().iter().all(|running| running.replica.status().in_touch));
            sleep(SECOND / 10).await;
        }
        assert_eq!(leader(cluster), before);
        cluster.crash(1, Crash::Lose);
        write_within(cluster, SECOND * 10).await;
    });
}

#[test]
fn servers_a_second_apart_elect_after_a_cold_start() {
    simulate(async |cluster| {
        (1..=3).for_each(|number| cluster.crash(number, Crash::Lose));
        set_round_trips(cluster, 1000);
        for number in 1..=3 {
            cluster.restart(number).await;
        }
        write_within(cluster, SECOND * 15).await;
        serve(cluster, 10).await;
    });
}

#[test]
fn a_delay_that_jumps_fails_no_request() {
    simulate(async |cluster| {
        let (_, term) = leader(cluster);
        let jumps = async {
            for millis in [2000, 20].repeat(8) {
                set_round_trips(cluster, millis);
                sleep(cluster.random.millis(500..5000)).await;
            }
        };
        tokio::join!(biased; jumps, serve(cluster, 40));
        assert!(leader(cluster).1 <= term + 2, "{:?}", leader(cluster));
    });
}

#[test]
fn slow_lines_get_no_more_requests_and_failover_is_fast_again_after_them() {
    simulate(async |cluster| {
        let mut requests = Vec::new();
        for millis in [20, 300, 1000, 2000, 20, 20] {
            let before = cluster.network.requests();
            set_round_trips(cluster, millis);
            sleep(SECOND * 15).await;
            requests.push(cluster.network.requests() - before);
        }
        assert!(requests[1..4].iter().all(|slow| *slow <= requests[0]), "{requests:?}");
        cluster.crash(1, Crash::Lose);
        write_within(cluster, SECOND * 3 / 2).await;
    });
}

#[test]
fn a_leader_that_receives_nothing_steps_down_and_returns_as_a_follower() {
    simulate(async |cluster| {
        (2..=3).for_each(|other| cluster.network.cut(other, 1));
        write_within(cluster, SECOND * 5).await;
        assert!(!server(cluster, 1).replica.status().leadership.leader);
        let next = leader(cluster);
        cluster.network.heal();
        serve(cluster, 3).await;
        assert_eq!(leader(cluster), next);
    });
}

#[test]
fn a_leader_whose_disk_hangs_knows_that_it_no_longer_leads() {
    simulate(async |cluster| {
        cluster.servers[&1].disk.slow_down(SECOND * 25);
        write_within(cluster, SECOND * 3).await;
        sleep(SECOND * 3).await;
        assert!(!server(cluster, 1).replica.status().leadership.leader);
        let next = leader(cluster);
        cluster.servers[&1].disk.slow_down(Duration::ZERO);
        sleep(SECOND * 30).await;
        assert_eq!(leader(cluster), next);
    });
}

#[test]
fn stalled_servers_and_disks_depose_nobody() {
    simulate(async |cluster| {
        let before = leader(cluster);
        for (stalled, seconds) in [(&[2][..], 8), (&[2, 3], 2), (&[3, 2, 1], 20)] {
            stalled.iter().for_each(|number| server(cluster, *number).pause.hold());
            sleep(SECOND * seconds).await;
            for number in stalled {
                server(cluster, *number).pause.release();
                sleep(SECOND / 10).await;
            }
            serve(cluster, 2).await;
            assert_eq!(leader(cluster), before, "{stalled:?}");
        }
        (2..=3).for_each(|number| cluster.servers[&number].disk.slow_down(SECOND * 4));
        write_within(cluster, SECOND * 15).await;
        assert_eq!(leader(cluster), before);
    });
}
