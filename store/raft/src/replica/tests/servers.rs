//! Tests of several replicas in one process, each with a directory of its own. The transport between them can be cut.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Cursor, Read};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use litek8s_store::{Command, GroupResource, ObjectKey};

use super::stalling::StallingDisk;
use crate::disk::Disk;
use crate::{
    Config, Opened, Peer, ProposeError, Remains, Replica, Start, Summary, Timers, Transport, check, restore,
    verify,
};

/// The timeout of every wait.
const PATIENCE: Duration = Duration::from_secs(60);
/// All replicas of a test share a process. On a busy machine it may not run for two seconds, which must not cost a
/// leader its leadership.
const TIMERS: Timers = Timers {
    heartbeat: Duration::from_millis(100),
    election_min: Duration::from_millis(2500),
    election_max: Duration::from_millis(3000),
};

/// The replicas that can be reached, by address, and the addresses that only short requests reach: heartbeats, but no
/// entries or snapshots.
#[derive(Clone, Default)]
struct Mesh(Arc<Mutex<BTreeMap<String, Replica>>>, Arc<Mutex<BTreeSet<String>>>);

/// The largest request that counts as a heartbeat, in bytes.
const HEARTBEAT: usize = 200;

impl Transport for Mesh {
    fn call(&self, to: &Peer, request: Bytes, timeout: Duration) -> BoxFuture<'static, io::Result<Bytes>> {
        let found = self.0.lock().unwrap().get(&to.address).cloned();
        let starved = request.len() > HEARTBEAT && self.1.lock().unwrap().contains(&to.address);
        async move {
            let Some(found) = found.filter(|_| !starved) else {
                return Err(io::ErrorKind::ConnectionRefused.into());
            };
            let answered = tokio::time::timeout(timeout, found.receive(request)).await;
            answered.map_err(|_| io::ErrorKind::TimedOut.into())
        }
        .boxed()
    }
}

struct Cluster {
    mesh: Mesh,
    directories: Vec<tempfile::TempDir>,
    servers: Vec<Replica>,
    /// The disk of the first server.
    first: StallingDisk,
}

fn peer(number: u64) -> Peer {
    Peer { id: number, name: format!("n{number}"), address: format!("a{number}"), witness: false }
}

fn object(name: &str) -> (ObjectKey, Command) {
    let key = ObjectKey::new(GroupResource::new("", "configmaps"), "default", name);
    let json = format!(r#"{{"metadata":{{"name":"{name}","namespace":"default","uid":"u-{name}"}}}}"#);
    (key.clone(), Command::Create { key, object: json.into(), claims: Vec::new() })
}

impl Cluster {
    /// Starts three servers, of which the first leads.
    async fn start() -> Self {
        let mesh = Mesh::default();
        let first = StallingDisk::default();
        let mut cluster = Self { mesh, directories: Vec::new(), servers: Vec::new(), first };
        cluster.open(1, Start::New).await;
        let identity = cluster.servers[0].status().cluster;
        let (_, early) = object("early");
        cluster.servers[0].propose(early, None).await.unwrap();
        // The servers that join receive the state as a snapshot.
        cluster.servers[0].snapshot().await.unwrap();
        for number in 2..=3 {
            cluster.open(number, Start::Join { cluster: identity, node: number }).await;
            cluster.servers[0].add_server(peer(number)).await.unwrap();
        }
        cluster.formed().await
    }

    /// Starts two servers and a witness. The first server leads.
    async fn with_witness() -> Self {
        let mesh = Mesh::default();
        let mut cluster =
            Self { mesh, directories: Vec::new(), servers: Vec::new(), first: StallingDisk::default() };
        cluster.open(1, Start::New).await;
        let identity = cluster.servers[0].status().cluster;
        for number in 0..100 {
            let (_, create) = object(&format!("early{number}"));
            cluster.servers[0].propose(create, None).await.unwrap();
        }
        for number in 2..=3 {
            cluster.open_as(number, Start::Join { cluster: identity, node: number }, number == 3).await;
            cluster.servers[0].add_server(Peer { witness: number == 3, ..peer(number) }).await.unwrap();
        }
        cluster.formed().await
    }

    /// Waits until every server knows all voters. `add_server` returns once a majority does.
    async fn formed(self) -> Self {
        let informed = async {
            while self.servers.iter().any(|server| server.status().voters.len() < self.servers.len()) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(PATIENCE, informed).await.unwrap();
        self
    }

    fn config(&self, number: u64, at: usize, start: Start) -> Config {
        Config {
            transport: Some(Arc::new(self.mesh.clone())),
            address: format!("a{number}"),
            start,
            disk: (number == 1).then(|| Arc::new(self.first.clone()) as Arc<dyn Disk>),
            segment_size: 32 << 10,
            snapshot_entries: 50,
            keep_entries: 10,
            timers: TIMERS,
            patience: PATIENCE,
            ..Config::new(self.directories[at].path(), format!("n{number}"))
        }
    }

    async fn open(&mut self, number: u64, start: Start) {
        self.open_as(number, start, false).await;
    }

    async fn open_as(&mut self, number: u64, start: Start, witness: bool) {
        self.directories.push(tempfile::tempdir().unwrap());
        let config = Config { witness, ..self.config(number, self.directories.len() - 1, start) };
        let replica = Replica::open(config).await.unwrap();
        self.mesh.0.lock().unwrap().insert(format!("a{number}"), replica.clone());
        self.servers.push(replica);
    }

    /// Writes until the disk of the first server is full.
    async fn fill_first(&self) {
        self.first.fill(true);
        let filled = async {
            for number in 0.. {
                let (_, create) = object(&format!("n{number}"));
                self.servers[1].propose(create, None).await.unwrap().into_object().unwrap();
                if self.servers[0].status().full {
                    break;
                }
            }
        };
        tokio::time::timeout(PATIENCE, filled).await.unwrap();
    }

    async fn stop(self) {
        self.mesh.0.lock().unwrap().clear();
        for server in self.servers {
            server.stop().await;
        }
    }

    /// Waits for a leader among these servers.
    async fn leader(&self, among: &[usize]) -> usize {
        let found = async {
            loop {
                let leads = |at: &&usize| self.servers[**at].leadership().borrow().leader;
                if let Some(at) = among.iter().find(leads) {
                    return *at;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(PATIENCE, found).await.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_follower_writes_is_read_everywhere() {
    let cluster = Cluster::start().await;
    let names: Vec<String> = cluster.servers[2].members().into_iter().map(|member| member.name).collect();
    assert_eq!(names, ["n1", "n2", "n3"]);
    for (at, name) in [(0, "a"), (1, "b"), (2, "c")] {
        let (key, create) = object(name);
        cluster.servers[at].propose(create, None).await.unwrap();
        assert!(cluster.servers[at].view().get(&key).is_some(), "whoever wrote it reads it");
        for server in &cluster.servers {
            server.read_barrier().await.unwrap();
            assert!(server.view().get(&key).is_some(), "as does everybody behind the barrier");
        }
    }
    let (key, _) = object("early");
    assert!(cluster.servers[2].view().get(&key).is_some(), "older than the membership");
    let quorum = cluster.servers[0].status().quorum.unwrap();
    assert_eq!((quorum.answering, quorum.voters), (3, 3));
    assert!(cluster.servers[1].status().in_touch);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_starts_again_shows_nothing_older_than_before() {
    let mut cluster = Cluster::start().await;
    let (key, create) = object("late");
    cluster.servers[2].propose(create, None).await.unwrap();
    cluster.mesh.0.lock().unwrap().remove("a3");
    cluster.servers[2].stop().await;
    let again = Replica::open(cluster.config(3, 2, Start::New)).await.unwrap();
    cluster.mesh.0.lock().unwrap().insert("a3".to_owned(), again.clone());
    again.caught_up(PATIENCE).await;
    assert!(again.view().get(&key).is_some());
    cluster.servers[2] = again;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_starts_again_waits_for_what_its_leader_sends() {
    let mut cluster = Cluster::start().await;
    let start = Start::Join { cluster: cluster.servers[0].status().cluster, node: 3 };
    cluster.mesh.0.lock().unwrap().remove("a3");
    cluster.servers.remove(2).stop().await;
    let (since, create) = object(&"since".repeat(HEARTBEAT / 5));
    cluster.servers[0].propose(create, None).await.unwrap();
    cluster.mesh.1.lock().unwrap().insert("a3".to_owned());
    let again = Replica::open(cluster.config(3, 2, start)).await.unwrap();
    cluster.mesh.0.lock().unwrap().insert("a3".to_owned(), again.clone());
    cluster.servers.push(again.clone());
    let heard = async {
        while !again.status().in_touch {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(PATIENCE, heard).await.unwrap();
    let short = Duration::from_millis(100);
    let mut waiting = std::pin::pin!(again.caught_up(short));
    assert!(tokio::time::timeout(short * 10, &mut waiting).await.is_err(), "there is a leader to wait for");
    cluster.mesh.1.lock().unwrap().clear();
    assert!(waiting.await && again.view().get(&since).is_some());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_server_leads_when_one_hands_over_or_dies() {
    let cluster = Cluster::start().await;
    cluster.servers[0].transfer_leadership().await.unwrap();
    let second = cluster.leader(&[1, 2]).await;
    cluster.mesh.0.lock().unwrap().remove(&format!("a{}", second + 1));
    cluster.servers[second].stop().await;
    let left: Vec<usize> = (0..3).filter(|at| *at != second).collect();
    let (key, create) = object("after");
    cluster.servers[left[0]].propose(create, None).await.unwrap();
    cluster.servers[left[1]].read_barrier().await.unwrap();
    assert!(cluster.servers[left[1]].view().get(&key).is_some());
    cluster.leader(&left).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_is_sent_away_counts_no_more() {
    let cluster = Cluster::start().await;
    cluster.servers[0].remove_server(3).await.unwrap();
    cluster.servers[0].remove_server(3).await.unwrap();
    assert_eq!(cluster.servers[0].status().voters, [1, 2]);
    // The removed server still runs, and learns of its removal with its next request.
    let (key, create) = object("uninvited");
    let refused = cluster.servers[2].propose(create, None).await.unwrap_err();
    assert_eq!(refused.to_string(), "not applied: this server was removed from the cluster");
    assert!(cluster.servers[0].view().get(&key).is_none() && cluster.servers[2].status().sent_away);
    let moved = Peer { address: "elsewhere".to_owned(), ..peer(2) };
    cluster.mesh.0.lock().unwrap().insert("elsewhere".to_owned(), cluster.servers[1].clone());
    cluster.servers[0].add_server(moved.clone()).await.unwrap();
    assert_eq!(cluster.servers[0].members(), [peer(1), moved]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_disk_stalls_lets_another_lead() {
    let cluster = Cluster::start().await;
    cluster.first.stall(true);
    let (key, create) = object("stuck");
    let first = cluster.servers[0].clone();
    let stuck = tokio::spawn(async move { first.propose(create, None).await });
    let next = cluster.leader(&[1, 2]).await;
    let (later, create) = object("later");
    cluster.servers[next].propose(create, None).await.unwrap();
    cluster.first.stall(false);
    // The disks of the two other servers are a quorum.
    stuck.await.unwrap().unwrap();
    cluster.servers[0].read_barrier().await.unwrap();
    let view = cluster.servers[0].view();
    assert!(view.get(&key).is_some() && view.get(&later).is_some());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_can_open_no_file_lets_another_lead() {
    let cluster = Cluster::start().await;
    // Nothing is written, so its log is not blocked.
    cluster.first.exhaust_descriptors(true);
    let next = cluster.leader(&[1, 2]).await;
    let (key, create) = object("meanwhile");
    cluster.servers[next].propose(create, None).await.unwrap();
    cluster.first.exhaust_descriptors(false);
    cluster.servers[0].read_barrier().await.unwrap();
    assert!(cluster.servers[0].view().get(&key).is_some());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_whose_disk_stalls_disturbs_nobody() {
    let cluster = Cluster::start().await;
    cluster.servers[0].transfer_leadership().await.unwrap();
    let leader = cluster.leader(&[1, 2]).await;
    // Its disk still works while it learns who leads.
    cluster.servers[0].read_barrier().await.unwrap();
    let term = cluster.servers[leader].leadership().borrow().term;
    cluster.first.stall(true);
    let until = tokio::time::Instant::now() + TIMERS.election_max * 3 / 2;
    for number in 0.. {
        let (_, create) = object(&format!("n{number}"));
        cluster.servers[leader].propose(create, Some(term)).await.unwrap().into_object().unwrap();
        if tokio::time::Instant::now() > until {
            break;
        }
    }
    assert_eq!(cluster.servers[leader].leadership().borrow().term, term);
    cluster.first.stall(false);
    cluster.servers[0].read_barrier().await.unwrap();
    assert_eq!(cluster.servers[0].view().revision(), cluster.servers[leader].view().revision());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_holds_up_one_server_until_there_is_room() {
    let cluster = Cluster::start().await;
    cluster.fill_first().await;
    let next = cluster.leader(&[1, 2]).await;
    let (_, create) = object("without");
    cluster.servers[next].propose(create, None).await.unwrap();
    cluster.first.fill(false);
    cluster.servers[0].read_barrier().await.unwrap();
    assert_eq!(cluster.servers[0].view().revision(), cluster.servers[next].view().revision());
    assert_eq!((cluster.servers[0].status().full, cluster.servers[0].status().failure), (false, None));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_with_a_full_disk_stops_when_it_is_told_to() {
    let cluster = Cluster::start().await;
    cluster.fill_first().await;
    // openraft saves its vote for the new leader, which waits for the disk.
    let next = cluster.leader(&[1, 2]).await;
    let (_, create) = object("without");
    cluster.servers[next].propose(create, None).await.unwrap();
    let stopped = tokio::time::timeout(PATIENCE, cluster.servers[0].stop()).await;
    stopped.expect("it waits for room that nobody makes");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_was_away_for_longer_than_the_log_gets_a_snapshot() {
    let cluster = Cluster::start().await;
    let away = cluster.mesh.0.lock().unwrap().remove("a3").unwrap();
    for number in 0..200 {
        let (_, create) = object(&format!("n{number}"));
        cluster.servers[0].propose(create, None).await.unwrap();
    }
    let before = away.status().last_log;
    // The snapshot is written concurrently with the log.
    let written = async {
        while cluster.servers[0].status().snapshot <= before {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(PATIENCE, written).await.expect("the log begins behind its end");
    cluster.mesh.0.lock().unwrap().insert("a3".to_owned(), away);
    cluster.servers[2].read_barrier().await.unwrap();
    assert_eq!(cluster.servers[2].view().revision(), cluster.servers[0].view().revision());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_from_before_the_others_joined_ends_and_has_to_join_anew() {
    let cluster = Cluster::start().await;
    let identity = cluster.servers[0].status().cluster;
    // The first server as it was at the beginning: the only voter of the same cluster.
    let disk = crate::disk::MemoryDisk::new();
    let config = Config {
        disk: Some(Arc::new(disk)),
        start: Start::New,
        random: Arc::new(move || identity),
        ..cluster.config(1, 0, Start::New)
    };
    let copy = Replica::open(config.clone()).await.unwrap();
    cluster.servers[0].transfer_leadership().await.unwrap();
    let leader = cluster.leader(&[1, 2]).await;
    cluster.mesh.0.lock().unwrap().insert("a1".to_owned(), copy.clone());
    let why = tokio::time::timeout(PATIENCE, copy.failed()).await.unwrap();
    assert!(why.contains("before the other servers joined"), "{why}");
    copy.stop().await;
    assert!(Replica::open(config).await.err().unwrap().wants_to_join_anew());
    cluster.servers[leader].propose(object("after").1, None).await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_becomes_a_cluster_of_its_own_elsewhere() {
    let cluster = Cluster::start().await;
    let (key, create) = object("kept");
    cluster.servers[1].propose(create, None).await.unwrap();
    let (dropped, create) = object("dropped");
    cluster.servers[1].propose(create, None).await.unwrap();
    let mut taken = Vec::new();
    cluster.servers[0].export().await.unwrap().read_to_end(&mut taken).unwrap();
    let (revision, old) = (cluster.servers[0].view().revision(), cluster.servers[0].status().cluster);
    cluster.stop().await;
    let opens = |bytes: Vec<u8>| move || -> Opened { Ok(Box::new(Cursor::new(bytes.clone()))) };
    assert_eq!(verify(opens(taken.clone())).unwrap(), Summary { revision, objects: 3 });
    let mut damaged = taken.clone();
    damaged[taken.len() / 2] ^= 1;
    assert!(check(Cursor::new(&taken)).is_ok() && check(Cursor::new(&damaged)).is_err());
    let error = verify(opens(damaged)).unwrap_err().to_string();
    assert_eq!(error, "the snapshot is damaged: the checksum does not match");

    let directory = tempfile::tempdir().unwrap();
    let delete =
        Command::Delete { key: dropped.clone(), precondition: litek8s_store::Precondition::default() };
    let elsewhere = Peer { name: "other".to_owned(), ..peer(9) };
    let restored = restore(
        Config::new(directory.path(), elsewhere.name.clone()),
        opens(taken.clone()),
        elsewhere.clone(),
        |_| vec![delete],
    )
    .await
    .unwrap();
    assert!(restored.revision > revision + 1_000_000_000 && restored.objects == 2, "{restored:?}");
    assert!(
        restore(
            Config::new(directory.path(), elsewhere.name.clone()),
            opens(taken),
            elsewhere,
            |_| Vec::new()
        )
        .await
        .is_err(),
        "it is not empty any more"
    );
    let replica = Replica::open(Config::new(directory.path(), "other")).await.unwrap();
    assert!(replica.view().get(&key).is_some() && replica.view().get(&dropped).is_none());
    assert_ne!(replica.status().cluster, old);
    assert_eq!(replica.status().voters, [1]);
    for seen in [revision, revision + 100] {
        let view = replica.view();
        assert!(
            view.events_of(&key.resource, seen, 1).is_err() && view.at(seen).is_err(),
            "{seen} has expired"
        );
    }
    let (_, create) = object("later");
    replica.propose(create, None).await.unwrap();
    assert_eq!(replica.view().revision(), restored.revision + 1);
    replica.stop().await;
    let replica = Replica::open(Config::new(directory.path(), "other")).await.unwrap();
    assert_eq!(replica.view().revision(), restored.revision + 1);
    replica.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_server_goes_on_alone_and_the_others_reach_it_no_more() {
    let mut cluster = Cluster::start().await;
    let (kept, create) = object("kept");
    cluster.servers[0].propose(create, None).await.unwrap();
    cluster.servers[2].read_barrier().await.unwrap();
    let (old, revision) = (cluster.servers[2].status().cluster, cluster.servers[2].view().revision());
    cluster.mesh.0.lock().unwrap().clear();
    for server in std::mem::take(&mut cluster.servers) {
        server.stop().await;
    }
    let start = Start::Join { cluster: old, node: 3 };
    let remains = Remains::read(cluster.config(3, 2, start)).unwrap();
    assert_eq!((remains.members().len(), remains.own()), (3, Some(peer(3))));
    assert_eq!(remains.view().revision(), revision);
    assert!(Remains::read(cluster.config(3, 2, start)).is_err(), "one at a time");
    remains.go_on_alone(|_| Vec::new()).unwrap();
    let recovered = SystemTime::now();

    let alone = Replica::open(cluster.config(3, 2, start)).await.unwrap();
    assert_ne!(alone.status().cluster, old);
    assert_eq!(alone.members(), [peer(3)]);
    let (_, create) = object("alone");
    alone.propose(create, None).await.unwrap();
    // The servers that were believed lost are a majority of the old cluster, to which this server no longer belongs.
    cluster.mesh.0.lock().unwrap().insert("a3".to_owned(), alone.clone());
    for (at, number) in [(0, 1), (1, 2)] {
        let back = Replica::open(cluster.config(number, at, start)).await.unwrap();
        cluster.mesh.0.lock().unwrap().insert(format!("a{number}"), back.clone());
        cluster.servers.push(back);
    }
    let (elsewhere, create) = object("elsewhere");
    cluster.servers[1].propose(create, None).await.unwrap();
    let term = alone.leadership().borrow().term;
    let (_, create) = object("later");
    alone.propose(create, Some(term)).await.unwrap().into_object().unwrap();
    assert!(alone.view().get(&kept).is_some() && alone.view().get(&elsewhere).is_none());
    // Once the recovered server knows which cluster it replaced, it tells them so, and they stop taking part.
    alone.succeed(BTreeMap::from([(old, recovered)]));
    for server in &cluster.servers {
        let told = async {
            while server.status().failure.is_none() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(PATIENCE, told).await.unwrap();
        let (_, create) = object("outdated");
        let refused = server.propose(create, None).await.unwrap_err();
        assert!(matches!(&refused, ProposeError::NotApplied(why) if why.contains("recovered")), "{refused}");
    }
    let remembered = async |at: usize, number: u64| {
        let error = Replica::open(cluster.config(number, at, start)).await.err().unwrap();
        assert!(error.wants_to_join_anew(), "{error}");
    };
    for server in &cluster.servers {
        server.stop().await;
    }
    remembered(0, 1).await;
    remembered(1, 2).await;
    alone.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_that_lived_on_does_not_give_way_when_it_is_started_again() {
    let mut cluster = Cluster::start().await;
    let old = cluster.servers[0].status().cluster;
    let start = Start::Join { cluster: old, node: 3 };
    cluster.mesh.0.lock().unwrap().remove("a3");
    cluster.servers.remove(2).stop().await;
    // The server that was cut off was recovered alone, although the others were alive.
    Remains::read(cluster.config(3, 2, start)).unwrap().go_on_alone(|_| Vec::new()).unwrap();
    let alone = Replica::open(cluster.config(3, 2, start)).await.unwrap();
    // The modification time of a file is that of the kernel's last tick, which may be before this moment.
    let recovered = SystemTime::now() - Duration::from_secs(1);
    alone.succeed(BTreeMap::from([(old, recovered)]));
    let (since, create) = object("since");
    cluster.servers[0].propose(create, None).await.unwrap();
    cluster.servers[1].read_barrier().await.unwrap();

    cluster.mesh.0.lock().unwrap().clear();
    for server in std::mem::take(&mut cluster.servers) {
        server.stop().await;
    }
    cluster.mesh.0.lock().unwrap().insert("a3".to_owned(), alone.clone());
    for (at, number) in [(0, 1), (1, 2)] {
        let again = Replica::open(cluster.config(number, at, start)).await.unwrap();
        cluster.mesh.0.lock().unwrap().insert(format!("a{number}"), again.clone());
        cluster.servers.push(again);
    }
    // Each of the two leads in turn, and the recovered server answers it that it was replaced.
    for _ in 0..2 {
        let leader = &cluster.servers[cluster.leader(&[0, 1]).await];
        let mut told = leader.inner.network.superseded.subscribe();
        tokio::time::timeout(PATIENCE, told.changed()).await.unwrap().unwrap();
        let (_, create) = object("later");
        leader.propose(create, None).await.unwrap();
        assert!(leader.view().get(&since).is_some() && !leader.status().superseded);
        leader.transfer_leadership().await.unwrap();
    }
    alone.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_that_all_moved_find_each_other_by_one_address() {
    let mut cluster = Cluster::start().await;
    let identity = cluster.servers[0].status().cluster;
    cluster.mesh.0.lock().unwrap().clear();
    for server in std::mem::take(&mut cluster.servers) {
        server.stop().await;
    }
    for (at, number) in (1..=3).enumerate() {
        let start = Start::Join { cluster: identity, node: number };
        let config = Config { address: format!("b{number}"), ..cluster.config(number, at, start) };
        let moved = Replica::open(config).await.unwrap();
        cluster.mesh.0.lock().unwrap().insert(format!("b{number}"), moved.clone());
        cluster.servers.push(moved);
    }
    assert_eq!(cluster.servers[0].moved(), [], "nobody is heard of");
    assert_eq!(cluster.servers[1].find("b9").await, None);
    for at in [1, 2] {
        let found = cluster.servers[at].find("b1").await;
        assert_eq!(found, Some(Peer { address: "b1".to_owned(), ..peer(1) }));
    }
    let moved = cluster.servers[0].moved();
    assert_eq!(moved.iter().map(|peer| peer.address.as_str()).collect::<Vec<_>>(), ["b2", "b3"]);
    let leader = cluster.leader(&[0, 1, 2]).await;
    for (at, number) in (1..=3).enumerate() {
        let peer = Peer { address: format!("b{number}"), ..peer(number) };
        cluster.servers[leader].add_server(peer).await.unwrap();
        cluster.servers[at].read_barrier().await.unwrap();
    }
    // One server returns to its former address.
    let back = cluster.mesh.0.lock().unwrap().remove("b1").unwrap();
    cluster.mesh.0.lock().unwrap().insert("a1".to_owned(), back);
    assert_eq!(cluster.servers[1].find("a1").await, Some(peer(1)));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_witness_passes_on_what_only_it_has_and_the_leadership_with_it() {
    let cluster = Cluster::with_witness().await;
    let witness = cluster.servers[2].clone();
    let away = cluster.mesh.0.lock().unwrap().remove("a2").unwrap();
    let (only, create) = object("only");
    cluster.servers[0].propose(create, None).await.unwrap();
    assert!(away.view().get(&only).is_none(), "one server and the witness have it");
    cluster.mesh.0.lock().unwrap().remove("a1");
    cluster.servers[0].stop().await;
    cluster.mesh.0.lock().unwrap().insert("a2".to_owned(), away.clone());
    let (later, create) = object("later");
    away.propose(create, None).await.unwrap();
    assert!(away.view().get(&only).is_some() && away.view().get(&later).is_some());
    assert!(away.leadership().borrow().leader && !witness.leadership().borrow().leader);
    assert_eq!(witness.view().revision(), 0, "it keeps no state");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_witness_and_a_server_do_not_take_each_others_directory() {
    let mut cluster = Cluster::with_witness().await;
    // What each server received when it joined is on its disk.
    cluster.mesh.0.lock().unwrap().clear();
    for server in std::mem::take(&mut cluster.servers) {
        server.stop().await;
    }
    let refused = async |at: usize, witness: bool| {
        let config = Config { witness, ..Config::new(cluster.directories[at].path(), "n") };
        Replica::open(config).await.err().unwrap().to_string()
    };
    assert!(refused(2, false).await.contains("belongs to a witness"));
    assert!(refused(1, true).await.contains("belongs to a server"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_moved_is_found_although_its_vote_is_needed_to_say_so() {
    let mut cluster = Cluster::start().await;
    let cluster_number = cluster.servers[0].status().cluster;
    let (behind, create) = object("behind");
    let moving = cluster.mesh.0.lock().unwrap().remove("a2").unwrap();
    cluster.servers[0].propose(create, None).await.unwrap();
    cluster.servers[2].read_barrier().await.unwrap();
    moving.stop().await;
    cluster.mesh.0.lock().unwrap().remove("a1");
    cluster.servers[0].stop().await;
    // The server that stayed has more entries than the one that moved, and does not know its new address.
    let start = Start::Join { cluster: cluster_number, node: 2 };
    let config = Config { address: "elsewhere".to_owned(), ..cluster.config(2, 1, start) };
    let moved = Replica::open(config).await.unwrap();
    cluster.mesh.0.lock().unwrap().insert("elsewhere".to_owned(), moved.clone());
    let (_, create) = object("later");
    moved.propose(create, None).await.unwrap();
    assert!(moved.view().get(&behind).is_some());
    cluster.servers[1] = moved;
    cluster.stop().await;
}
