//! A whole cluster under random, overlapping faults of nodes, lines, relays and servers. At all times:
//!
//! - a response comes from the application that was asked;
//! - no connection passes a NetworkPolicy that forbids it, or bypasses a gateway;
//! - a single-writer pod has one writer, and a VIP at most one holder.
//!
//! After each round of faults, and while they last, every client that can reach a live replica has to be served.
//!
//! `LITEK8S_FAULTS_SEED=7` (or `random`) chooses other faults. A seed repeats the faults and the pauses between them,
//! but not the cluster's own timing.

#[path = "seeded/applications.rs"]
mod applications;
#[path = "seeded/checker.rs"]
mod checker;
#[path = "seeded/features.rs"]
mod features;
#[path = "seeded/injector.rs"]
mod injector;
#[path = "seeded/model.rs"]
mod model;
#[path = "seeded/monitor.rs"]
mod monitor;
#[path = "seeded/schedule.rs"]
mod schedule;

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use litek8s_compat::{Cluster, eventually, litek8s, seed, within};
use litek8s_lab::{Lab, LabOptions, Member, Role, Runtime};

use features::Deployed;
use injector::Injector;
use model::Sites;
use monitor::Monitor;
use schedule::{Schedule, Step};

const SEED: u64 = 1598;
/// Two episodes have every kind of fault with [`SEED`].
const MIN_EPISODES: usize = 2;
/// The time limit for clients to be served. `bench/` measures how long it takes.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);
/// After this time, the log names the clients that were served last.
const SLOW: Duration = Duration::from_secs(10);

#[test]
fn applications_answer_under_overlapping_faults() -> Result<()> {
    run("faults", Sites::in_cloud(1), Duration::ZERO)
}

fn run(name: &str, sites: Sites, duration: Duration) -> Result<()> {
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
    let cluster = runtime.block_on(Cluster::of(lab))?.load(&["busybox"])?;
    if sites.home_servers {
        remove_nodes_of_home_servers(&cluster)?;
    }
    let _office = applications::office(&cluster)?;
    let laptop = runtime.block_on(cluster.lab.add_host("laptop", &super::HOME, 200))?;
    // On a busy machine the load balancer may give a server up, and end the requests to it.
    let deploy = || applications::deploy(&cluster, sites, &laptop, shared.path());
    let mut probes = within(SETTLE_TIMEOUT * 3, "the applications", deploy)?;
    probes.extend(features::deploy(&Deployed { cluster: &cluster, laptop: &laptop, runtime: &runtime })?);
    for app in applications::WRITERS {
        eventually("the first write", || Ok(shared.path().join(app).metadata()?))?;
    }

    let (mut schedule, begun) = (Schedule::new(seed, sites), Instant::now());
    let episodes = (0..).take_while(|episode| *episode < MIN_EPISODES || begun.elapsed() < duration);
    let mut steps = [Step::Settle].into_iter().chain(episodes.flat_map(|_| schedule.episode()));
    let monitor = Monitor::new(&cluster.lab, sites, &probes, shared.path());
    let mut injector = Injector::new(&cluster);
    monitor
        .during(|| {
            steps.try_for_each(|step| runtime.block_on(take(&step, &cluster, &mut injector, &monitor)))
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

async fn take(
    step: &Step,
    cluster: &Cluster,
    injector: &mut Injector<'_>,
    monitor: &Monitor<'_>,
) -> Result<()> {
    let now = jiff::Timestamp::now();
    match step {
        Step::Begin(fault) | Step::End(fault) => {
            println!("{now:.3} {step:?}");
            // The checker counts a fault from before its injection until after its end.
            let active = matches!(step, Step::Begin(_));
            monitor.checker().set(fault, true);
            injector.set(fault, active).await?;
            monitor.checker().set(fault, active);
        }
        Step::ReplaceWriters(_) if !monitor.checker().model.has_quorum() => {}
        Step::ReplaceWriters(node) => injector.replace_writers(node)?,
        Step::Pause(duration) => tokio::time::sleep(*duration).await,
        Step::Settle => {
            let (begun, mut slowest) = (Instant::now(), String::new());
            let served = within(SETTLE_TIMEOUT, "the clients", || match monitor.no_violation() {
                Ok(()) => monitor.checker().settle().map(Ok).inspect_err(|error| slowest = error.to_string()),
                Err(violation) => Ok(Err(violation)),
            })??;
            println!("{now:.3} {served} clients have to be served, and are after {:.1?}", begun.elapsed());
            if begun.elapsed() > SLOW {
                println!("until then {slowest}");
            }
            // The model expects these nodes to remember the endpoints that they have just used.
            let online = monitor.checker().model.nodes_with_api();
            online.iter().try_for_each(|node| super::await_checkpoint(cluster, node))?;
        }
    }
    monitor.no_violation()
}

/// The faults and the running pods, and what the API says if it answers.
fn describe(cluster: &Cluster, monitor: &Monitor<'_>) -> String {
    let get = ["get", "nodes,pods,vipaddresses,endpointslices", "-o", "wide", "--request-timeout=3s"];
    let objects = cluster.kubectl.ok(&get).unwrap_or_default();
    let checker = monitor.checker();
    let pods: Vec<String> = checker.pods.keys().map(|pod| format!("{}/{}", pod.node, pod.name)).collect();
    format!("faults: {:?}\nrunning: {}\n{objects}", checker.model.faults, pods.join(" "))
}

/// Together they last an hour, or `LITEK8S_FAULTS_MINUTES`.
mod long {
    use super::*;

    fn duration() -> Result<Duration> {
        let minutes: u64 = std::env::var("LITEK8S_FAULTS_MINUTES").map_or(Ok(60), |text| text.parse())?;
        Ok(Duration::from_secs(minutes * 60 / 3))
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
