//! Three servers, one public and two behind NAT, are 40 ms apart and have the default timers. In `sites`, the leader's
//! machine and router lose power while a client in each other site writes without a pause. `quiet-sites` leaves the
//! servers alone.
//!
//! The servers are also nodes, and the NATs are port-restricted. A round counts the longest time between two
//! acknowledgements of either client.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;
use http::Method;
use litek8s_lab::{Home, Lab, LabOptions, Latency, Layout, Member, Tasks};
use serde_json::Value;
use tokio::time::sleep;

use crate::client::Target as Server;
use crate::latency::Latencies;
use crate::report::Report;

const ROUND_TRIP: Duration = Duration::from_millis(40);
const TIMEOUT: Duration = Duration::from_secs(120);
/// How long clients write before a loss.
const MARGIN: Duration = Duration::from_secs(1);
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Cuts the power of the leader's site `rounds` times, beginning with the public one.
///
/// # Errors
/// If the cluster does not start, or does not recover.
pub(crate) async fn sites(report: &mut Report, binary: &Path, rounds: u32) -> anyhow::Result<()> {
    let (lab, _latency) = start(binary, "benchsites").await?;
    let (mut pauses, mut public) = (Latencies::default(), 0);
    for _ in 0..rounds {
        let leader = await_redundancy(&lab).await?;
        let pause = lose(&lab, &leader).await.with_context(|| litek8s_lab::logs(lab.topology().name()))?;
        eprintln!("  {leader}: {pause:.2?}");
        pauses.record(pause);
        public += u32::from(leader == Member::Server);
    }
    report.note(format!("The leader was in the public site in {public} of {rounds} rounds."));
    let what = "writes pause when the leader's site is lost";
    report.add(what, pauses.percentile(50), "ms", Some(pauses.percentile(100)));
    lab.down()
}

/// Counts the elections of an idle cluster, by its term.
///
/// # Errors
/// If the cluster does not start, or is not whole at the end.
pub(crate) async fn quiet_sites(report: &mut Report, binary: &Path, minutes: u64) -> anyhow::Result<()> {
    let (lab, _latency) = start(binary, "benchquiet").await?;
    let before = term(&lab).await?;
    sleep(Duration::from_secs(60 * minutes)).await;
    let elections = term(&lab).await? - before;
    report.add(format!("elections in {minutes} quiet minutes"), elections, "", None);
    lab.down()
}

async fn start(binary: &Path, name: &str) -> anyhow::Result<(Lab, Latency)> {
    let layout =
        Layout { servers: 3, servers_are_nodes: true, homes: vec![Home::default(); 2], ..Layout::default() };
    let options =
        LabOptions { name: name.to_owned(), layout, program: binary.to_owned(), suite: true, disks: None };
    let lab = Lab::builder(options).sites().up().await?;
    let latency = Latency::start(&lab, ROUND_TRIP).await?;
    Ok((lab, latency))
}

/// The longest pause of a client while the site is off. It is switched on again afterwards.
async fn lose(lab: &Lab, leader: &Member) -> anyhow::Result<Duration> {
    let (end, mut clients) = (Arc::new(OnceLock::new()), Vec::new());
    for other in lab.topology().servers().filter(|other| other != leader) {
        let tasks = Tasks::inside(lab, &other, 1)?;
        let local = Server::from_kubeconfig(&lab.kubeconfig())?.at("127.0.0.1", 6443);
        clients.push((tasks.spawn(write(local, end.clone())), tasks));
    }
    sleep(MARGIN).await;
    let router = lab.topology().home_of_server(leader).map(Member::Home);
    if let Some(router) = &router {
        lab.router_off(router).await?;
    }
    lab.power_off(leader).await?;
    // Late enough to include a second election.
    end.get_or_init(|| Instant::now() + MARGIN * 4);
    let mut longest = Duration::ZERO;
    for (client, _tasks) in clients {
        longest = longest.max(client.await??);
    }
    if let Some(router) = &router {
        lab.router_on(router).await?;
    }
    lab.start(leader).await?;
    Ok(longest)
}

/// Writes until one write is acknowledged after `end`, and returns the longest time between two acknowledgements.
async fn write(server: Server, end: Arc<OnceLock<Instant>>) -> anyhow::Result<Duration> {
    let object = Bytes::from_static(br#"{"metadata":{"generateName":"write-"},"data":{"key":"value"}}"#);
    let mut connection = server.connect().await?;
    let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
    while end.get().is_none_or(|end| last < *end) {
        let (status, _) = connection.answer(Method::POST, MAPS, "application/json", object.clone()).await?;
        ensure!(last.elapsed() < TIMEOUT, "no write for {TIMEOUT:?}: {status}");
        if status.is_success() {
            (longest, last) = (longest.max(last.elapsed()), Instant::now());
        }
    }
    Ok(longest)
}

async fn get(lab: &Lab, path: &str) -> anyhow::Result<Bytes> {
    Server::from_kubeconfig(&lab.kubeconfig())?.connect().await?.get(path).await
}

/// The leader, once the cluster says that it would survive the loss of any server.
async fn await_redundancy(lab: &Lab) -> anyhow::Result<Member> {
    let leader_in = |list: &Value| -> Option<Member> {
        let is_redundant = |server: &Value| server["live"] == true && server["critical"] == false;
        let servers = list["servers"].as_array().filter(|all| all.iter().all(is_redundant))?;
        servers.iter().find(|server| server["role"] == "leader")?["name"].as_str()?.parse().ok()
    };
    let begun = Instant::now();
    loop {
        let list = get(lab, "/v1-litek8s/servers/:members").await.unwrap_or_default();
        let list: Value = serde_json::from_slice(&list).unwrap_or_default();
        if let Some(leader) = leader_in(&list) {
            return Ok(leader);
        }
        ensure!(begun.elapsed() < TIMEOUT, "a server stays critical: {list}");
        sleep(MARGIN / 4).await;
    }
}

async fn term(lab: &Lab) -> anyhow::Result<f64> {
    await_redundancy(lab).await?;
    let metrics = String::from_utf8(get(lab, "/metrics").await?.to_vec())?;
    metrics
        .lines()
        .find_map(|line| line.strip_prefix("litek8s_raft_term ")?.parse().ok())
        .context("no term in /metrics")
}
