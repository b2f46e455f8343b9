//! The sets of peers, and the matches that look a connection up in them. The matches do not depend on a set's members.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use litek8s_crds::policy::{AddressRange, Id, Peers, PortRange, Ports};
use litek8s_nft::{Datum, Family, Field, Match, Selector, Set};

use super::lane::Lane;
use super::{digest, suffix};
use crate::view::{View, protocol_number};

/// How many sets a class looks up one by one. More are merged, so that many policies for one port cost one lookup.
const MAX_LOOKUPS: usize = 4;
/// A set with more members is never copied into a merged one: each class might get a copy.
const MAX_MERGED_MEMBERS: usize = 1024;

/// The sets that are looked up in another way than most.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct SetKinds {
    /// The sets that stand for domain names.
    pub(super) domains: BTreeSet<Id>,
    /// The sets with more than [`MAX_MERGED_MEMBERS`].
    large: BTreeSet<Id>,
}

impl SetKinds {
    pub(super) fn of(view: &View) -> Self {
        let all = || view.rules.sets.keys().copied();
        Self {
            domains: all().filter(|set| view.is_domain_set(*set)).collect(),
            large: all().filter(|set| view.members(*set).nth(MAX_MERGED_MEMBERS).is_some()).collect(),
        }
    }
}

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

/// What a set of the table contains.
pub(super) enum PeerSet {
    /// The addresses of the members of these sets.
    Members(Vec<Id>),
    /// Each destination's number for a named port.
    NamedPort(Id),
    /// The addresses that each pod has looked up. [`domains`](crate::domains) adds them.
    LookedUp,
    /// These ranges. Such a set never changes: other ranges give it another name.
    Networks(Vec<Datum>),
}

impl PeerSet {
    pub(super) fn fill(&self, view: &View, family: Family) -> Set {
        let members = |set: &Id| view.members(*set).filter(|(address, _)| Family::of(*address) == family);
        let address = Field::Address(family);
        match self {
            Self::Members(sets) => {
                let mut set = Set::new([address]);
                sets.iter().flat_map(members).for_each(|(peer, _)| set.insert([peer.into()]));
                set
            }
            Self::NamedPort(id) => {
                let mut set = Set::new([address, Field::Protocol, Field::Port]);
                for (address, port) in members(id).filter_map(|(address, port)| Some((address, port?))) {
                    let protocol = Datum::Protocol(protocol_number(port.protocol));
                    set.insert([address.into(), protocol, Datum::port(port.number)]);
                }
                set
            }
            Self::LookedUp => Set::new([address; 2]),
            Self::Networks(ranges) => {
                let mut set = Set::new([address]).interval();
                ranges.iter().for_each(|range| set.insert([*range]));
                set
            }
        }
    }
}

/// Makes the matches of one lane, and collects the sets that they use.
pub(super) struct PeerSets<'a> {
    lane: Lane,
    kinds: &'a SetKinds,
    /// By name.
    pub(super) used: BTreeMap<String, PeerSet>,
}

impl<'a> PeerSets<'a> {
    pub(super) fn new(lane: Lane, kinds: &'a SetKinds) -> Self {
        Self { lane, kinds, used: BTreeMap::new() }
    }

    /// The matches of each rule that it takes to test for these peers, and for the named port if there is one.
    pub(super) fn matches(&mut self, named: Option<Id>, peers: PeerUnion) -> Vec<Vec<Match>> {
        let port = named.map(|set| self.named_port(set));
        if peers.everybody {
            return vec![port.into_iter().collect()];
        }
        let sets = peers.sets.iter().filter(|set| !self.kinds.domains.contains(set));
        let (small, mut alone): (Vec<Id>, Vec<Id>) = sets.partition(|set| !self.kinds.large.contains(set));
        let mut tests = Vec::new();
        if small.len() > MAX_LOOKUPS {
            tests.push(self.peer_set(digest(&small), &small));
        } else {
            alone.extend(small);
            alone.sort();
        }
        tests.extend(alone.into_iter().map(|set| self.peer_set(set, &[set])));
        tests.extend(self.networks(&peers.ranges));
        let by_address = tests.into_iter().map(|peer| port.clone().into_iter().chain([peer]).collect());
        let by_name = peers.domains.into_iter().map(|(set, ports)| self.looked_up(set, ports));
        by_address.chain(by_name).collect()
    }

    fn member(&mut self, key: impl Into<Vec<Selector>>, name: String, set: PeerSet) -> Match {
        self.used.insert(name.clone(), set);
        Match::member(key, name)
    }

    fn peer_set(&mut self, id: Id, sets: &[Id]) -> Match {
        let name = format!("peers-{id}-{}", suffix(self.lane.family));
        self.member([self.lane.peer()], name, PeerSet::Members(sets.to_vec()))
    }

    /// Whether the pod has looked up the address that it asked for, and asked for one of `ports`, before any translation.
    fn looked_up(&mut self, id: Id, ports: Option<PortRange>) -> Vec<Match> {
        let family = self.lane.family;
        let ports = ports.into_iter().flat_map(|PortRange { protocol, first, last }| {
            let numbers = Match::is(Selector::OriginalDestinationPort, Datum::Ports(first, last));
            [Match::protocol(protocol_number(protocol)), numbers]
        });
        let key = [Selector::Source(family), Selector::OriginalDestination(family)];
        ports.chain([self.member(key, domain_set_name(id, family), PeerSet::LookedUp)]).collect()
    }

    fn named_port(&mut self, id: Id) -> Match {
        let family = self.lane.family;
        let key = [Selector::Destination(family), Selector::Protocol, Selector::DestinationPort];
        self.member(key, format!("named-{id}-{}", suffix(family)), PeerSet::NamedPort(id))
    }

    /// A comparison for one range, or a set for several.
    fn networks(&mut self, ranges: &BTreeSet<AddressRange>) -> Option<Match> {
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
            [only] => Some(Match::is(self.lane.peer(), *only)),
            several => {
                let name = format!("networks-{}", digest(several));
                Some(self.member([self.lane.peer()], name, PeerSet::Networks(disjoint)))
            }
        }
    }
}
