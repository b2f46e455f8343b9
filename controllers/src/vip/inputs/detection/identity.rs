//! Keeps a detected VipNetwork on its link. Pure.
//!
//! The link stays while its router is off, while its nodes are elsewhere or deleted, and when a second home with the same
//! addresses joins the cluster. Its router changes only when the attached nodes hear a new one, and the link itself only
//! when the owner asks for that.
//!
//! Routers with the same MAC address, such as VRRP routers with one ID, cannot be told apart. And if all running nodes
//! are carried to a LAN with the same addresses that has never had a node, that looks like a new router.

use std::collections::BTreeSet;

use litek8s_crds::VipNetworkSpec;
use litek8s_crds::detection::DetectedLink;
use serde_json::json;

use super::{Candidate, first_router};
use crate::runtime::few;

/// How many routers of other links are remembered.
const MAX_OTHER_ROUTERS: usize = 16;

/// Whether the owner has changed the `nodeSelector` to nodes that are all on one other link. Labels that change, and
/// Nodes that come and go, never move a network.
pub(super) fn is_moved(link: &DetectedLink, spec: &VipNetworkSpec, nodes: &[Candidate<'_>]) -> bool {
    let is_on_link = |node: &Candidate<'_>| {
        node.may_still_be_attached() || (link.router_mac.is_some() && node.router() == link.router_mac)
    };
    spec.node_selector.is_some()
        && selector(spec) != link.node_selector
        && !nodes.iter().any(is_on_link)
        && first_router(nodes, true).is_ok()
}

fn selector(spec: &VipNetworkSpec) -> Option<String> {
    spec.node_selector.as_ref().map(|selector| json!(selector).to_string())
}

/// The router of a link that is in use. A new one replaces it when the attached nodes hear only that one, unless it is
/// known to be the router of another link.
pub(super) fn current_router(link: &DetectedLink, nodes: &[Candidate<'_>]) -> Option<String> {
    let is_witness = |node: &&Candidate<'_>| match node.before.zip(node.report) {
        Some((before, report)) => before.interface.as_ref() == Some(&report.interface),
        // A link whose router has never answered is known only by its node.
        None => link.router_mac.is_none() && link.last_node.as_ref() == Some(&node.lease.node),
    };
    let heard = nodes.iter().filter(is_witness).filter_map(Candidate::answering_router);
    let heard: BTreeSet<String> = heard.filter(|mac| !link.other_routers.contains(mac)).collect();
    if heard.len() == 1 && !is_router_up(link, nodes) {
        return heard.into_iter().next();
    }
    link.router_mac.clone()
}

fn is_router_up(link: &DetectedLink, nodes: &[Candidate<'_>]) -> bool {
    link.router_mac.is_some() && nodes.iter().any(|node| node.answering_router() == link.router_mac)
}

/// Adds what later decisions need to know to a status that has its router and an entry for each of `nodes`.
pub(super) fn record(
    link: &mut DetectedLink,
    stored: Option<&DetectedLink>,
    spec: &VipNetworkSpec,
    nodes: &[Candidate<'_>],
) {
    let mut others = stored.map(|stored| stored.other_routers.clone()).unwrap_or_default();
    if is_router_up(link, nodes) {
        // A node that was attached a moment ago may just be the first to hear a replacement.
        let settled = nodes.iter().zip(&link.nodes).filter(|(_, entry)| entry.other_router_since.is_none());
        for mac in settled.filter_map(|(node, _)| node.answering_router()) {
            if others.len() < MAX_OTHER_ROUTERS
                && link.router_mac.as_ref() != Some(&mac)
                && !others.contains(&mac)
            {
                others.push(mac);
            }
        }
    }
    link.other_routers = others;
    link.node_selector = selector(spec);
    if let Some(stored) = stored.filter(|_| link.nodes.iter().all(|node| !node.attached)) {
        let last = stored.nodes.iter().find(|node| node.attached).map(|node| node.node_name.clone());
        link.last_node = last.or_else(|| stored.last_node.clone());
        // The nodes of a new selector have not reported yet.
        link.node_selector.clone_from(&stored.node_selector);
    }
}

/// What the VipNetwork `name` waits for and what its owner can do, if no node is attached.
pub(super) fn absence(name: &str, link: &DetectedLink) -> Option<String> {
    if link.nodes.iter().any(|node| node.attached) {
        return None;
    }
    let router = link.router_mac.as_ref().map(|mac| format!(" with the router {mac}")).unwrap_or_default();
    let last = link.last_node.as_ref().map(|node| format!(", where {node} was")).unwrap_or_default();
    let elsewhere = link.nodes.iter().filter_map(|node| {
        Some(format!("{} is behind the router {}", node.node_name, node.router_mac.as_ref()?))
    });
    let elsewhere = Vec::from_iter(elsewhere);
    let elsewhere = if elsewhere.is_empty() { String::new() } else { format!(" ({})", few(&elsewhere)) };
    Some(format!(
        "waiting for a node on the LAN{router}{last}{elsewhere}; if that router was replaced, or to move the \
         network to another LAN, run `kubectl patch vipnetwork {name} --subresource=status --type=merge -p \
         '{{\"status\":{{\"detected\":null}}}}'`"
    ))
}
