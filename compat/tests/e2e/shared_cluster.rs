//! Runs the scenarios that inject no fault, on one cluster for each layout.
//!
//! These clusters have the installer's processes, flags and defaults, so the server is a node too. Set
//! `LITEK8S_SCENARIO` to a part of a scenario's name to run only the matching ones, as in
//! `LITEK8S_SCENARIO=vips:: make e2e T=a_lan_with_ipv4`.

use std::time::Instant;

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, Kubectl, litek8s};
use litek8s_lab::{Lab, LabBuilder, LabOptions, Layout};

use super::{
    agent_watches, bad_input, clients, ipv6, kubectl_read, kubectl_write, other_load_balancer, placement,
    vips, workloads,
};

/// A function that checks something on a cluster. It leaves the machines as it found them.
pub(crate) trait Scenario: Fn(&Cluster) -> Result<()> {
    fn name(&self) -> &'static str {
        std::any::type_name::<Self>()
    }
}

impl<F: Fn(&Cluster) -> Result<()>> Scenario for F {}

#[tokio::test]
async fn one_machine() -> Result<()> {
    let scenarios =
        [kubectl_read::SCENARIOS, kubectl_write::SCENARIOS, clients::SCENARIOS, workloads::SCENARIOS];
    run(installed("sharedone", 0)?, &scenarios.concat()).await
}

#[tokio::test]
async fn a_lan_with_ipv4() -> Result<()> {
    let scenarios = [
        vips::SCENARIOS,
        bad_input::SCENARIOS,
        placement::SCENARIOS,
        other_load_balancer::SCENARIOS,
        agent_watches::SCENARIOS,
    ];
    run(installed("sharedlan", 3)?, &scenarios.concat()).await
}

#[tokio::test]
async fn a_lan_with_both_families() -> Result<()> {
    run(installed("shareddual", 2)?.dual_stack(), ipv6::SCENARIOS).await
}

/// A server and this many agents on one LAN.
pub(crate) fn installed(name: &str, agents: u8) -> Result<LabBuilder> {
    let layout = Layout::lan(agents);
    let options = LabOptions { name: name.to_owned(), layout, program: litek8s()?, suite: true, disks: None };
    Ok(Lab::builder(options).like_installer())
}

/// Each scenario gets a new namespace as kubectl's default, and finds no VIP, VipConfig or VipNetwork. All of them run,
/// also after a failure.
async fn run(lab: LabBuilder, scenarios: &[&dyn Scenario]) -> Result<()> {
    let filter = std::env::var("LITEK8S_SCENARIO").unwrap_or_default();
    let selected =
        Vec::from_iter(scenarios.iter().copied().filter(|&it| Scenario::name(it).contains(&filter)));
    ensure!(!selected.is_empty(), "no scenario of this cluster has {filter:?} in its name");
    let mut cluster = Cluster::of(lab).await?;
    // The server rewrites its own kubeconfig, and with it the default namespace.
    let directory = tempfile::tempdir()?;
    let kubeconfig = directory.path().join("kubeconfig");
    let content = cluster.kubectl.ok(&["config", "view", "--flatten"])?;
    litek8s_daemon::files::write_private(&kubeconfig, content.as_bytes())?;
    cluster.kubectl = Kubectl::new(&kubeconfig)?;
    let mut failures = Vec::new();
    for (number, scenario) in selected.into_iter().enumerate() {
        let (name, namespace, started) =
            (Scenario::name(scenario), format!("scenario-{number}"), Instant::now());
        let result = enter(&cluster, &namespace).and_then(|()| scenario(&cluster));
        if let Err(error) = result.and(clean_up(&cluster, &namespace)) {
            failures.push(format!("{name}: {error:?}"));
        }
        println!("{:5.1} s  {name}", started.elapsed().as_secs_f64());
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
    cluster.passed()
}

fn enter(cluster: &Cluster, namespace: &str) -> Result<()> {
    cluster.kubectl.ok(&["create", "namespace", namespace])?;
    cluster.kubectl.ok(&["config", "set-context", "--current", "--namespace", namespace])?;
    cluster.api().await_that(&["configmap/kube-root-ca.crt"], "its creation", |_| Ok(()))
}

/// The VIPs go first, because nodes release them in order only while the VipConfig exists.
fn clean_up(cluster: &Cluster, namespace: &str) -> Result<()> {
    cluster.kubectl.ok(&["delete", "namespace", namespace, "--wait=false"])?;
    cluster.api().await_value(&["services", "-n", namespace], "{.items[*].metadata.name}", "")?;
    cluster.api().await_value(&["vipaddresses", "-A"], "{.items[*].metadata.name}", "")?;
    cluster.kubectl.ok(&["delete", "vipconfigs,vipnetworks", "--all"]).map(drop)
}
