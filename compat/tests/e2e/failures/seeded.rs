//! A whole cluster under random, overlapping faults of nodes, lines, relays and servers. At all times:
//!
//! - a response comes from the application that was asked;
//! - no connection passes a NetworkPolicy that forbids it, or bypasses a gateway;
//! - a single-writer pod has one writer, and a VIP at most one holder, except just after a pause or a silent switch;
//! - a database has every row that it has acknowledged;
//! - a silence under 35 s ends no pod, and neither its Node nor a single-writer pod stops being ready.
//!
//! After each round of faults, and while they last, every client that can reach a live replica has to be served.
//!
//! `LITEK8S_FAULTS_SEED=7` (or `random`) chooses other faults. A seed repeats the faults and the pauses between them,
//! but not the cluster's own timing.
//!
//! The cluster has two homes behind symmetric NATs and a cloud machine, with up to three faults at a time. Without a
//! server, only the replicas that a client's node used before count as reachable. A node whose agent is dead or stopped
//! need not serve, and neither need its VIPs. Connections to a single replica must outlast a pause and a silent switch,
//! except those to its VIP when a node pauses. `LITEK8S_FAULTS_OLD_AGENT` names another release's binary for the third
//! node.

#[path = "seeded/applications.rs"]
mod applications;
#[path = "seeded/bad_day.rs"]
mod bad_day;
#[path = "seeded/checker.rs"]
mod checker;
#[path = "seeded/connections.rs"]
mod connections;
#[path = "seeded/databases.rs"]
mod databases;
#[path = "seeded/episode.rs"]
mod episode;
#[path = "seeded/features.rs"]
mod features;
#[path = "seeded/injector.rs"]
mod injector;
#[path = "seeded/model.rs"]
mod model;
#[path = "seeded/monitor.rs"]
mod monitor;
#[path = "seeded/operations.rs"]
mod operations;
#[path = "seeded/postgres.rs"]
mod postgres;
#[path = "seeded/schedule.rs"]
mod schedule;
#[path = "seeded/survivors.rs"]
mod survivors;

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use litek8s_compat::{Cluster, eventually, litek8s, seed, within};
use litek8s_lab::{Lab, LabOptions, Member, Role, Runtime};

use episode::Episodes;
use features::Deployed;
use injector::Injector;
use model::{Fault, Sites};
use monitor::Monitor;
use schedule::{Schedule, Step};

const SEED: u64 = 4265;
/// Two episodes have every kind of fault with [`SEED`].
const MIN_EPISODES: usize = 2;
/// With their seconds. In the pause the node of `archive` is found dead, and no stand-in gets ready.
const FIRST_SILENCES: [(Fault, u64); 2] =
    [(Fault::Paused(super::NODE_1), 11), (Fault::SilentSwitch(super::HOME), 5)];
/// The time limit for clients to be served. `bench/` measures how long it takes.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);

#[test]
fn applications_answer_under_overlapping_faults() -> Result<()> {
    run("faults", Sites::in_cloud(1), Duration::ZERO)
}

fn run(name: &str, sites: Sites, duration: Duration) -> Result<()> {
    with_cluster(name, sites, Workloads::Features, async |episodes, schedule| {
        let begun = Instant::now();
        for (fault, seconds) in FIRST_SILENCES {
            episodes.harmless(&schedule.silence(fault, Duration::from_secs(seconds))).await?;
        }
        for _ in 0..MIN_EPISODES {
            episodes.overlapping(&schedule.episode()).await?;
        }
        while begun.elapsed() < duration {
            episodes.harmless(&schedule.any_silence()).await?;
            episodes.overlapping(&schedule.episode()).await?;
        }
        Ok(())
    })
}

/// What runs beside the applications.
#[derive(Clone, Copy)]
enum Workloads {
    Features,
    Databases,
}

fn with_cluster(
    name: &str,
    sites: Sites,
    workloads: Workloads,
    faults: impl AsyncFnOnce(&mut Episodes<'_, '_>, &mut Schedule) -> Result<()>,
) -> Result<()> {
    let seed = seed("LITEK8S_FAULTS_SEED", SEED)?;
    println!("LITEK8S_FAULTS_SEED={seed}");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let shared = tempfile::tempdir()?;
    let options = LabOptions {
        name: name.to_owned(),
        layout: sites.layout(),
        program: litek8s()?,
        suite: true,
        disks: None,
    };
    let lab = Lab::builder(options).runtime(Runtime::Auto).lossy_disks().api_vip(features::api_vip::ADDRESS);
    let lab = if sites.home_servers { lab.sites() } else { lab };
    let lab = match std::env::var_os("LITEK8S_FAULTS_OLD_AGENT") {
        Some(program) => lab.agent_program(&model::NODE_3, std::fs::canonicalize(program)?),
        None => lab,
    };
    let cluster = runtime.block_on(Cluster::of(lab))?.load(match workloads {
        Workloads::Features => &["busybox"],
        Workloads::Databases => &["busybox", "csi", "postgres"],
    })?;
    if sites.home_servers {
        remove_nodes_of_home_servers(&cluster)?;
    }
    let _office = applications::office(&cluster)?;
    let laptop = runtime.block_on(cluster.lab.add_host("laptop", &super::HOME, 200))?;
    // On a busy machine the load balancer may give a server up, and end the requests to it.
    let deploy = || applications::deploy(&cluster, sites, &laptop, shared.path());
    let mut probes = within(SETTLE_TIMEOUT * 3, "the applications", deploy)?;
    let deployed = Deployed { cluster: &cluster, laptop: &laptop, runtime: &runtime };
    probes.extend(match workloads {
        Workloads::Features => features::deploy(&deployed)?,
        Workloads::Databases => databases::deploy(&deployed)?,
    });
    for app in applications::WRITERS {
        eventually("the first write", || Ok(shared.path().join(app).metadata()?))?;
    }

    let monitor = Monitor::new(&cluster.lab, sites, &probes, shared.path());
    let mut episodes = Episodes { cluster: &cluster, monitor: &monitor, injector: Injector::new(&cluster) };
    monitor
        .during(|| {
            runtime.block_on(episodes.take(&Step::Settle))?;
            runtime.block_on(faults(&mut episodes, &mut Schedule::new(seed, sites)))
        })
        .with_context(|| format!("LITEK8S_FAULTS_SEED={seed}\n{}", describe(&cluster, &monitor)))?;
    cluster.passed()
}

fn remove_nodes_of_home_servers(cluster: &Cluster) -> Result<()> {
    for server in [2, 3].map(Member::Peer) {
        cluster.lab.kill(Role::Agent, &server)?;
        eventually("the API", || {
            cluster.kubectl.ok(&["delete", "node", &server.to_string(), "--ignore-not-found"])
        })?;
    }
    Ok(())
}

/// The faults and the running pods, and what the API says if it answers.
fn describe(cluster: &Cluster, monitor: &Monitor<'_>) -> String {
    let get = ["get", "nodes,pods,vipaddresses,endpointslices", "-o", "wide", "--request-timeout=3s"];
    let objects = cluster.kubectl.ok(&get).unwrap_or_default();
    let checker = monitor.checker();
    let pods: Vec<String> = checker.pods.keys().map(|pod| format!("{}/{}", pod.node, pod.name)).collect();
    format!("faults: {:?}\nrunning: {}\n{objects}", checker.model.faults, pods.join(" "))
}

/// The bad day lasts an hour, or `LITEK8S_FAULTS_MINUTES`, and each of the others a third of that.
mod long {
    use super::*;

    fn minutes() -> Result<u64> {
        Ok(std::env::var("LITEK8S_FAULTS_MINUTES").map_or(Ok(60), |text| text.parse())?)
    }

    fn duration() -> Result<Duration> {
        Ok(Duration::from_secs(minutes()? * 60 / 3))
    }

    #[test]
    fn applications_answer_on_a_bad_day() -> Result<()> {
        with_cluster("badday", Sites::in_cloud(1), Workloads::Features, async |episodes, schedule| {
            bad_day::endure(episodes, schedule, minutes()?).await
        })
    }

    #[test]
    fn applications_answer_with_all_their_rows() -> Result<()> {
        with_cluster("faultsrows", Sites::in_cloud(1), Workloads::Databases, async |episodes, schedule| {
            let end = Instant::now() + duration()?;
            while Instant::now() < end {
                operations::move_under_faults(episodes, schedule).await?;
                operations::restore_server(episodes, schedule).await?;
                episodes.overlapping(&schedule.episode()).await?;
            }
            for probe in episodes
                .monitor
                .probes
                .iter()
                .filter(|it| [databases::LOCAL, databases::FENCED].contains(&it.app))
            {
                println!("{:?}", probe.client);
            }
            Ok(())
        })
    }

    #[test]
    fn applications_answer_with_one_server() -> Result<()> {
        run("faultsone", Sites::in_cloud(1), duration()?)
    }

    #[test]
    fn applications_answer_with_servers_behind_nat() -> Result<()> {
        run("faultsites", Sites { servers: 1, home_servers: true }, duration()?)
    }

    #[test]
    fn applications_answer_with_three_servers_and_relays() -> Result<()> {
        run("faultsthree", Sites::in_cloud(3), duration()?)
    }
}
