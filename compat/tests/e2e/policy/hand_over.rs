//! `litek8s controllers` beside the built-in controllers: each controller runs in exactly one of them.

use anyhow::{Result, ensure};
use litek8s_compat::{Background, Cluster, eventually};

use super::network::policy;
use super::{await_status, metric};

/// Starts controllers that are told a namespace in which the built-in ones would never see their Lease.
fn start(cluster: &Cluster, flags: &[&str], runs: &str) -> Result<Background> {
    let mut command = std::process::Command::new(cluster.program());
    command
        .args(["controllers", "--namespace=default", "--kubeconfig"])
        .arg(cluster.lab.kubeconfig())
        .args(flags);
    let running = Background::start(command)?;
    eventually("the Lease to change hands", || {
        let lease =
            cluster.kubectl.json(&["-n", "kube-system", "get", "lease", "netwrangler-controllers"])?;
        ensure!(
            lease["spec"]["holderIdentity"].as_str().is_some_and(|holder| holder.ends_with(runs)),
            "{lease}"
        );
        Ok(())
    })?;
    Ok(running)
}

/// Waits until the server reports the state of these controllers, as only one that runs does.
fn await_built_in(cluster: &Cluster, holds_lease: bool, vips: bool, policies: bool) -> Result<()> {
    eventually("the built-in controllers", || {
        let metrics = cluster.kubectl.ok(&["get", "--raw", "/metrics"])?;
        let found = (
            metric(&metrics, "litek8s_controllers_leading", &[]) > 0.0,
            metrics.contains("\nlitek8s_vip_config_accepted"),
            metrics.contains("\nlitek8s_policy_policies"),
        );
        ensure!(found == (holds_lease, vips, policies), "Lease, VIPs and policy are {found:?}");
        Ok(())
    })
}

#[tokio::test]
async fn only_the_built_in_controllers_that_another_process_runs_stand_by() -> Result<()> {
    let cluster = Cluster::up("policyshare", 0).await?;
    let is_served = |name: &str| {
        cluster.kubectl.apply(&policy(name, "{podSelector: {}}"))?;
        await_status(&cluster, name, "NoPods 0/0")
    };
    is_served("first")?;
    await_built_in(&cluster, true, true, true)?;

    let other = start(&cluster, &[], "runs=vips,gateways")?;
    await_built_in(&cluster, false, false, true)?;
    is_served("second")?;
    other.terminate()?;

    let other = start(&cluster, &["--vips=false", "--gateways=false", "--policy=true"], "runs=policy")?;
    await_built_in(&cluster, false, true, false)?;
    is_served("third")?;
    other.terminate()?;
    await_built_in(&cluster, true, true, true)?;
    is_served("fourth")?;
    cluster.passed()
}
