//! Machines that have a firewall, networks and programs of their own.

#[path = "hosts/firewalls.rs"]
mod firewalls;
#[path = "hosts/installer.rs"]
mod installer;
#[path = "hosts/networks.rs"]
mod networks;

use anyhow::{Result, ensure};
use litek8s_compat::Cluster;
use litek8s_lab::Member;

const NODE: Member = Member::Node(1);

/// Runs a script in the node's network and mount namespaces.
fn on_node(cluster: &Cluster, script: &str) -> Result<String> {
    let output =
        cluster.lab.exec(&NODE, "sh").args(["-ec", script]).env_remove("DBUS_SYSTEM_BUS_ADDRESS").output()?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(output.status.success(), "{script}: {printed}{}", String::from_utf8_lossy(&output.stderr));
    Ok(printed)
}
