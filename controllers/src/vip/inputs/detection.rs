//! Decides which link a VipNetwork means if it leaves out its interface, network or router, and which nodes are on that
//! link. Pure.
//!
//! Many homes use the same addresses, so the MAC address of the router identifies a link. The first choice is made only
//! if there is one candidate, or if the subnet is `shared` with a VipNetwork that has chosen. It is then kept in the
//! status, and `identity` decides when it changes.
//!
//! # Reasons: VipNetwork
//!
//! - `Detecting`: The nodes have not reported their networks yet.
//! - `NoLink`: No node has found the network.
//! - `SeveralLinks`: Nodes behind different routers have the network.
//! - `RouterSilent`: Several nodes have the network, and no router has answered any of them.
//! - `NodesDisagree`: Nodes behind one router have different prefix lengths or router addresses.

mod identity;
mod shared;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;
use litek8s_crds::attachment::{Addressing, AttachmentReport, RouterState};
use litek8s_crds::detection::{DetectedLink, DetectedNode};
use litek8s_crds::{VipNetwork, names};

use super::objects::Objects;
use crate::runtime::liveness::LeaseFact;
use crate::runtime::outage::Outages;
use crate::runtime::{few, later};

/// The reason of a VipNetwork that waits for the nodes' reports.
pub(crate) const DETECTING: &str = "Detecting";
/// How long the first choice waits for a live node's report.
const REPORT_TIMEOUT: SignedDuration = SignedDuration::from_secs(10);
/// How long a holder stays attached while another router answers it than the other nodes. Nodes notice a new router up
/// to 12 s apart.
const REPLACEMENT_PERIOD: SignedDuration = SignedDuration::from_secs(30);
/// The longest text from a node that is copied into the status, in characters.
const MAX_MESSAGE: usize = 300;
/// The longest name of an interface, in bytes.
const MAX_INTERFACE: usize = 15;

/// The result for one VipNetwork. The default stands for one that needs no detection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Detection {
    /// Its `status.detected`.
    pub(crate) status: Option<DetectedLink>,
    /// Why no link is in use, as reason and message.
    pub(crate) problem: Option<(&'static str, String)>,
    /// What to tell the owner while a link is in use, but no node is on it. The VipNetwork stays in force, so that its
    /// VIPs leave their nodes and its Services keep their addresses.
    pub(crate) absence: Option<String>,
    /// Whether its pool lists only host parts, so that its addresses change with the network.
    pub(crate) follows_prefix: bool,
    /// When the result may change although no object does.
    pub(crate) wake: Option<Timestamp>,
}

/// A selected node that has an agent.
struct Candidate<'a> {
    lease: &'a LeaseFact,
    is_live: bool,
    /// Its report, unless that is about an earlier version of the VipNetwork.
    report: Option<&'a AttachmentReport>,
    /// Why it cannot serve the network, as it reports.
    obstacle: Option<&'a String>,
    /// Its entry in the status, if it was attached.
    before: Option<&'a DetectedNode>,
    /// The same, attached or not.
    earlier: Option<&'a DetectedNode>,
}

type Problem = (&'static str, String);

impl Detection {
    pub(super) fn of(network: &VipNetwork, objects: &Objects, outages: &Outages, now: Timestamp) -> Self {
        let mut this = Self { follows_prefix: network.spec.has_host_parts(), ..Self::default() };
        if !network.spec.needs_detection() {
            return this;
        }
        let name = network.name_any();
        let stored = network.detected().filter(|link| link.in_use(&network.spec).is_some());
        let nodes = candidates(network, objects, outages, stored);
        let stored = stored.filter(|link| !identity::is_moved(link, &network.spec, &nodes));
        let deadline = later(waiting_since(network, now), REPORT_TIMEOUT);
        let router = match stored {
            Some(link) => Ok(identity::current_router(link, &nodes)),
            None => shared::router(network, objects, &nodes, now < deadline)
                .unwrap_or_else(|| first_router(&nodes, now < deadline)),
        };
        let mut link = DetectedLink::default();
        for node in &nodes {
            let holds = || {
                objects
                    .addresses
                    .iter()
                    .any(|one| one.spec.network == name && one.spec.node == node.lease.node)
            };
            link.nodes.push(node.entry(router.as_ref().ok().map(Option::as_deref), stored, holds, now));
        }
        let is_unreported = |node: &Candidate<'_>| node.before.is_some() && node.report.is_none();
        if now < deadline && link.nodes.iter().all(|node| !node.attached) && nodes.iter().any(is_unreported) {
            // After an edit of the VipNetwork, the attached nodes need a moment to report again.
            this.problem = Some((DETECTING, "waiting for the attached nodes to report again".to_owned()));
            return Self { status: stored.cloned(), wake: Some(deadline), ..this };
        }
        let chosen = router.and_then(|router| {
            let before = stored.and_then(|link| link.in_use(&network.spec));
            Ok((router, addresses(&nodes, &link.nodes, before)?))
        });
        match chosen {
            Ok((router, (cidr, gateway))) => {
                (link.network_cidr, link.gateway_ip) = (Some(cidr.to_string()), Some(gateway.to_string()));
                link.router_mac = router;
                identity::record(&mut link, stored, &network.spec, &nodes);
                this.absence = identity::absence(&name, &link);
            }
            Err(problem) => {
                link.nodes.iter_mut().for_each(|node| node.attached = false);
                this.wake = (problem.0 == DETECTING && now < deadline).then_some(deadline);
                this.problem = Some(problem);
            }
        }
        let replacements = link
            .nodes
            .iter()
            .filter(|node| node.attached)
            .filter_map(|node| node.other_router_since.as_ref());
        this.wake = replacements.map(|since| later(since.0, REPLACEMENT_PERIOD)).chain(this.wake).min();
        this.status = Some(link);
        this
    }
}

fn candidates<'a>(
    network: &VipNetwork,
    objects: &'a Objects,
    outages: &Outages,
    stored: Option<&'a DetectedLink>,
) -> Vec<Candidate<'a>> {
    let (name, spec) = (network.name_any(), &network.spec);
    let leases: BTreeMap<&String, &LeaseFact> = objects.leases.iter().map(|one| (&one.node, one)).collect();
    let selected = (objects.nodes.iter())
        .filter(|node| spec.node_selector.as_ref().is_none_or(|selector| selector.matches(node.labels())));
    let candidates = selected.filter_map(|node| {
        let lease = *leases.get(node.metadata.name.as_ref()?)?;
        let named = spec.interface_on(&lease.node);
        let before = stored.and_then(|link| link.attached(&lease.node));
        let is_current = |report: &&AttachmentReport| match report.network {
            Some(found) => {
                // While a VipNetwork names its link, a node in another site reports on that link too.
                (matches!(report.addressing, Addressing::InNetwork | Addressing::Unnumbered)
                    || before.is_some())
                    && spec.allows(found, Some(report.gateway))
                    && (named.is_empty() || named == report.interface)
                    && (1..=MAX_INTERFACE).contains(&report.interface.len())
            }
            None => report.interface.is_empty(),
        };
        Some(Candidate {
            lease,
            is_live: !outages.contains_key(&lease.node),
            report: lease.attachments.as_ref().and_then(|reports| reports.get(&name)).filter(is_current),
            obstacle: lease.unserved.get(&name),
            before,
            earlier: stored.and_then(|link| link.nodes.iter().find(|entry| entry.node_name == lease.node)),
        })
    });
    let mut candidates = Vec::from_iter(candidates);
    candidates.sort_by_key(|node| &node.lease.node);
    candidates
}

/// Since when a VipNetwork has had no link in use.
fn waiting_since(network: &VipNetwork, now: Timestamp) -> Timestamp {
    let mut conditions = network.status.iter().flat_map(|status| &status.conditions);
    let unready = conditions.find(|one| one.type_ == names::CONDITION_READY && one.status == "False");
    unready.map_or(now, |condition| condition.last_transition_time.0.min(now))
}

/// The router of a VipNetwork that has no link yet. `None` if one node is on the network, and its router is off.
fn first_router(nodes: &[Candidate<'_>], may_wait: bool) -> Result<Option<String>, Problem> {
    let is_pending = |node: &&Candidate<'_>| {
        node.is_live && node.report.is_none_or(|report| report.router == RouterState::Probing)
    };
    let pending = Vec::from_iter(nodes.iter().filter(is_pending).map(|node| node.lease.node.clone()));
    if may_wait && (nodes.is_empty() || !pending.is_empty()) {
        let message = format!("waiting for the nodes to look for the network: {}", few(&pending));
        return Err((DETECTING, message.trim_end_matches(": ").to_owned()));
    }
    let mut by_router: BTreeMap<Option<String>, Vec<&str>> = BTreeMap::new();
    for node in nodes.iter().filter(|node| node.link().is_some()) {
        by_router.entry(node.router()).or_default().push(&node.lease.node);
    }
    let unanswered = by_router.remove(&None).unwrap_or_default();
    match (by_router.len(), unanswered.len()) {
        (1, _) => Ok(by_router.into_keys().flatten().next()),
        (0, 1) => Ok(None),
        (0, 0) => {
            let each = nodes.iter().map(|node| format!("{}: {}", node.lease.node, node.why_without_link()));
            Err(("NoLink", format!("no node has found the network ({})", few(&each.collect::<Vec<_>>()))))
        }
        (0, _) => {
            let nodes = few(&unanswered.into_iter().map(str::to_owned).collect::<Vec<_>>());
            let message = format!(
                "the router answers none of the nodes ({nodes}), so they may be in different sites; switch the \
                 router on, or set interface, networkCIDR and gatewayIP"
            );
            Err(("RouterSilent", message))
        }
        _ => {
            let each = by_router.iter().map(|(router, nodes)| {
                format!("{} behind {}", nodes.first().unwrap_or(&""), router.as_deref().unwrap_or_default())
            });
            let message = format!(
                "nodes behind different routers have this network ({}); choose one site with nodeSelector, or set \
                 gatewayIP if they share a LAN",
                few(&each.collect::<Vec<_>>())
            );
            Err(("SeveralLinks", message))
        }
    }
}

/// The network and router that most live attached nodes have. In a tie, those in use stay.
fn addresses(
    nodes: &[Candidate<'_>],
    entries: &[DetectedNode],
    before: Option<(IpNet, IpAddr)>,
) -> Result<(IpNet, IpAddr), Problem> {
    let mut votes: BTreeMap<(IpNet, IpAddr), Vec<&str>> = BTreeMap::new();
    for (node, entry) in nodes.iter().zip(entries) {
        let found = node.link().and_then(|report| Some((report.network?, report.gateway)));
        if let Some(found) = found.filter(|_| entry.attached && (node.is_live || before.is_none())) {
            votes.entry(found).or_default().push(&node.lease.node);
        }
    }
    let most = votes.values().map(Vec::len).max();
    votes.retain(|_, nodes| Some(nodes.len()) == most);
    let winner = votes.keys().next().copied().filter(|_| votes.len() == 1);
    winner.or(before).ok_or_else(|| {
        let each = votes.iter().map(|((network, gateway), nodes)| {
            format!("{} has {network} via {gateway}", nodes.first().unwrap_or(&""))
        });
        let each = few(&each.collect::<Vec<_>>());
        ("NodesDisagree", format!("{each}; correct the nodes' settings, or set networkCIDR and gatewayIP"))
    })
}

impl Candidate<'_> {
    /// Its report, if it has found the network.
    fn link(&self) -> Option<&AttachmentReport> {
        self.report.filter(|report| report.network.is_some())
    }

    fn router(&self) -> Option<String> {
        Some(self.link()?.router.mac()?.map(|byte| format!("{byte:02x}")).join(":"))
    }

    /// The router that answers it now.
    fn answering_router(&self) -> Option<String> {
        let answers = self.link().is_some_and(|report| matches!(report.router, RouterState::Answers(_)));
        self.router().filter(|_| self.is_live && answers)
    }

    fn may_still_be_attached(&self) -> bool {
        self.before.is_some() && (self.link().is_some() || (self.report.is_none() && !self.is_live))
    }

    fn why_without_link(&self) -> String {
        match (self.report, self.obstacle) {
            (None, _) => "its agent has not looked for the network yet".to_owned(),
            (Some(_), Some(obstacle)) => obstacle.chars().take(MAX_MESSAGE).collect(),
            (Some(report), None) if report.prefixes.is_empty() => "it is not on this network".to_owned(),
            (Some(report), None) => {
                let own = Vec::from_iter(report.prefixes.iter().take(3).map(IpNet::to_string));
                format!("it is on {}, not on this network", own.join(" and "))
            }
        }
    }

    /// Its entry in the status. `router` is that of the chosen link, if one is chosen, and `stored` its last status.
    fn entry(
        &self,
        router: Option<Option<&str>>,
        stored: Option<&DetectedLink>,
        holds_vips: impl Fn() -> bool,
        now: Timestamp,
    ) -> DetectedNode {
        let mut entry = DetectedNode::default();
        entry.node_name.clone_from(&self.lease.node);
        let Some(report) = self.link() else {
            entry.message = Some(self.why_without_link());
            return self.before.filter(|_| self.may_still_be_attached()).cloned().unwrap_or(entry);
        };
        entry.interface = Some(report.interface.clone());
        entry.network_cidr = report.network.map(|network| network.to_string());
        entry.gateway_ip = Some(report.gateway.to_string());
        entry.router_mac = self.router();
        let Some(router) = router else { return entry };
        entry.attached = match entry.router_mac.as_deref() {
            None => {
                let is_first = stored.is_none_or(|link| link.last_node.as_ref() == Some(&self.lease.node));
                self.before.is_some() || (is_first && router.is_none())
            }
            own if own == router => true,
            Some(own) if stored.is_some_and(|link| link.other_routers.iter().any(|mac| mac == own)) => false,
            Some(_) => {
                // The API stores whole seconds.
                let start = Timestamp::from_second(now.as_second()).unwrap_or(now);
                let since = self.earlier.and_then(|earlier| earlier.other_router_since.as_ref());
                let since = since.map(|since| since.0.min(now)).or(self.before.map(|_| start));
                entry.other_router_since =
                    since.filter(|since| now < later(*since, REPLACEMENT_PERIOD)).map(Time);
                self.before.is_some() && entry.other_router_since.is_some() && holds_vips()
            }
        };
        if !entry.attached {
            let why = match entry.router_mac {
                Some(_) => "another router answers it, so it is on another link with the same addresses",
                None => "the router has not answered it yet",
            };
            entry.message = Some(why.to_owned());
        }
        entry
    }
}
