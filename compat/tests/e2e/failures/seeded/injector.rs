//! Carries out faults in the lab. The end of one never ends another.

use std::collections::BTreeMap;

use anyhow::{Result, bail, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::{Member, Role, Segment, Stopped};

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
            (Fault::Paused(node), true) => lab.pause(node).await?,
            (Fault::Paused(node), false) => lab.resume(node).await?,
            (Fault::PoorLine(_), true) => {}
            (Fault::PoorLine(home), false) => lab.unshape(home).await?,
            (Fault::SilentSwitch(home), _) => self.silence_switch(home, active)?,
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

    /// Deletes the writers of a node that is off, and waits until other nodes are chosen for them, if any is ready.
    pub(super) fn replace_writers(&self, node: &Member) -> Result<()> {
        let kubectl = |line: &[&str]| {
            eventually("the API", || self.cluster.kubectl.ok(&[line, &["--request-timeout=10s"]].concat()))
        };
        let apps = format!("--selector=app in ({})", WRITERS.join(","));
        let on_node = format!("--field-selector=spec.nodeName={node}");
        // The scheduler may not know yet that the node is dead.
        kubectl(&["cordon", &node.to_string()])?;
        print!("{}", kubectl(&["delete", "pods", &apps, &on_node, "--force", "--wait=false"])?);
        eventually("the scheduler", || {
            let decisions = r#"-ojsonpath={..conditions[?(@.type=="PodScheduled")].status}"#;
            ensure!(kubectl(&["get", "pods", &apps, decisions])?.split_whitespace().count() >= WRITERS.len());
            Ok(())
        })?;
        kubectl(&["uncordon", &node.to_string()]).map(drop)
    }

    /// One rule stops all ports at the same moment.
    fn silence_switch(&self, home: &Member, active: bool) -> Result<()> {
        let Member::Home(number) = home else { bail!("{home} has no switch") };
        let table = format!("table bridge {}", Segment::Home(*number).bridge());
        self.drop_forwarded(&Member::Lan, &table, &format!("iifname \"h{number}-*\""), active)
    }

    /// Drops packets in a table of its own on a home's router, which no node's boot resets.
    fn filter(&self, home: &Member, name: &str, packets: &str, active: bool) -> Result<()> {
        self.drop_forwarded(home, &format!("table ip fault-{name}"), packets, active)
    }

    fn drop_forwarded(&self, member: &Member, table: &str, packets: &str, active: bool) -> Result<()> {
        let command = if active {
            format!("{table} {{ chain lost {{ type filter hook forward priority 0; {packets} drop; }}; }}")
        } else {
            format!("delete {table}")
        };
        self.cluster.run(member, &["nft", &command]).map(drop)
    }
}
