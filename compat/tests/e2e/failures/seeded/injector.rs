//! Carries out faults in the lab. The end of one never ends another.

use std::collections::BTreeMap;

use anyhow::Result;
use litek8s_compat::Cluster;
use litek8s_lab::{Member, Role, Stopped};

use super::applications::WRITERS;
use super::model::{Fault, HOMES};

pub(super) struct Injector<'a> {
    cluster: &'a Cluster,
    starved: BTreeMap<Member, Stopped>,
}

impl<'a> Injector<'a> {
    pub(super) fn new(cluster: &'a Cluster) -> Self {
        Self { cluster, starved: BTreeMap::new() }
    }

    pub(super) async fn set(&mut self, fault: &Fault, active: bool) -> Result<()> {
        let lab = &self.cluster.lab;
        match (fault, active) {
            (Fault::PowerOff(node), true) => lab.power_off(node).await?,
            (Fault::AgentDown(node), true) => lab.kill(Role::Agent, node)?,
            (Fault::ServerDown(server), true) => lab.kill(Role::Apiserver, server)?,
            (Fault::PowerOff(it) | Fault::AgentDown(it) | Fault::ServerDown(it), false) => {
                lab.start(it).await?
            }
            (Fault::Starved(node), true) => drop(self.starved.insert(node.clone(), lab.freeze(node)?)),
            (Fault::Starved(node), false) => drop(self.starved.remove(node)),
            (Fault::LineCut(home), true) => lab.cut_line(home).await?,
            (Fault::LineCut(home), false) => lab.restore_line(home).await?,
            (Fault::InboundLost(home), _) => self.filter(home, "inbound", "iifname eth0", active)?,
            (Fault::OutboundLost(home), _) => self.filter(home, "outbound", "oifname eth0", active)?,
            (Fault::RelayBlocked(server), _) => {
                let address = lab.topology().reached_at(server)[0];
                let packets = format!("meta l4proto udp ct original ip daddr {address}");
                HOMES.iter().try_for_each(|home| self.filter(home, &server.to_string(), &packets, active))?;
            }
        }
        Ok(())
    }

    /// Does what the documentation tells the owner of a dead node. The API may be between two leaders, and refuse.
    pub(super) fn replace_writers(&self, node: &Member) -> Result<()> {
        let apps = format!("--selector=app in ({})", WRITERS.join(","));
        let on_node = format!("--field-selector=spec.nodeName={node}");
        let delete = ["delete", "pods", &apps, &on_node, "--force", "--wait=false", "--request-timeout=5s"];
        print!("{}", self.cluster.kubectl.run(&delete, "")?.stdout);
        Ok(())
    }

    /// Drops packets in a table of its own on a home's router, which no node's boot resets.
    fn filter(&self, home: &Member, name: &str, packets: &str, active: bool) -> Result<()> {
        let table = format!("table ip fault-{name}");
        let command = if active {
            format!("{table} {{ chain lost {{ type filter hook forward priority 0; {packets} drop; }}; }}")
        } else {
            format!("delete {table}")
        };
        self.cluster.run(home, &["nft", &command]).map(drop)
    }
}
