//! The nemesis on a public server and two behind NAT, which are nodes of the mesh.

use std::time::Duration;

use anyhow::{Context, Result};
use litek8s_compat::{Cluster, eventually, litek8s};
use litek8s_lab::{Home, Lab, LabOptions, Latency, Layout, Member};

use super::faults::Fault;
use super::{Arena, DISK, Plan, agreement, ledger, round, shuffled};

const ROUND_TRIP: Duration = Duration::from_millis(40);
/// Lets the test's clients, and nobody else, reach the API in a home.
const CLIENTS: &str = "table ip clients { chain in { type nat hook prerouting priority -101;
    ip saddr 192.0.2.254 tcp dport 6443 dnat to 10.99.0.250; }; }";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn servers_in_three_sites_lose_no_write() -> Result<()> {
    let seed = Plan::of_environment()?.seed;
    println!("LITEK8S_NEMESIS_SEED={seed}");
    let layout =
        Layout { servers: 3, servers_are_nodes: true, homes: vec![Home::default(); 2], ..Layout::default() };
    let options = LabOptions {
        name: "nemsites".to_owned(),
        layout,
        program: litek8s()?,
        suite: true,
        disks: Some(DISK),
    };
    let cluster = Cluster::of(Lab::builder(options).sites()).await?;
    // No kubelet would end the pods of the workloads.
    eventually("the cordons", || cluster.kubectl.ok(&["cordon", "server", "server-2", "server-3"]))?;
    for home in [1, 2] {
        cluster.run(&Member::Home(home), &["nft", CLIENTS])?;
    }
    let _latency = Latency::start(&cluster.lab, ROUND_TRIP).await?;
    let arena = Arena::of(cluster).await?;

    // The load balancer has only the public server. So it cannot hide a planned stop, nor serve the faults that use it.
    let mut order = shuffled(seed);
    order.retain(|fault| !matches!(fault, Fault::Full | Fault::Replaced));
    order.insert(0, Fault::PoweredOff);
    let mut seen = round(&arena, "round", &order).await.with_context(|| format!("seed {seed}"))?;
    seen.planned.clear();
    seen.check()?;
    agreement::check(&arena).await?;
    ledger::check(&arena, &[Fault::PoweredOff, Fault::RolledBack, Fault::PoweredOff], 0, seed).await?;
    arena.cluster.passed()
}
