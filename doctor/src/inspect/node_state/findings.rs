//! One finding for each node that is not ready, and one for all nodes of a site that is cut off. Pure.
//!
//! # Reasons: doctor: nodes
//!
//! - `NodeDead`, `SiteCutOff`: The servers found the node dead, or its whole site cut off.
//! - `NodeUnreachable`: The agent's Lease is overdue, and no other node reaches the node.
//! - `AgentSilent`: The agent does not report, but the node is reachable or still ready.
//! - `NotReady`: The node is not ready.

use super::{NodeHealth, NodeState, NodeStates};
use crate::inspect::finding::{Area, Finding, Severity};

/// How to release the pods of a lost node that must not run twice, and when that is safe.
pub fn out_of_service_fix(node: &str) -> String {
    format!(
        "make sure that the machine is off and stays off, because otherwise two copies of a pod can \
         write the same data; then run `kubectl taint node {node} \
         node.kubernetes.io/out-of-service=nodeshutdown:NoExecute`"
    )
}

impl NodeStates {
    /// The findings about the nodes. Each takes in the findings that its nodes cause, see [`Finding::group`].
    pub fn findings(&self) -> Vec<Finding> {
        self.findings_with(|_| None)
    }

    /// The same with `data_fix`, which says how the volumes of a lost node get their data back without it.
    pub(crate) fn findings_with(&self, data_fix: impl Fn(&str) -> Option<String>) -> Vec<Finding> {
        let mut groups: Vec<Vec<&NodeHealth>> = Vec::new();
        for node in self.iter() {
            let joined = groups.extract_if(.., |group| group.iter().any(|other| node.is_cut_off_with(other)));
            let group = joined.flatten().chain([node]).collect();
            groups.push(group);
        }
        groups.iter().filter_map(|group| finding(group, &data_fix)).collect()
    }
}

impl NodeHealth {
    /// Of a VIP on this failed node: only on a dead one it is known not to answer.
    pub(crate) fn severity_for_vip(&self) -> Severity {
        if self.state == NodeState::Dead { Severity::Error } else { Severity::Unchecked }
    }

    fn is_cut_off_with(&self, other: &Self) -> bool {
        [self.state, other.state] == [NodeState::CutOff; 2]
            && self.zone == other.zone
            && (self.zone.is_some()
                || self.lan_peers.contains(&other.name)
                || other.lan_peers.contains(&self.name))
    }
}

fn finding(nodes: &[&NodeHealth], data_fix: impl Fn(&str) -> Option<String>) -> Option<Finding> {
    let NodeHealth { name, state, evidence, .. } = *nodes.first()?;
    let lost = nodes.iter().filter(|node| node.state.is_lost());
    let of_data = lost.filter_map(|node| data_fix(&node.name)).reduce(|all, next| format!("{all}; {next}"));
    let gone = of_data.clone().unwrap_or_else(|| {
        format!(
            "if the machine was reinstalled, renamed or is gone permanently, run `kubectl delete node \
             {name}`, which does not erase any volume"
        )
    });
    let (reason, cure) = match state {
        NodeState::Ready => return None,
        NodeState::AgentSilent => (
            "AgentSilent",
            "run `litek8s doctor --local` on that node to check that the agent is running and reaches a \
             server; if it does, compare the node's clock with this machine's"
                .to_owned(),
        ),
        NodeState::NotReady => ("NotReady", "check the log of the node's agent or kubelet".to_owned()),
        NodeState::Unknown => (
            "NotReady",
            format!(
                "check that the machine and its agent or kubelet are running and can reach the API \
                 server; {gone}"
            ),
        ),
        NodeState::Unreachable => {
            ("NodeUnreachable", format!("check the machine's power and network connection; {gone}"))
        }
        NodeState::Dead => {
            ("NodeDead", format!("check the machine's power and network cable, and start it; {gone}"))
        }
        NodeState::CutOff => (
            "SiteCutOff",
            format!(
                "check the site's internet connection, router and power; `litek8s doctor` on a node \
                 there shows what is still running{}. To replace a node's pods elsewhere instead, {}",
                of_data.map(|fix| format!("; {fix}")).unwrap_or_default(),
                out_of_service_fix(if nodes.len() == 1 { name.as_str() } else { "NAME" })
            ),
        ),
    };
    let mut names: Vec<String> = nodes.iter().map(|node| node.name.clone()).collect();
    names.sort();
    let object = format!("Node{} {}", if names.len() == 1 { "" } else { "s" }, names.join(", "));
    Some(
        Finding::new(Severity::Error, Area::Nodes, object, reason, evidence)
            .with_cure(cure)
            .explaining(names),
    )
}
