//! Judges connections by what the nodes get, as the documentation of `Policy` tells them to.

use std::collections::BTreeMap;
use std::net::IpAddr;

use litek8s_crds::policy::{
    Action, DomainName, Id, NodePolicySpec, NodeRules, Policy, PolicyRef, Port, Rule, Tier,
};
use litek8s_policy_compiler::model::Connection;

/// The rules of all nodes.
pub(crate) struct Nodes(Vec<NodeRules>);

impl Nodes {
    pub(crate) fn of(compiled: &BTreeMap<String, Vec<NodePolicySpec>>) -> Nodes {
        Nodes(compiled.values().map(|parts| NodeRules::assemble(parts).expect("a complete state")).collect())
    }

    /// The policy that drops a connection at one of its ends, if any does.
    pub(crate) fn dropped_by(
        &self,
        connection: &Connection,
        egress: bool,
        with_audited: bool,
    ) -> Option<&PolicyRef> {
        let own = if egress { connection.source } else { connection.destination };
        let (node, uid) = self.0.iter().find_map(|node| {
            Some((node, &node.pods.values().find(|pod| pod.addresses.contains(&own))?.uid))
        })?;
        let rules = |policy: &'_ Policy| if egress { policy.egress.clone() } else { policy.ingress.clone() };
        for tier in [Tier::Admin, Tier::NetworkPolicy, Tier::Baseline] {
            let asked: Vec<(&Policy, Vec<Rule>)> = (node.policies_of(uid))
                .filter(|policy| policy.tier == tier && (with_audited || !policy.audit))
                .filter_map(|policy| Some((policy, rules(policy)?)))
                .collect();
            let matched = asked.iter().find_map(|(policy, rules)| {
                Some((*policy, rules.iter().find(|rule| matches(node, rule, connection, egress))?.action))
            });
            match matched {
                Some((_, Action::Accept)) => return None,
                Some((policy, Action::Deny)) => return Some(&policy.source),
                None if tier == Tier::NetworkPolicy && !asked.is_empty() => return Some(&asked[0].0.source),
                Some((_, Action::Pass)) | None => {}
            }
        }
        None
    }
}

fn matches(node: &NodeRules, rule: &Rule, connection: &Connection, egress: bool) -> bool {
    let peer = if egress { connection.destination } else { connection.source };
    let peer_matches = rule.peers.as_ref().is_none_or(|peers| {
        peers.sets.iter().any(|&set| contains(node, set, peer, None))
            || peers.ranges.iter().any(|range| (range.first..=range.last).contains(&peer))
    });
    peer_matches
        && rule.ports.as_ref().is_none_or(|ports| {
            let Some(port) = connection.port else { return false };
            let mut ranges = ports.ranges.iter().filter(|range| range.protocol == port.protocol);
            ranges.any(|range| (range.first..=range.last).contains(&port.number))
                || ports.named.iter().any(|&set| contains(node, set, connection.destination, Some(port)))
        })
}

fn contains(node: &NodeRules, set: Id, address: IpAddr, port: Option<Port>) -> bool {
    node.sets.get(&set).is_some_and(|set| {
        // No pod has looked up a domain name.
        let mut pods = set.pods.iter().filter(|(uid, _)| DomainName::from_entry(uid).is_none());
        set.addresses.contains(&(address, port))
            || pods.any(|(uid, own)| *own == port && node.pods[uid].addresses.contains(&address))
    })
}
