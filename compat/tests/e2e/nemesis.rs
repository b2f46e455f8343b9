//! Fault injection for several real servers. Clients work at each of them and at the load balancer, while everything
//! that can happen to a server happens to the leader. The observations of all clients must be consistent, and in the
//! end all servers must have the same state.
//!
//! `LITEK8S_NEMESIS_SEED=7` chooses another order of the faults, and `random` a new one. `LITEK8S_NEMESIS_MINUTES=10`
//! makes the run longer, and `LITEK8S_NEMESIS_SERVERS=5` the cluster larger: see `make nemesis`.
//! `LITEK8S_NEMESIS_WRITES=1000000` goes on until that many writes were acknowledged and none was lost.
//!
//! Each server has its own network namespace, disk and clock. Servers are killed, paused and partitioned, their disks
//! stall, fill up or return as older copies, and their clocks jump. `litek8s-checker` then searches the clients'
//! history for a linearizable order, and compares their lists and watches with the log. When writes are counted, each
//! is conditional on its writer's previous one, so the loss of any is noticed.

#[path = "nemesis/age.rs"]
mod age;
#[path = "nemesis/agreement.rs"]
mod agreement;
#[path = "nemesis/clients.rs"]
mod clients;
#[path = "nemesis/connection.rs"]
mod connection;
#[path = "nemesis/faults.rs"]
mod faults;
#[path = "nemesis/jobs.rs"]
mod jobs;
#[path = "nemesis/ledger.rs"]
mod ledger;
#[path = "nemesis/long.rs"]
mod long;
#[path = "nemesis/recorder.rs"]
mod recorder;
#[path = "nemesis/replicas.rs"]
mod replicas;
#[path = "nemesis/services.rs"]
mod services;
#[path = "nemesis/watchers.rs"]
mod watchers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use litek8s_checker::history::{Answer, Event, List, Operation, Request, Time, Watch};
use litek8s_checker::{linear, lists, log, sessions, watches};
use litek8s_compat::{Cluster, seed};
use litek8s_lab::{Member, Tasks};
use serde_json::{Value, json};

use self::clients::{Endpoint, Objects, Saw};
use self::faults::Fault;
use self::recorder::Recorder;

/// The default seed: every run has the same order of faults unless told otherwise.
const SEED: u64 = 1;
/// The number of clients at each endpoint.
const SESSIONS: usize = 2;
/// How long the other servers may be without a write after a fault, and how long the servers may take to become one
/// cluster again. Both are ten times the target.
const OUTAGE: Duration = Duration::from_secs(20);
const HEALING: Duration = Duration::from_secs(60);
/// How long a clock is far ahead: longer than the interval at which a server renews its Lease.
const AHEAD: Duration = Duration::from_secs(8);
/// The size of a server's disk in MiB, and the number of objects of 1 MiB that fill more than a segment of the log.
const DISK: u32 = 160;
const MUCH: usize = 17;

/// The options of a run.
struct Plan {
    seed: u64,
    /// The minimum duration. At least one round is run.
    minutes: u64,
    servers: u8,
    /// The least number of writes of the [`ledger`].
    writes: u64,
}

impl Plan {
    fn of_environment() -> Result<Self> {
        let number =
            |variable: &str| std::env::var(variable).ok().map(|text| text.parse::<u64>()).transpose();
        Ok(Self {
            seed: seed("LITEK8S_NEMESIS_SEED", SEED)?,
            minutes: number("LITEK8S_NEMESIS_MINUTES")?.unwrap_or(0),
            writes: number("LITEK8S_NEMESIS_WRITES")?.unwrap_or(0),
            servers: number("LITEK8S_NEMESIS_SERVERS")?.map_or(Ok(3), u8::try_from)?,
        })
    }
}

/// The cluster, and the endpoints of its servers.
struct Arena {
    cluster: Cluster,
    /// Runs tasks in the network namespace that reaches the servers.
    inside: Tasks,
    /// The servers, in the order of the topology.
    servers: Vec<Endpoint>,
    balanced: Endpoint,
}

impl Arena {
    async fn of(cluster: Cluster) -> Result<Self> {
        let (kubeconfig, inside) =
            (cluster.lab.kubeconfig(), Tasks::inside(&cluster.lab, &Member::Outside, 1)?);
        let mut servers = Vec::new();
        for member in cluster.lab.topology().servers() {
            let router = cluster.lab.topology().home_of_server(&member).map(Member::Home);
            let addresses = cluster.lab.topology().addresses(router.as_ref().unwrap_or(&member));
            let address = addresses.first().context("a server without an address")?.address.addr();
            let url = format!("https://{address}:6443");
            servers.push(Endpoint::new(&member.to_string(), &kubeconfig, Some(&url)).await?);
        }
        let balanced = Endpoint::new("the load balancer", &kubeconfig, None).await?;
        Ok(Self { cluster, inside, servers, balanced })
    }

    /// The leader, once all servers are live members and any of them may be lost.
    async fn leader(&self) -> Result<Member> {
        let begun = Instant::now();
        loop {
            let listed = self.balanced.call("GET", "/v1-litek8s/servers/:members", &Value::Null).await;
            let listed = listed.unwrap_or_else(|answer| json!(format!("{answer:?}")));
            let members: Vec<&Value> = listed["servers"].as_array().into_iter().flatten().collect();
            let whole = members.len() == self.servers.len()
                && members.iter().all(|server| server["live"] == true && server["role"] != "joining")
                && members.iter().all(|server| server["critical"] == false);
            let leader = members.iter().find(|server| server["role"] == "leader");
            if let Some(leader) = leader.filter(|_| whole) {
                let name = leader["name"].as_str().unwrap_or_default();
                return name.parse().map_err(anyhow::Error::msg);
            }
            ensure!(begun.elapsed() < HEALING, "no whole cluster: {listed}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Waits until another server follows a leader other than `name`.
    async fn replaced(&self, name: &str) -> Result<()> {
        let other = self.servers.iter().find(|other| other.name != name).context("no other server")?;
        let begun = Instant::now();
        loop {
            let other = other.clone();
            let ask = async move { other.call("GET", "/v1-litek8s/servers/:members", &Value::Null).await };
            let listed = self.inside.spawn(ask).await?.unwrap_or_default();
            let mut members = listed["servers"].as_array().into_iter().flatten();
            if members.any(|server| server["role"] == "leader" && server["name"] != name) {
                return Ok(());
            }
            ensure!(begun.elapsed() < OUTAGE, "{name} still leads: {listed}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Waits until each of these endpoints has acknowledged a write that began after this call. Returns how long the
    /// first one took. Each endpoint has so many `clients`.
    async fn write_on(
        &self,
        who: &str,
        endpoints: Vec<&Endpoint>,
        clients: usize,
        patience: Duration,
    ) -> Result<Duration> {
        let begun = Instant::now();
        let before: Vec<usize> = endpoints.iter().map(|endpoint| endpoint.done()).collect();
        let mut first = None;
        loop {
            // Each client may have had one write in progress when this call began.
            let on = |(endpoint, before): (&&Endpoint, &usize)| endpoint.done() > before + clients;
            let waiting: Vec<&str> = endpoints
                .iter()
                .zip(&before)
                .filter(|pair| !on(*pair))
                .map(|(endpoint, _)| endpoint.name.as_str())
                .collect();
            if waiting.len() < endpoints.len() {
                first.get_or_insert(begun.elapsed());
            }
            if waiting.is_empty() {
                return Ok(first.unwrap_or_default());
            }
            ensure!(begun.elapsed() < patience, "{who}: no write through {waiting:?} for {patience:?}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Applies the faults one after another, each to the current leader. The other servers must keep working, and the
    /// old leader must rejoin them afterwards.
    async fn torment(&self, order: &[Fault], objects: &Objects, clients: usize) -> Result<Seen> {
        let mut seen = Seen::default();
        for fault in order {
            let mut victim = self.leader().await?;
            if *fault == Fault::RolledBack {
                // Only a leader that stays knows what this server had acknowledged.
                let follower = self.cluster.lab.topology().servers().find(|other| *other != victim);
                victim = follower.context("no follower")?;
            }
            let name = victim.to_string();
            let from = objects.now();
            if *fault == Fault::Upgraded {
                for other in self.cluster.lab.topology().servers().filter(|other| *other != victim) {
                    Fault::Restarted.happen(&self.cluster, &other)?.end(&self.cluster)?;
                    self.leader().await?;
                }
            }
            let begun = Instant::now();
            let blow = fault.happen(&self.cluster, &victim)?;
            if *fault == Fault::Full {
                self.write_much().await?;
            }
            if *fault == Fault::Ahead {
                tokio::time::sleep(AHEAD).await;
            }
            if *fault == Fault::OutOfFiles {
                self.replaced(&name).await?;
            }
            let others = self.servers.iter().filter(|endpoint| endpoint.name != name).collect();
            let outage = self.write_on(&format!("{name} is {fault:?}"), others, clients, OUTAGE).await?;
            seen.outages.push((*fault, outage));
            let lasted = begun.elapsed();
            blow.end(&self.cluster)?;
            let mended = Instant::now();
            let all = self.servers.iter().chain([&self.balanced]).collect();
            self.write_on(&format!("{name} is not {fault:?} any more"), all, clients, HEALING).await?;
            faults::remove_damaged_store(&self.cluster, &victim)?;
            if fault.is_planned() {
                seen.planned.push((from, objects.now()));
            }
            println!(
                "{fault:?} {name}: the others wrote after {outage:.1?}; undone after {lasted:.1?}, all wrote after {:.1?}",
                mended.elapsed()
            );
        }
        Ok(seen)
    }

    /// Writes enough to fill the space that the log has reserved in advance, which is at most a little more than one
    /// segment.
    async fn write_much(&self) -> Result<()> {
        let (path, content) = ("/api/v1/namespaces", "x".repeat(1 << 20));
        let begun = Instant::now();
        // Other writers may have used up the reserve of the full disk already.
        let made = loop {
            match self.balanced.call("POST", path, &json!({"metadata": {"generateName": "much-"}})).await {
                Ok(made) => break made,
                Err(answer) => ensure!(begun.elapsed() < OUTAGE, "no namespace for much: {answer:?}"),
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        };
        let namespace = format!("{path}/{}", made["metadata"]["name"].as_str().context("no name")?);
        let object = json!({"metadata": {"generateName": "much-"}, "data": {"content": content}});
        let path = format!("{namespace}/configmaps");
        // All writes are sent at once, because some may hang on the full disk. Unanswered ones fill the log as well.
        let writes = (0..MUCH).map(|_| self.balanced.call("POST", &path, &object));
        drop(futures::future::join_all(writes).await);
        let begun = Instant::now();
        // The load balancer may still use the server with the full disk.
        while let Err(answer) = self.balanced.call("DELETE", &namespace, &json!({})).await {
            if matches!(answer, Answer::NotFound | Answer::Conflict) {
                break;
            }
            ensure!(begun.elapsed() < OUTAGE, "{namespace} stays: {answer:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }
}

/// All observations of one round.
#[derive(Debug, Default)]
struct Seen {
    operations: Vec<Operation>,
    lists: Vec<List>,
    watches: Vec<Watch>,
    log: Vec<Event>,
    /// The periods in which servers were stopped and restarted as planned.
    planned: Vec<(Time, Time)>,
    /// Each fault, and how long the other servers were without a write.
    outages: Vec<(Fault, Duration)>,
    /// Sessions from this number on were connected to the load balancer.
    balanced: u32,
}

/// Runs clients while all faults in `order` are applied, and returns their observations.
async fn round(arena: &Arena, namespace: &str, order: &[Fault]) -> Result<Seen> {
    arena.leader().await?;
    let object = json!({"metadata": {"name": namespace}});
    let made = arena.balanced.call("POST", "/api/v1/namespaces", &object).await;
    made.map_err(|answer| anyhow::anyhow!("namespace {namespace}: {answer:?}"))?;
    let path = format!("/api/v1/namespaces/{namespace}/configmaps");
    let objects = Objects { path: path.clone(), clock: Instant::now() };
    let from = objects.list(&arena.balanced, None).await?.version;
    let end = Arc::new(AtomicBool::new(false));

    let endpoints = || arena.servers.iter().chain([&arena.balanced]);
    let sessions = endpoints().flat_map(|endpoint| std::iter::repeat_n(endpoint, SESSIONS));
    let mut working = Vec::new();
    for (session, at) in (0..).zip(sessions) {
        let work = objects.clone().work(at.clone(), session, end.clone());
        working.push(if at.one_server { arena.inside.spawn(work) } else { tokio::spawn(work) });
    }
    let mut watching = Vec::new();
    for (first, endpoint) in arena.servers.iter().enumerate() {
        let mut circle = arena.servers.clone();
        circle.rotate_left(first);
        let name = format!("the watch that began at {}", endpoint.name);
        watching.push(arena.inside.spawn(watchers::watch(name, path.clone(), circle, from)));
    }
    let (name, circle) = ("the watch at the load balancer".to_owned(), vec![arena.balanced.clone()]);
    watching.push(tokio::spawn(watchers::watch(name, path.clone(), circle, from)));
    let log = Recorder::start(arena, &path, from, watchers::content);
    let pods =
        Recorder::start(arena, &format!("/api/v1/namespaces/{namespace}/pods"), from, |_| String::new());
    let kept = replicas::Kept::start(arena, namespace, end.clone()).await?;
    let job = jobs::Work::start(arena, namespace).await?;
    let services = services::Claims::start(arena, namespace, from, &end);

    let tormented = arena.torment(order, &objects, SESSIONS).await;
    end.store(true, Ordering::Relaxed);
    let mut seen = tormented?;
    seen.balanced = u32::try_from(arena.servers.len() * SESSIONS)?;
    for session in working {
        let Saw { operations, lists } = session.await?;
        seen.operations.extend(operations);
        seen.lists.extend(lists);
    }
    kept.finish().await?;
    job.finish().await?;
    let pods = pods.finish().await?;
    replicas::check(&pods)?;
    jobs::check(&pods)?;
    services.check().await?;
    // The cluster is complete again. Creating the last object ends the watches.
    let last = objects.ask(&arena.balanced, watchers::LAST, &Request::Create("last".to_owned())).await;
    let Answer::Done(Some(version), _) = last else { bail!("the last object: {last:?}") };
    for watch in watching {
        seen.watches.push(watch.await??);
    }
    let (servers, at) = (arena.servers.clone(), objects.clone());
    let lists = arena
        .inside
        .spawn(async move {
            let mut lists = Vec::new();
            for server in &servers {
                lists.push(at.list(server, Some(version)).await?);
            }
            anyhow::Ok(lists)
        })
        .await??;
    seen.lists.extend(lists);
    seen.log = log.finish().await?.into_iter().filter(|event| event.key.starts_with("object-")).collect();
    Ok(seen)
}

impl Seen {
    /// Checks the consistency of all observations.
    fn check(&self) -> Result<()> {
        let count = |wanted: fn(&Answer) -> bool| {
            self.operations.iter().filter(|operation| wanted(&operation.answer)).count()
        };
        println!(
            "{} operations ({} done, {} unknown, {} refused), {} lists, {} watches of {} events",
            self.operations.len(),
            count(|answer| matches!(answer, Answer::Done(..))),
            count(|answer| *answer == Answer::Unknown),
            count(|answer| *answer == Answer::Refused),
            self.lists.len(),
            self.watches.len(),
            self.log.len(),
        );
        log::check(&self.log, &self.operations)?;
        linear::check(&log::settle(&self.log, &self.operations))?;
        lists::check(&self.lists, &self.log, &self.operations)?;
        watches::check(&self.watches, &self.log)?;
        sessions::check(&self.operations)?;
        // Clients of the load balancer must not notice the planned stop of a server.
        let failed = self.operations.iter().filter(|operation| {
            let meanwhile =
                |(from, until): &(Time, Time)| operation.called < *until && operation.returned > *from;
            operation.session >= self.balanced
                && matches!(operation.answer, Answer::Unknown | Answer::Refused)
                && self.planned.iter().any(meanwhile)
        });
        let failed: Vec<&Operation> = failed.collect();
        ensure!(failed.is_empty(), "a planned stop failed requests: {failed:?}");
        Ok(())
    }
}

/// All faults, in an order that depends on the seed. A full disk comes last: its server compacts the log, and would
/// lack the history of the round after a restart.
fn shuffled(seed: u64) -> Vec<Fault> {
    let mut random = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut left = Fault::ALL.to_vec();
    let mut order = Vec::new();
    while !left.is_empty() {
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        let place = usize::try_from(random >> 33).unwrap_or(0) % left.len();
        order.push(left.swap_remove(place));
    }
    order.sort_by_key(|fault| *fault == Fault::Full);
    order
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_clients_saw_while_everything_happened_to_the_leaders_was_possible() -> Result<()> {
    let plan = Plan::of_environment()?;
    let arena = Arena::of(Cluster::with_servers("nemesis", plan.servers, DISK).await?).await?;
    let mut outages: BTreeMap<Fault, Vec<Duration>> = BTreeMap::new();
    let (begun, time) = (Instant::now(), Duration::from_secs(60 * plan.minutes));
    for number in 0.. {
        let seed = plan.seed.wrapping_add(number);
        println!("LITEK8S_NEMESIS_SEED={seed} LITEK8S_NEMESIS_SERVERS={}", plan.servers);
        let round = async {
            let seen = round(&arena, &format!("round-{number}"), &shuffled(seed)).await?;
            seen.check()?;
            for (fault, outage) in seen.outages {
                outages.entry(fault).or_default().push(outage);
            }
            agreement::check(&arena).await
        };
        round.await.with_context(|| format!("seed {seed}"))?;
        if begun.elapsed() >= time {
            println!("{} rounds in {:.0?}", number + 1, begun.elapsed());
            break;
        }
    }
    for (fault, mut outages) in outages {
        outages.sort();
        let (first, half, last) = (outages[0], outages[outages.len() / 2], outages[outages.len() - 1]);
        println!(
            "{fault:?}, {} times: {first:.2?} to {last:.2?}, half of them up to {half:.2?}",
            outages.len()
        );
    }
    ledger::check(&arena, &Fault::OF_LEDGER, plan.writes, plan.seed)
        .await
        .with_context(|| format!("seed {}", plan.seed))?;
    age::check(&arena).await?;
    arena.cluster.passed()
}
