//! PTR records. The reverse zones are not ours, so an address that has no name here is forwarded.

use std::collections::BTreeSet;
use std::net::IpAddr;

use hickory_proto::rr::rdata::PTR;
use hickory_proto::rr::{Name, RData};

use super::{Found, Lookup};
use crate::index::{Index, Term};
use crate::name;
use crate::objects::Host;

pub(super) fn find(lookup: Lookup<'_>) -> Found {
    let network =
        lookup.name.parse_arpa_name().ok().filter(|network| network.prefix_len() == network.max_prefix_len());
    let Some(address) = network.map(|network| network.addr()) else { return Found::Outside };
    let view = lookup.view;
    // Clients use one name, so only the most telling kind is given: a node's address is also that of its pods with
    // `hostNetwork`, and a StatefulSet's pod is often behind a second Service.
    let kinds: [&dyn Fn() -> BTreeSet<Name>; 6] = [
        &|| services(lookup, address),
        &|| hosts(&view.settings.hosts, address),
        &|| hosts(&view.custom.hosts, address),
        &|| endpoints(lookup, address, true),
        &|| hosts(&view.nodes.index, address),
        &|| endpoints(lookup, address, false),
    ];
    match kinds.iter().map(|names| names()).find(|names| !names.is_empty()) {
        Some(names) => lookup.records(names.into_iter().map(|name| RData::PTR(PTR(name)))),
        None => Found::Outside,
    }
}

fn services(lookup: Lookup<'_>, address: IpAddr) -> BTreeSet<Name> {
    let services = lookup.view.services.index.find(Term::Address(address));
    services.filter_map(|(key, _)| lookup.service_name(None, key)).collect()
}

fn hosts(index: &Index<Host>, address: IpAddr) -> BTreeSet<Name> {
    index.find(Term::Address(address)).filter_map(|(key, _)| name::join([key])).collect()
}

fn endpoints(lookup: Lookup<'_>, address: IpAddr, with_hostname: bool) -> BTreeSet<Name> {
    let mut names = BTreeSet::new();
    for (_, slice) in lookup.view.slices.index.find(Term::Address(address)) {
        let Some(service) = lookup.view.services.index.get(&slice.service) else { continue };
        let found = slice.endpoints.iter().filter(|endpoint| {
            endpoint.address == address
                && endpoint.hostname.is_some() == with_hostname
                && lookup.view.publishes(service, endpoint)
        });
        names.extend(
            found.filter_map(|endpoint| lookup.service_name(Some(&endpoint.label()), &slice.service)),
        );
    }
    names
}
