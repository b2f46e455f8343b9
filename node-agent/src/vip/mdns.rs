//! Answers multicast DNS queries for the names of the VIPs that this node holds (RFC 6762).
//!
//! This file says which names belong on which link. One `responder` answers for all names of a link, and `task` connects
//! it to the link's `sockets`. It publishes only addresses: no services, and no reverse names.
//!
//! The responder is our own, because `mdns-sd` can neither probe again for one of its names nor forget one. A conflict
//! or a VIP's return would interrupt all other names.

mod responder;
mod sockets;
mod task;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::ResourceExt;
use litek8s_crds::{VipAddress, names};
use litek8s_plan::{Interface, Observed, Plan};
use serde::{Deserialize, Serialize};

use super::vips;
pub(crate) use task::run;

/// By name, without `.local`.
pub(crate) type Names = BTreeMap<String, Name>;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Name {
    addresses: BTreeSet<IpAddr>,
    /// The Service that gets the Events about it.
    service: ObjectReference,
}

/// The names to answer for on one link.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Publication {
    link: LinkState,
    /// The networks of the node's addresses and VIPs on the link.
    networks: BTreeSet<IpNet>,
    names: Names,
}

/// When this changes, the link may lead to other hosts, so all names are probed again (RFC 6762, section 8).
#[derive(Debug, Clone, PartialEq, Eq)]
struct LinkState {
    index: u32,
    carrier_ups: u32,
    /// The node's own IPv4 addresses, and its link-local IPv6 one. Responses are sent from them.
    sources: BTreeSet<IpAddr>,
}

/// The names that the controller has given to these VipAddresses.
pub(crate) fn read<'a>(addresses: impl Iterator<Item = &'a VipAddress>) -> Names {
    let names = addresses.filter_map(|address| {
        let text = address.annotations().get(names::ANNOTATION_MDNS_NAMES)?;
        let all: BTreeMap<String, BTreeSet<IpAddr>> = serde_json::from_str(text).ok()?;
        Some(
            all.into_iter()
                .map(|(name, addresses)| (name, Name { addresses, service: vips::service_of(address) })),
        )
    });
    names.flatten().collect()
}

/// What to answer for on each interface once the kernel has the plan. A VIP that is advertised by BGP is on no link.
pub(crate) fn publications(names: &Names, plan: &Plan, observed: &Observed) -> BTreeMap<String, Publication> {
    let mut publications = BTreeMap::new();
    if names.is_empty() {
        return publications;
    }
    let on_links =
        plan.desired.addresses.keys().filter(|key| key.address.prefix_len() < key.address.max_prefix_len());
    let held: BTreeMap<IpAddr, _> = on_links.map(|key| (key.address.addr(), key)).collect();
    for (label, name) in names {
        for key in name.addresses.iter().filter_map(|address| held.get(address)) {
            let Some(link) = observed.interfaces.get(&key.interface).filter(|link| link.carrier) else {
                continue;
            };
            let publication =
                publications.entry(key.interface.clone()).or_insert_with(|| Publication::on(link));
            publication.networks.insert(key.address.trunc());
            publication.names.insert(label.clone(), name.clone());
        }
    }
    publications
}

impl Publication {
    fn on(link: &Interface) -> Self {
        let sources = link.foreign.iter().map(IpNet::addr).filter(|own| match own {
            IpAddr::V4(_) => true,
            IpAddr::V6(own) => own.is_unicast_link_local(),
        });
        Self {
            link: LinkState { index: link.index, carrier_ups: link.carrier_ups, sources: sources.collect() },
            networks: link.foreign.iter().map(IpNet::trunc).collect(),
            names: Names::new(),
        }
    }
}
