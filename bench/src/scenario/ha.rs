//! Three servers, a load balancer and all clients share one machine. Clients write and read all the time while the
//! leader is killed 50 times, and stopped as planned 50 times. A round counts its longest wait. Only requests that are
//! under way at a killed leader fail.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use litek8s_lab::{Lab, LabOptions, Layout, Member, Role, Tasks};
use nix::sys::signal::Signal;
use serde_json::Value;
use tokio::task::JoinHandle;

use crate::client::Target as Peer;
use crate::latency::Latencies;
use crate::report::Report;
use crate::scenario::objects::HANG;
use crate::scenario::prober::{Probed, Prober};
use crate::scenario::throughput::{self, Make};

/// The number of servers, of killed leaders and of stopped leaders.
const SERVERS: u8 = 3;
const KILLS: usize = 50;
const STOPS: usize = 50;
/// How long the clients send requests before and after each event.
const STEADY: Duration = Duration::from_millis(300);
/// The numbers of connections for throughput, and the duration of each measurement.
const CONNECTIONS: [usize; 3] = [1, 16, 64];
const SPAN: Duration = Duration::from_secs(5);
/// How many writes a server misses: few enough to get them from the log, and so many that it needs a snapshot.
const MISSED: [(usize, &str); 2] = [(1_000, "from the log"), (30_000, "the whole state")];
/// The polling interval for conditions.
const LOOK: Duration = Duration::from_millis(5);
/// The path of the objects.
const OBJECTS: &str = "/api/v1/namespaces/default/configmaps";

/// The cluster, and the networks from which it is reached.
struct Servers {
    lab: Lab,
    /// Runs clients in the network from which the servers are reachable; the host only reaches the load balancer.
    inside: Tasks,
    balanced: Peer,
}

/// Starts a cluster, measures it, and removes it.
///
/// # Errors
/// If the cluster does not start, or does not recover.
pub(crate) async fn ha(report: &mut Report, binary: &Path) -> anyhow::Result<()> {
    eprintln!("three API servers");
    let (name, program) = ("benchha".to_owned(), binary.to_owned());
    let layout = Layout { servers: SERVERS, ..Layout::default() };
    let options = LabOptions { name, layout, program, suite: false, disks: None };
    let lab = Lab::up(options).await?;
    let balanced = Peer::from_kubeconfig(&lab.kubeconfig())?;
    let inside = Tasks::inside(&lab, &Member::Outside, 2)?;
    let servers = Servers { lab, inside, balanced };
    let result = measure(report, &servers).await;
    result.and(servers.lab.down())
}

async fn measure(report: &mut Report, servers: &Servers) -> anyhow::Result<()> {
    report.note(crate::machine::disk_note()?);
    writes(report, servers).await?;
    let killed = happen(servers, KILLS, Signal::SIGKILL).await?;
    killed.report(report, "leader killed");
    let stopped = happen(servers, STOPS, Signal::SIGTERM).await?;
    stopped.report(report, "leader stopped");
    for (count, how) in MISSED {
        let took = catch_up(servers, count).await?;
        let what = format!("a server catches up on {count} writes: {how}");
        report.add(what, took.as_secs_f64(), "s", None);
    }
    Ok(())
}

impl Servers {
    fn at(&self, server: &Member) -> anyhow::Result<Peer> {
        let addresses = self.lab.topology().addresses(server);
        let address = addresses.first().context("a server without an address")?.address.addr();
        Ok(self.balanced.at(&address.to_string(), 6443))
    }

    /// Starts to poll a server until it answers a GET of `path`. The result is the time from this call until then.
    fn poll(&self, server: &Member, path: String) -> anyhow::Result<JoinHandle<anyhow::Result<Duration>>> {
        let (peer, name, begun) = (self.at(server)?, server.to_string(), Instant::now());
        Ok(self.inside.spawn(async move {
            while begun.elapsed() < HANG {
                if let Ok(mut connection) = peer.connect().await
                    && connection.get(&path).await.is_ok()
                {
                    return Ok(begun.elapsed());
                }
                tokio::time::sleep(LOOK).await;
            }
            bail!("{name} does not answer GET {path}")
        }))
    }

    /// The leader and one other server, once all servers are live members.
    async fn roles(&self) -> anyhow::Result<(Member, Member)> {
        let begun = Instant::now();
        loop {
            let listed = async {
                let mut connection = self.balanced.connect().await?;
                let text = connection.get("/v1-litek8s/servers/:members").await?;
                anyhow::Ok(serde_json::from_slice::<Value>(&text)?)
            };
            let listed = listed.await.unwrap_or_default();
            let members = listed["servers"].as_array().cloned().unwrap_or_default();
            let with = |role: &str| {
                let found = members.iter().find(|server| server["live"] == true && server["role"] == role);
                found.and_then(|server| server["name"].as_str()?.parse::<Member>().ok())
            };
            let whole = members.len() == usize::from(SERVERS) && members.iter().all(|s| s["live"] == true);
            if let (true, Some(leader), Some(other)) = (whole, with("leader"), with("voter")) {
                return Ok((leader, other));
            }
            if begun.elapsed() > HANG {
                bail!("no whole cluster: {listed}");
            }
            tokio::time::sleep(LOOK).await;
        }
    }
}

/// Measures the cost of a write, through the leader and through a follower.
async fn writes(report: &mut Report, servers: &Servers) -> anyhow::Result<()> {
    let (leader, other) = servers.roles().await?;
    for (series, (who, server)) in [("the leader", leader), ("a follower", other)].into_iter().enumerate() {
        let peer = servers.at(&server)?;
        for connections in CONNECTIONS {
            let make: Make = throughput::create(OBJECTS, series * 100 + connections);
            let at = peer.clone();
            let run = async move { throughput::run(&at, connections, SPAN, make).await };
            let (rate, _) = servers.inside.spawn(run).await??;
            report.add(format!("create through {who}, concurrency {connections}"), rate, "/s", None);
        }
    }
    Ok(())
}

/// How long clients waited in one kind of event.
#[derive(Default)]
struct Outages {
    balanced: Latencies,
    follower: Latencies,
    reads: Latencies,
    failed: usize,
    asked: usize,
}

impl Outages {
    fn report(mut self, report: &mut Report, event: &str) {
        let ways = [
            ("writes through the load balancer", &mut self.balanced),
            ("writes through a follower", &mut self.follower),
            ("newest reads through a follower", &mut self.reads),
        ];
        for (way, outages) in ways {
            report.add(
                format!("{event}: {way} wait"),
                outages.percentile(50),
                "ms",
                Some(outages.percentile(100)),
            );
        }
        let failed = u32::try_from(self.failed).map_or(f64::INFINITY, f64::from);
        report.add(format!("{event}: failed requests, of {}", self.asked), failed, "", None);
    }
}

/// Sends a signal to the leader's process `times` times, and restarts it each time.
async fn happen(servers: &Servers, times: usize, signal: Signal) -> anyhow::Result<Outages> {
    let mut outages = Outages::default();
    for time in 0..times {
        let (leader, other) = servers.roles().await?;
        let follower = servers.at(&other)?;
        let balanced = Prober::writes(servers.balanced.clone(), OBJECTS, "balanced");
        let balanced = (balanced.0, tokio::spawn(balanced.1));
        let writes = Prober::writes(follower.clone(), OBJECTS, "follower");
        let writes = (writes.0, servers.inside.spawn(writes.1));
        // The object that the reader requests exists after the first answer.
        writes.0.answered_after(Instant::now()).await?;
        let reads = Prober::reads(follower, &format!("{OBJECTS}/prober-follower"));
        let reads = (reads.0, servers.inside.spawn(reads.1));
        tokio::time::sleep(STEADY).await;
        let at = Instant::now();
        servers.lab.signal(Role::Apiserver, &leader, signal)?;
        for prober in [&balanced.0, &writes.0, &reads.0] {
            prober.answered_after(Instant::now()).await?;
        }
        while servers.lab.process(Role::Apiserver, &leader)?.alive() {
            anyhow::ensure!(at.elapsed() < HANG, "{leader} does not end");
            tokio::time::sleep(LOOK).await;
        }
        tokio::time::sleep(STEADY).await;
        for ((prober, task), into) in
            [(balanced, &mut outages.balanced), (writes, &mut outages.follower), (reads, &mut outages.reads)]
        {
            prober.stop();
            let Probed { answers, failed } = task.await?;
            into.record(longest(&answers, at));
            outages.asked += answers.len() + failed.len();
            outages.failed += failed.len();
            failed.iter().for_each(|failure| eprintln!("  {signal} {time} of {leader}: {failure}"));
        }
        servers.lab.revive_server().await?;
        // A killed server still counts as live, by its Lease, before it listens again.
        servers.poll(&leader, "/readyz".to_owned())?.await??;
    }
    Ok(outages)
}

/// The longest gap between two answers that ended after `from`.
fn longest(answers: &[Instant], from: Instant) -> Duration {
    let gaps = answers.windows(2).filter(|pair| pair[1] >= from).map(|pair| pair[1] - pair[0]);
    gaps.max().unwrap_or_default()
}

/// The time from the start of a server that missed this many writes until it has all of them.
async fn catch_up(servers: &Servers, missed: usize) -> anyhow::Result<Duration> {
    let (_, away) = servers.roles().await?;
    servers.lab.kill(Role::Apiserver, &away)?;
    let make = throughput::create(OBJECTS, 1_000_000 + missed);
    throughput::exactly(&servers.balanced, 16, missed, make).await?;
    let newest = servers.balanced.connect().await?.get(&format!("{OBJECTS}?limit=1")).await?;
    let newest: Value = serde_json::from_slice(&newest)?;
    let version = newest["metadata"]["resourceVersion"].as_str().context("no version")?.to_owned();
    // The server answers once it has reached this resourceVersion, for which it waits a limited time.
    let reached = servers.poll(&away, format!("{OBJECTS}?limit=1&resourceVersion={version}"))?;
    servers.lab.revive_server().await?;
    reached.await?
}
