//! Addresses over restarts and boots, leases, and what is left afterwards.

#[path = "long/grants.rs"]
mod grants;
#[path = "long/mistakes.rs"]
mod mistakes;

use std::process::Command;

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::{Member, Role, Runtime};
use serde_json::{Value, json};

use super::{
    DhcpServer, address, apply, await_no_records, await_page, definition, pod, start_sample, status,
};
use crate::containers::{NODE, on_node};

async fn cluster(name: &str) -> Result<Cluster> {
    Cluster::with_pods(name, 1, Runtime::Auto, &["busybox"]).await
}

fn dhcp() -> Value {
    definition("dhcp", &json!({"type": "macvlan", "ipam": {"type": "dhcp"}}))
}

/// macvlan with five addresses.
fn pool() -> Value {
    let ipam = json!({"type": "host-local", "subnet": "192.0.2.0/24", "rangeStart": "192.0.2.60", "rangeEnd": "192.0.2.64"});
    json!({"cniVersion": "1.0.0", "type": "macvlan", "master": "eth0", "ipam": ipam})
}

/// The IDs of the plugins and DHCP clients of this cluster, which work in their pods' directories.
fn processes(cluster: &Cluster) -> Result<Vec<String>> {
    let records = cluster.lab.state_dir(&NODE).join("attachments");
    let all = std::fs::read_dir("/proc")?.flatten();
    let ours =
        all.filter(|entry| entry.path().join("cwd").read_link().is_ok_and(|cwd| cwd.starts_with(&records)));
    Ok(ours.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect())
}

fn await_processes(cluster: &Cluster, count: usize) -> Result<Vec<String>> {
    eventually(&format!("{count} processes of plugins"), || {
        let found = processes(cluster)?;
        ensure!(found.len() == count, "{found:?}");
        Ok(found)
    })
}

fn waits(cluster: &Cluster, name: &str, text: &str) -> Result<()> {
    cluster.pod(name).await_event("FailedCreatePodSandBox", text)?;
    cluster.pod(name).await_value("{.status.containerStatuses[0].state.running}", "")
}

#[tokio::test]
async fn addresses_stay_over_a_restart_and_a_boot_without_a_server() -> Result<()> {
    let cluster = cluster("lanboot").await?;
    let (lab, _server) = (&cluster.lab, DhcpServer::start(&cluster, 3600)?);
    apply(
        &cluster,
        &[dhcp(), definition("pool", &pool()), pod("first", "pool"), pod("leased", "dhcp@net1")],
    )?;
    ensure!(address(&cluster, "first")? == "192.0.2.60");
    apply(&cluster, &[pod("second", "default/pool")])?;
    let home = start_sample(&cluster)?;
    let mut before = Vec::new();
    for (name, page) in [("second", "second"), ("leased", "leased"), (home.as_str(), "home")] {
        before.push((name, page, status(&cluster, name)?[1].take()));
    }
    // The router that DHCP names has not taken the default route.
    cluster
        .pod("leased")
        .await_output("timeout 10 wget -qO- http://home.default.svc.cluster.local/", "home\n")?;
    cluster.kubectl.ok(&["delete", "pod", "first"])?;
    let unchanged = || -> Result<()> {
        cluster.run(&Member::Outside, &["ip", "neigh", "flush", "dev", "eth0"])?;
        for (name, page, interface) in &before {
            let address = interface["ips"][0].as_str().unwrap_or_default();
            await_page(&cluster, address, page)?;
            let neighbour = cluster.run(&Member::Outside, &["ip", "neigh", "show", address])?;
            ensure!(neighbour.split(' ').any(|word| interface["mac"] == word), "{name}: {neighbour}");
        }
        Ok(())
    };
    lab.kill(Role::Agent, &NODE)?;
    unchanged()?;
    lab.revive().await?;
    cluster.await_agent(&NODE)?;
    cluster.kubectl.ok(&["annotate", "pods", "--all", "k8s.v1.cni.cncf.io/network-status-"])?;
    for (name, _, interface) in &before {
        ensure!(
            status(&cluster, name)?[1] == *interface && cluster.pod(name).get("{..restartCount}")? == "0"
        );
    }

    lab.power_off(&NODE).await?;
    lab.kill(Role::Apiserver, &Member::Server)?;
    lab.reboot(&NODE).await?;
    unchanged()?;
    lab.revive_server().await?;

    let records = lab.state_dir(&NODE).join("attachments");
    let record = records.join(cluster.pod("leased").get("{.metadata.uid}")?).join("attachments.json");
    cluster.pod("leased").await_value("{..restartCount}", "1")?;
    lab.kill(Role::Agent, &NODE)?;
    std::fs::write(record, "")?;
    lab.revive().await?;
    cluster.pod("leased").await_event("LostInterface", "attachments.json")?;
    cluster.pod("leased").await_value("{..restartCount}", "2")?;
    unchanged()?;

    await_processes(&cluster, 1)?;
    lab.kill(Role::Agent, &NODE)?;
    on_node(
        &cluster,
        &format!(
            "{} agent --cleanup --shutdown-grace-period=1s --data-dir {}",
            cluster.program().display(),
            lab.state_dir(&NODE).display()
        ),
    )?;
    await_processes(&cluster, 0)?;
    ensure!(!records.exists() && cluster.ask(&Member::Outside, "http://192.0.2.50/", None).is_err());
    cluster.passed()
}

#[tokio::test]
async fn a_lease_is_released_renewed_and_given_up_when_it_ends() -> Result<()> {
    let cluster = cluster("landhcp").await?;
    let server = DhcpServer::start(&cluster, 3600)?;
    apply(&cluster, &[dhcp()])?;
    for name in ["first", "second"] {
        apply(&cluster, &[pod(name, "dhcp")])?;
        ensure!(address(&cluster, name)? == DhcpServer::ADDRESS);
        cluster.kubectl.ok(&["delete", "pod", name])?;
    }
    await_no_records(&cluster)?;
    await_processes(&cluster, 0)?;
    drop(server);

    let (server, third) = (DhcpServer::start(&cluster, 10)?, cluster.pod("third"));
    apply(&cluster, &[pod("third", "dhcp")])?;
    third.await_ready()?;
    ensure!(Command::new("kill").args(await_processes(&cluster, 1)?).status()?.success());
    // Longer than two leases, in which the pod must not lose its address.
    tokio::time::sleep(std::time::Duration::from_secs(25)).await;
    await_page(&cluster, DhcpServer::ADDRESS, "third")?;
    ensure!(third.get("{..restartCount}")? == "0");

    drop(server);
    third.await_event("LostInterface", "the DHCP lease of net1 has expired")?;
    waits(&cluster, "third", "check that a DHCP server answers")?;
    let _server = DhcpServer::start(&cluster, 3600)?;
    await_page(&cluster, DhcpServer::ADDRESS, "third")?;
    cluster.passed()
}

#[tokio::test]
async fn the_lan_reaches_a_pod_by_ipv6_in_a_cluster_without_it() -> Result<()> {
    let cluster = cluster("lansix").await?;
    cluster.run(&Member::Outside, &["ip", "address", "add", "fd00:50::1/64", "dev", "eth0", "nodad"])?;
    let lan = definition("lan", &json!({"type": "macvlan", "master": "eth0", "ipam": {"type": "static"}}));
    apply(&cluster, &[lan, pod("both", r#"[{"name": "lan", "ips": ["192.0.2.52/24", "fd00:50::52/64"]}]"#)])?;
    ensure!(status(&cluster, "both")?[1]["ips"] == json!(["192.0.2.52", "fd00:50::52"]));
    await_page(&cluster, "[fd00:50::52]", "both")?;
    cluster.lab.power_off(&NODE).await?;
    cluster.lab.reboot(&NODE).await?;
    await_page(&cluster, "[fd00:50::52]", "both")?;
    cluster.passed()
}
