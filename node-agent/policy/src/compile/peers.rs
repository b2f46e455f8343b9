//! The sets of peers, and the matches that look a connection up in them.

use std::collections::BTreeSet;
use std::net::IpAddr;

use litek8s_crds::policy::{AddressRange, Id, Peers, PortRange, Ports};
use litek8s_nft::{Datum, Family, Field, Match, Selector, Set};

use super::lane::Lane;
use super::{Builder, digest, suffix};
use crate::view::protocol_number;

/// How many sets a class looks up one by one. More are merged, so that many policies for one port cost one lookup.
const MAX_LOOKUPS: usize = 4;
/// A set with more members is never copied into a merged one: each class might get a copy.
const MAX_MERGED_MEMBERS: usize = 1024;

/// The peers of several rules, in one family.
#[derive(Debug, Default)]
pub(super) struct PeerUnion {
    everybody: bool,
    sets: BTreeSet<Id>,
    ranges: BTreeSet<AddressRange>,
    /// Sets of domain names, each with the ports that the pod may ask for; `None` is all traffic.
    domains: BTreeSet<(Id, Option<PortRange>)>,
}

impl PeerUnion {
    /// `None` is everybody.
    pub(super) fn add(&mut self, peers: Option<&Peers>, family: Family) {
        let Some(peers) = peers else {
            self.everybody = true;
            return;
        };
        self.sets.extend(&peers.sets);
        let is_own = |range: &&AddressRange| [range.first, range.last].map(Family::of) == [family; 2];
        self.ranges.extend(peers.ranges.iter().filter(is_own).filter(|range| range.first <= range.last));
    }

    /// A domain name has no named ports.
    pub(super) fn add_domains(&mut self, set: Id, ports: Option<&Ports>) {
        match ports {
            Some(ports) => self.domains.extend(ports.ranges.iter().map(|range| (set, Some(*range)))),
            None => self.domains.extend([(set, None)]),
        }
    }
}

/// The name of the hash set with the addresses that each pod has looked up for some domain names.
pub(crate) fn domain_set_name(id: Id, family: Family) -> String {
    format!("domains-{id}-{}", suffix(family))
}

impl Builder<'_> {
    /// The matches of each rule that it takes to test for these peers, and for the named port if there is one.
    pub(super) fn matches(&mut self, lane: Lane, named: Option<Id>, peers: PeerUnion) -> Vec<Vec<Match>> {
        let port = named.map(|set| self.named_port(set, lane.family));
        if peers.everybody {
            return vec![port.into_iter().collect()];
        }
        let sets = peers.sets.iter().filter(|set| !self.view.is_domain_set(**set));
        let (small, mut alone): (Vec<Id>, Vec<Id>) =
            sets.partition(|set| self.view.members(**set).nth(MAX_MERGED_MEMBERS).is_none());
        let mut tests = Vec::new();
        if small.len() > MAX_LOOKUPS {
            tests.push(self.peer_set(lane, digest(&small), &small));
        } else {
            alone.extend(small);
            alone.sort();
        }
        tests.extend(alone.into_iter().map(|set| self.peer_set(lane, set, &[set])));
        tests.extend(self.networks(lane, &peers.ranges));
        let by_address = tests.into_iter().map(|peer| port.clone().into_iter().chain([peer]).collect());
        let by_name = peers.domains.into_iter().map(|(set, ports)| self.looked_up(set, ports, lane.family));
        by_address.chain(by_name).collect()
    }

    /// A hash set with the members of `sets`.
    fn peer_set(&mut self, lane: Lane, id: Id, sets: &[Id]) -> Match {
        let (view, name) = (self.view, format!("peers-{id}-{}", suffix(lane.family)));
        self.table.sets.entry(name.clone()).or_insert_with(|| {
            let mut set = Set::new([Field::Address(lane.family)]);
            let members = sets.iter().flat_map(|set| view.members(*set)).map(|(address, _)| address);
            members
                .filter(|peer| Family::of(*peer) == lane.family)
                .for_each(|peer| set.insert([peer.into()]));
            set
        });
        Match::member([lane.peer()], name)
    }

    /// Whether the pod has looked up the address that it asked for, and asked for one of `ports`, before any translation.
    /// The set is filled by [`domains`](crate::domains).
    fn looked_up(&mut self, id: Id, ports: Option<PortRange>, family: Family) -> Vec<Match> {
        let name = domain_set_name(id, family);
        self.table.sets.entry(name.clone()).or_insert_with(|| Set::new([Field::Address(family); 2]));
        let ports = ports.into_iter().flat_map(|PortRange { protocol, first, last }| {
            let numbers = Match::is(Selector::OriginalDestinationPort, Datum::Ports(first, last));
            [Match::protocol(protocol_number(protocol)), numbers]
        });
        ports
            .chain([Match::member([Selector::Source(family), Selector::OriginalDestination(family)], name)])
            .collect()
    }

    /// A hash set with each destination's number for a named port.
    fn named_port(&mut self, id: Id, family: Family) -> Match {
        let (view, name) = (self.view, format!("named-{id}-{}", suffix(family)));
        self.table.sets.entry(name.clone()).or_insert_with(|| {
            let mut set = Set::new([Field::Address(family), Field::Protocol, Field::Port]);
            for (address, port) in view.members(id) {
                if let Some(port) = port.filter(|_| Family::of(address) == family) {
                    let protocol = Datum::Protocol(protocol_number(port.protocol));
                    set.insert([address.into(), protocol, Datum::port(port.number)]);
                }
            }
            set
        });
        Match::member([Selector::Destination(family), Selector::Protocol, Selector::DestinationPort], name)
    }

    /// A comparison for one range, or a set for several. That set never changes: other ranges give it another name.
    fn networks(&mut self, lane: Lane, ranges: &BTreeSet<AddressRange>) -> Option<Match> {
        let mut disjoint: Vec<(IpAddr, IpAddr)> = Vec::new();
        for range in ranges {
            match disjoint.last_mut() {
                Some((_, last)) if range.first <= *last => *last = range.last.max(*last),
                Some(_) | None => disjoint.push((range.first, range.last)),
            }
        }
        let disjoint: Vec<Datum> =
            disjoint.into_iter().map(|(first, last)| Datum::Addresses(first, last)).collect();
        match disjoint.as_slice() {
            [] => None,
            [only] => Some(Match::is(lane.peer(), *only)),
            several => {
                let name = format!("networks-{}", digest(several));
                self.table.sets.entry(name.clone()).or_insert_with(|| {
                    let mut set = Set::new([Field::Address(lane.family)]).interval();
                    several.iter().for_each(|range| set.insert([*range]));
                    set
                });
                Some(Match::member([lane.peer()], name))
            }
        }
    }
}
