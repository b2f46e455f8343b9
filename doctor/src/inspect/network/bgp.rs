//! The nodes' BGP sessions, from their agents' Leases. Pure.

use kube::ResourceExt;
use litek8s_crds::{BgpPeer, VipAddress, VipNetwork};

use super::Item;
use crate::inspect::finding::Severity;
use crate::inspect::snapshot::Snapshot;
use crate::inspect::snapshot::vips::agents;

/// The session of one node with one BgpPeer.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) node: String,
    pub(crate) peer: String,
    pub(crate) is_ipv6: bool,
    pub(crate) state: &'static str,
    severity: Severity,
    problem: Option<String>,
}

pub(crate) fn sessions(snapshot: &Snapshot) -> Vec<Session> {
    let mut all = Vec::new();
    for agent in agents(snapshot).into_iter().filter(|agent| snapshot.nodes.named("", &agent.node).is_some())
    {
        let node = agent.node.as_str();
        for (peer, report) in agent.bgp_sessions.unwrap_or_default() {
            let Some(router) = snapshot.bgp_peers.named("", &peer) else { continue };
            let reason = report.problem.map(|problem| problem.reason);
            let (state, severity, problem) = match snapshot.states.failed(node) {
                // Its last report is outdated.
                Some(failed) => ("unknown", Severity::Unchecked, Some(failed.to_string())),
                None if report.established => ("established", Severity::Warning, reason),
                None => ("down", Severity::Error, reason.or_else(|| Some("Connecting".to_owned()))),
            };
            all.push(Session {
                node: node.to_owned(),
                peer,
                is_ipv6: router.spec.address.contains(':'),
                state,
                severity,
                problem,
            });
        }
    }
    all
}

pub(super) fn peers(snapshot: &Snapshot) -> Vec<Item> {
    let sessions = sessions(snapshot);
    let item =
        |peer: &BgpPeer| {
            let (name, spec) = (peer.name_any(), &peer.spec);
            let own = sessions.iter().filter(|session| session.peer == name);
            Item::new(
                "BgpPeer",
                &name,
                format!("{} in AS {}, from AS {}", spec.address, spec.peer_asn, spec.local_asn),
            )
            .judged(snapshot.bgp_findings(peer))
            .owning(own.map(|one| {
                Item::new("Session", &one.node, one.state).failing(one.severity, one.problem.clone())
            }))
        };
    snapshot.bgp_peers.iter().map(item).collect()
}

/// The nodes at which a VIP's clients arrive, its holder first.
pub(crate) fn entry_nodes(address: &VipAddress, network: Option<&VipNetwork>) -> Vec<String> {
    let bgp = network.and_then(|network| network.spec.bgp.as_ref());
    let is_anycast = bgp.is_some_and(|bgp| bgp.is_anycast(address.spec.egress_enabled));
    let others = address.successors().iter().filter(|_| is_anycast).map(|successor| &successor.node);
    [&address.spec.node].into_iter().chain(others).cloned().collect()
}
