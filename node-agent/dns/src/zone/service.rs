//! The names below `svc`: Services, their endpoints and their ports (specification, sections 2.3 to 2.5).

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::IpAddr;

use hickory_proto::rr::rdata::SRV;
use hickory_proto::rr::{RData, Record, RecordType};

use super::{Found, Lookup, NO_DATA, TTL};
use crate::index::Term;
use crate::name;
use crate::objects::{Endpoint, Port, Service, Slice, Target};

/// All targets of a Service are equal.
const PRIORITY: u16 = 0;
const WEIGHT: u16 = 100;

/// A lookup at or below the name of a Service that exists.
#[derive(Clone, Copy)]
struct InService<'a> {
    lookup: Lookup<'a>,
    key: &'a str,
    service: &'a Service,
}

/// `labels` is `[[_PORT.]_PROTOCOL. | HOSTNAME.][SERVICE.]NAMESPACE`.
pub(super) fn find(lookup: Lookup<'_>, labels: &str) -> Found {
    let services = &lookup.view.services;
    let mut dots = labels.rmatch_indices('.').map(|(dot, _)| dot);
    let (prefix, key) = match (dots.next(), dots.next()) {
        (None, _) if services.index.find(Term::Parent(labels.into())).next().is_some() => return NO_DATA,
        (_, None) => (None, labels),
        (_, Some(dot)) => (Some(&labels[..dot]), &labels[dot + 1..]),
    };
    let Some(service) = services.index.get(key) else { return Found::NoName(services.origin) };
    let service = InService { lookup, key, service };
    let found = match prefix {
        None => service.itself(),
        Some(prefix) => match prefix.strip_prefix('_') {
            Some(port) => service.port(port),
            None => service.endpoint(prefix),
        },
    };
    found.unwrap_or(Found::NoName(services.origin.min(lookup.view.slices.origin)))
}

impl<'a> InService<'a> {
    /// The endpoints that have records. Slices may overlap, so one may come twice.
    fn endpoints(self) -> impl Iterator<Item = (&'a Slice, &'a Endpoint)> {
        let slices = self.lookup.view.slices.index.find(Term::Parent(self.key.into()));
        let all = slices.flat_map(|(_, slice)| slice.endpoints.iter().map(move |endpoint| (slice, endpoint)));
        all.filter(move |(_, endpoint)| self.lookup.view.publishes(self.service, endpoint))
    }

    /// The endpoints among which a client chooses: those that are known not to answer only if no other is left. With
    /// `publishNotReadyAddresses` the name lists the members of a group, which a partition must not change.
    fn preferred(self) -> impl Iterator<Item = (&'a Slice, &'a Endpoint)> {
        let answers = move |endpoint: &Endpoint| !self.lookup.view.is_last_resort(endpoint);
        let takes_all =
            self.service.publishes_unready || !self.endpoints().any(|(_, endpoint)| answers(endpoint));
        self.endpoints().filter(move |(_, endpoint)| takes_all || answers(endpoint))
    }

    fn addresses_of(self, selected: impl Iterator<Item = (&'a Slice, &'a Endpoint)>) -> Option<Found> {
        let addresses: BTreeSet<IpAddr> = selected.map(|(_, endpoint)| endpoint.address).collect();
        (!addresses.is_empty()).then(|| self.lookup.addresses(addresses))
    }

    fn itself(self) -> Option<Found> {
        match &self.service.target {
            Target::ExternalName(target) => name::join([&**target]).map(Found::Alias),
            // Not in the specification, but this is how StatefulSets commonly find their members.
            Target::ClusterIps { .. } if self.lookup.type_ == RecordType::SRV => {
                self.srv(|_| true).or(Some(NO_DATA))
            }
            Target::Headless if self.lookup.type_ == RecordType::SRV => self.srv(|_| true),
            Target::ClusterIps { addresses, .. } => Some(self.lookup.addresses(addresses.iter().copied())),
            Target::Headless => self.addresses_of(self.preferred()),
        }
    }

    fn endpoint(self, label: &str) -> Option<Found> {
        let address = name::undashed(label);
        self.addresses_of(self.endpoints().filter(|(_, endpoint)| match &endpoint.hostname {
            Some(hostname) => **hostname == *label,
            None => Some(endpoint.address) == address,
        }))
    }

    /// `labels` is `PORT._PROTOCOL`, or `PROTOCOL`, which has no records but names below it.
    fn port(self, labels: &str) -> Option<Found> {
        let named = |port: &Port, protocol: &str| !port.name.is_empty() && *port.protocol == *protocol;
        match labels.split_once("._") {
            Some((name, protocol)) => {
                self.srv(|port| port.is_some_and(|port| named(port, protocol) && *port.name == *name))
            }
            None => self.srv(|port| port.is_some_and(|port| named(port, labels))).map(|_| NO_DATA),
        }
    }

    /// The SRV records of the selected ports, with their targets' addresses; `None` if there are none. An endpoint
    /// without ports is offered to `selects` as `None`, and has port 0.
    fn srv(self, selects: impl Fn(Option<&Port>) -> bool) -> Option<Found> {
        // By the target's label, which the Service's own name lacks.
        let mut ports: BTreeSet<(Option<Cow<'_, str>>, u16)> = BTreeSet::new();
        let mut addresses = BTreeSet::new();
        let mut add = |label: Option<Cow<'a, str>>, address: IpAddr, of: &[Port]| {
            let offered = of.iter().map(Some).chain(of.is_empty().then_some(None));
            for port in offered.filter(|port| selects(*port)) {
                ports.insert((label.clone(), port.map_or(0, |port| port.number)));
                addresses.insert((label.clone(), address));
            }
        };
        match &self.service.target {
            Target::ClusterIps { addresses, ports } => {
                addresses.iter().for_each(|address| add(None, *address, ports))
            }
            Target::Headless | Target::ExternalName(_) => {
                self.preferred().for_each(|(slice, endpoint)| {
                    add(Some(endpoint.label()), endpoint.address, &slice.ports)
                });
            }
        }
        if ports.is_empty() || !self.lookup.wants(RecordType::SRV) {
            return (!ports.is_empty()).then_some(NO_DATA);
        }
        let target = |label: Option<Cow<'_, str>>| self.lookup.service_name(label.as_deref(), self.key);
        let answers = ports.into_iter().filter_map(|(label, port)| {
            let srv = SRV::new(PRIORITY, WEIGHT, port, target(label)?);
            Some(Record::from_rdata(self.lookup.name.clone(), TTL, RData::SRV(srv)))
        });
        let additionals = addresses.into_iter().filter_map(|(label, address)| {
            Some(Record::from_rdata(target(label)?, TTL, RData::from(address)))
        });
        Some(Found::Records(answers.collect(), additionals.collect()))
    }
}
