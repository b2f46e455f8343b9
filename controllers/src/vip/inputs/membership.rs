//! Finds the nodes that a VipNetwork selects although they are not on it, such as a cloud VM beside a home. Pure.
//!
//! A silent router proves nothing, because it may be off. Nor does an answer, because a cloud's router answers ARP for
//! any address. So each node is compared with *reference nodes*: those that have an address in the network or, if
//! there are none, those whose router has answered. Without any reference, no node is left out.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use kube::ResourceExt;
use litek8s_crds::attachment::{Addressing, AttachmentReport, RouterState};
use litek8s_crds::detection::is_link_local;
use litek8s_crds::{Finding, VipNetworkSpec};

use super::objects::{Objects, node_addresses};
use crate::cidr;
use crate::runtime::liveness::LeaseFact;
use crate::runtime::outage::Outages;

/// The reasons of the findings with which the hosts of a network may be unable to use a node's VIPs.
const OBSTACLES: [&str; 5] =
    ["ForwardingOff", "GatewayUnreachable", "NetworkTooWide", "WrongInterface", "WrongNetwork"];

/// Why a node gets no VIP of a network that selects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exclusion {
    /// It may be on another network, and the reports that would show it are missing. It keeps the VIPs that it has.
    Unconfirmed,
    /// It is on another network. That is no fault.
    OtherNetwork,
    /// It is beside the network's nodes, but its interface does not lead to the router that answers them.
    OffLink,
    /// The router is link-local, and its agent is too old to route through one.
    OldAgent,
}

impl Exclusion {
    pub(crate) fn describe(self) -> &'static str {
        match self {
            Self::Unconfirmed => "the node has not been detected on this network yet",
            Self::OtherNetwork => "the node is on another network",
            Self::OffLink => "the node cannot reach the network's router through its interface",
            Self::OldAgent => "its agent cannot use a link-local router; upgrade it",
        }
    }
}

/// What is known against the nodes of one VipNetwork.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Membership {
    pub(crate) excluded: BTreeMap<String, Exclusion>,
    /// The nodes that could not pass its traffic on to the endpoints of other nodes.
    pub(crate) not_forwarding: BTreeSet<String>,
    /// By node, the findings that only follow from its being on another network.
    pub(crate) explained: BTreeMap<String, Vec<Finding>>,
    /// By live node, its first finding of the [`OBSTACLES`].
    pub(crate) obstacles: BTreeMap<String, String>,
    /// The live nodes with an address in the network, by the hardware address of the router that answers them.
    pub(crate) by_router: BTreeMap<[u8; 6], Vec<String>>,
    /// `None` if no node can probe the network's addresses.
    pub(crate) prober: Option<Prober>,
}

/// The node that checks addresses of the pool before Services get them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Prober {
    pub(crate) node: String,
    /// The addresses that it has probed, and whether a device uses each.
    pub(crate) in_use: BTreeMap<IpAddr, bool>,
}

/// A node with an agent that the network selects.
struct Candidate<'a> {
    lease: &'a LeaseFact,
    /// Those in its Node's status.
    addresses: Vec<IpAddr>,
    /// `None` until its agent has seen the present interface and router.
    report: Option<AttachmentReport>,
}

/// What the reference nodes observe.
#[derive(Default)]
struct Reference {
    /// Whether one is registered with an address of the network, which is then that of a site.
    is_node_network: bool,
    /// Whether one has an address in the network and a result of its probes.
    knows_router: bool,
    /// Whether the router answers a live one now.
    is_router_up: bool,
    routers: BTreeSet<[u8; 6]>,
    prefixes: BTreeSet<IpNet>,
}

impl Membership {
    pub(super) fn of(name: &str, spec: &VipNetworkSpec, objects: &Objects, outages: &Outages) -> Self {
        let (mut this, candidates) = (Self::default(), candidates(name, spec, objects));
        // With BGP each rack may have a router of its own, and the sessions show who can serve.
        let link = cidr::network(&spec.network_cidr).filter(|_| spec.bgp.is_none());
        let has_link_local_router =
            link.is_some() && cidr::address(&spec.gateway_ip).is_some_and(is_link_local);
        let reference = link.and_then(|link| Some((link, Reference::of(&candidates, link, outages)?)));
        for candidate in candidates {
            let node = &candidate.lease.node;
            let exclusion =
                reference.as_ref().and_then(|(link, reference)| reference.judge(&candidate, *link));
            let is_recent = candidate.report.as_ref().map(|report| report.network.is_some());
            let exclusion = exclusion.or(match is_recent {
                None if has_link_local_router => Some(Exclusion::Unconfirmed),
                Some(false) if has_link_local_router => Some(Exclusion::OldAgent),
                Some(_) | None => None,
            });
            this.excluded.extend(exclusion.map(|exclusion| (node.clone(), exclusion)));
            let Some(report) = candidate.report else { continue };
            let is_fit = exclusion.is_none()
                && !outages.contains_key(node)
                && !candidate.lease.unserved.contains_key(name);
            let can_probe = link.is_some() && is_fit && report.network.is_some() && !report.is_off_link();
            if can_probe && this.prober.as_ref().is_none_or(|prober| *node < prober.node) {
                this.prober = Some(Prober { node: node.clone(), in_use: report.in_use.clone() });
            }
            if !report.forwards || report.is_off_link() {
                this.not_forwarding.insert(node.clone());
            }
            if let (Some(_), Addressing::InNetwork, RouterState::Answers(mac)) =
                (link, report.addressing, report.router)
                && !outages.contains_key(node)
            {
                this.by_router.entry(mac).or_default().push(node.clone());
            }
            if exclusion == Some(Exclusion::OtherNetwork) {
                this.explained.insert(node.clone(), report.findings);
            } else if !outages.contains_key(node) {
                let found = report.findings.into_iter().find(|one| OBSTACLES.contains(&one.reason.as_str()));
                this.obstacles.extend(found.map(|found| (node.clone(), found.message)));
            }
        }
        this
    }
}

fn candidates<'a>(name: &str, spec: &VipNetworkSpec, objects: &'a Objects) -> Vec<Candidate<'a>> {
    let Some(gateway) = cidr::address(&spec.gateway_ip) else { return Vec::new() };
    let leases: BTreeMap<&String, &LeaseFact> = objects.leases.iter().map(|one| (&one.node, one)).collect();
    let selected = objects.nodes.iter().filter(|node| spec.includes(&node.name_any(), node.labels()));
    let candidates = selected.filter_map(|node| {
        let lease = *leases.get(node.metadata.name.as_ref()?)?;
        let interface = spec.interface_on(&lease.node);
        let is_current = |report: &&AttachmentReport| {
            report.interface == interface && (report.gateway == gateway || spec.bgp.is_some())
        };
        let report =
            lease.attachments.as_ref().and_then(|reports| reports.get(name)).filter(is_current).cloned();
        Some(Candidate { lease, addresses: node_addresses(node), report })
    });
    candidates.collect()
}

impl Candidate<'_> {
    fn is_registered_in(&self, network: IpNet) -> bool {
        self.addresses.iter().any(|address| network.contains(address))
    }

    fn has_address_in(&self, network: IpNet) -> bool {
        self.is_registered_in(network)
            || self.report.as_ref().is_some_and(|report| report.addressing == Addressing::InNetwork)
    }

    fn router(&self) -> RouterState {
        self.report.as_ref().map_or(RouterState::Probing, |report| report.router)
    }
}

impl Reference {
    fn of(candidates: &[Candidate<'_>], link: IpNet, outages: &Outages) -> Option<Self> {
        let by_address = candidates.iter().any(|node| node.has_address_in(link));
        let nodes = candidates.iter().filter(|node| {
            if by_address { node.has_address_in(link) } else { node.router().mac().is_some() }
        });
        let mut reference = None;
        for node in nodes {
            let (this, router): (&mut Self, _) = (reference.get_or_insert_default(), node.router());
            this.is_node_network |= node.is_registered_in(link);
            this.knows_router |= by_address && (router.mac().is_some() || router == RouterState::Silent);
            this.is_router_up |=
                matches!(router, RouterState::Answers(_)) && !outages.contains_key(&node.lease.node);
            this.routers.extend(router.mac());
            this.prefixes.extend(node.report.iter().flat_map(|report| &report.prefixes));
        }
        reference
    }

    fn judge(&self, node: &Candidate<'_>, link: IpNet) -> Option<Exclusion> {
        let is_in_other_site = self.is_node_network && !node.is_registered_in(link);
        let Some(report) = &node.report else {
            return (is_in_other_site && node.lease.attachments.is_some()).then_some(Exclusion::Unconfirmed);
        };
        if report.addressing == Addressing::NoInterface {
            return is_in_other_site.then_some(Exclusion::OtherNetwork);
        }
        let is_beside = node.has_address_in(link)
            || report.addressing == Addressing::OtherInterface
            || !self.prefixes.is_disjoint(&report.prefixes);
        if is_beside {
            return (report.is_off_link() && self.is_router_up).then_some(Exclusion::OffLink);
        }
        // An interface that is there only for VIPs has no address that could place it anywhere.
        let is_numbered = report.addressing == Addressing::OtherNetwork || !report.prefixes.is_empty();
        if !is_numbered || report.router == RouterState::NotProbed {
            return None;
        }
        match report.router.mac() {
            Some(mac) if self.routers.contains(&mac) => None,
            Some(_) if self.knows_router => Some(Exclusion::OtherNetwork),
            None if report.router == RouterState::Silent => Some(Exclusion::OtherNetwork),
            Some(_) | None => is_in_other_site.then_some(Exclusion::Unconfirmed),
        }
    }
}
