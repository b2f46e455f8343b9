//! The node's rules with addresses in place of its pods' UIDs, and their verdict on a connection. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use litek8s_crds::policy::{
    Action, DomainName, Id, NodeRules, Peers, Policy, Port, Ports, Protocol, Rule, SET_API_ENDPOINTS,
    SET_API_SERVICE, Tier,
};
use litek8s_nft::protocol;

use crate::Attachment;
use crate::book::Book;

/// The direction of a connection, seen from a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Direction {
    Egress,
    Ingress,
}

impl Direction {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Egress => "egress",
            Self::Ingress => "ingress",
        }
    }

    /// The policy's rules for this direction; `None` if it leaves the direction alone.
    pub(crate) fn rules(self, policy: &Policy) -> Option<&[Rule]> {
        match self {
            Self::Egress => policy.egress.as_deref(),
            Self::Ingress => policy.ingress.as_deref(),
        }
    }
}

/// The number of the IP protocol.
pub(crate) fn protocol_number(of: Protocol) -> u8 {
    match of {
        Protocol::Tcp => protocol::TCP,
        Protocol::Udp => protocol::UDP,
        Protocol::Sctp => protocol::SCTP,
    }
}

/// The protocol with this number, if it has ports.
pub(crate) fn numbered_protocol(number: u8) -> Option<Protocol> {
    Protocol::ALL.into_iter().find(|known| protocol_number(*known) == number)
}

/// A connection between its real ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Flow {
    pub(crate) client: IpAddr,
    pub(crate) server: IpAddr,
    /// `None` for a protocol without ports.
    pub(crate) port: Option<Port>,
}

/// A pod of this node that policies apply to.
#[derive(Debug, Clone)]
pub(crate) struct Subject {
    pub(crate) uid: String,
    pub(crate) namespace: String,
    pub(crate) name: String,
    /// Its policies in the order in which they are asked, as indexes of [`NodeRules::policies`].
    pub(crate) policies: Vec<usize>,
}

/// What the node enforces.
#[derive(Debug, Default)]
pub(crate) struct View {
    pub(crate) rules: Arc<NodeRules>,
    /// By each of their addresses.
    pub(crate) subjects: BTreeMap<IpAddr, Subject>,
    /// The members of each set that are pods of this node.
    local: BTreeMap<Id, BTreeSet<(IpAddr, Option<Port>)>>,
    /// For each set that stands for domain names: the pairs of a pod's address and an address that this pod has looked up,
    /// and whether they still admit new connections.
    pub(crate) resolved: BTreeMap<Id, BTreeMap<(IpAddr, IpAddr), bool>>,
    /// Whether neighbour discovery between pods may pass the forward hook, as it does on a foreign bridge.
    pub(crate) is_bridged: bool,
}

impl View {
    pub(crate) fn new(rules: Arc<NodeRules>, attachments: &[Attachment]) -> Self {
        let addresses = addresses(&rules, attachments);
        let of = |uid: &str| addresses.get(uid).into_iter().flatten().copied();
        let mut subjects = BTreeMap::<IpAddr, Subject>::new();
        for (index, policy) in rules.policies.iter().enumerate() {
            let members = rules.sets.get(&policy.subjects).into_iter().flat_map(|set| &set.pods);
            for pod in members.filter_map(|(uid, _)| rules.pods.get(uid)) {
                for address in of(&pod.uid) {
                    let subject = subjects.entry(address).or_insert_with(|| Subject {
                        uid: pod.uid.clone(),
                        namespace: pod.namespace.clone(),
                        name: pod.name.clone(),
                        policies: Vec::new(),
                    });
                    subject.policies.push(index);
                }
            }
        }
        let local = rules.sets.iter().map(|(id, set)| {
            (*id, set.pods.iter().flat_map(|(uid, port)| of(uid).map(|address| (address, *port))).collect())
        });
        let local = local.collect();
        let is_bridged = attachments.is_empty() || attachments.iter().any(|pod| !pod.is_routed);
        let has_names = |id: &&Id| domain_names(&rules, **id).next().is_some();
        let resolved = rules.sets.keys().filter(has_names).map(|id| (*id, BTreeMap::new())).collect();
        Self { rules, subjects, local, resolved, is_bridged }
    }

    /// Fills the sets that stand for domain names, at a time in seconds since 1970.
    pub(crate) fn with_lookups(mut self, book: &Book, now: u64) -> Self {
        for (&client, subject) in &self.subjects {
            for entry in
                book.of(&subject.uid).iter().filter(|entry| entry.address.is_ipv4() == client.is_ipv4())
            {
                for (set, pairs) in &mut self.resolved {
                    if domain_names(&self.rules, *set).any(|listed| listed.matches(&entry.name)) {
                        *pairs.entry((client, entry.address)).or_default() |= entry.expires > now;
                    }
                }
            }
        }
        self
    }

    /// The domain names in the egress rules of the pod with this address.
    pub(crate) fn domain_names_of(&self, client: IpAddr) -> impl Iterator<Item = DomainName<'_>> {
        let subject = self.subjects.get(&client).filter(|_| !self.resolved.is_empty());
        let indexes = subject.into_iter().flat_map(|subject| &subject.policies);
        let rules = indexes.filter_map(|index| self.rules.policies.get(*index)?.egress.as_ref()).flatten();
        let sets = rules.flat_map(|rule| &rule.peers).flat_map(|peers| &peers.sets);
        sets.filter(|set| self.resolved.contains_key(set)).flat_map(|set| domain_names(&self.rules, *set))
    }

    /// All members of a set.
    pub(crate) fn members(&self, set: Id) -> impl Iterator<Item = (IpAddr, Option<Port>)> {
        let remote = self.rules.sets.get(&set).into_iter().flat_map(|set| &set.addresses);
        remote.chain(self.local.get(&set).into_iter().flatten()).copied()
    }

    /// Whether this node lets a connection through that it did not begin itself. It is the verdict of the compiled table,
    /// except that an address of a domain name never expires.
    pub(crate) fn allows(&self, flow: Flow) -> bool {
        flow.client == flow.server
            || [Direction::Egress, Direction::Ingress].into_iter().all(|side| self.side_allows(side, flow))
    }

    /// The same for a connection whose destination the node has translated from `dialled`.
    pub(crate) fn allows_translated(&self, flow: Flow, dialled: (IpAddr, Option<Port>)) -> bool {
        if flow.client == flow.server || !self.api_frontends().any(|frontend| frontend == dialled) {
            return self.allows(flow);
        }
        self.api_denial(flow.client, false).is_none() && self.side_allows(Direction::Ingress, flow)
    }

    /// The addresses of the Service `kubernetes`. There are none while it has no endpoint to be judged by; the real
    /// destination counts then.
    pub(crate) fn api_frontends(&self) -> impl Iterator<Item = (IpAddr, Option<Port>)> {
        let has_endpoints = self.members(SET_API_ENDPOINTS).next().is_some();
        self.members(SET_API_SERVICE).filter(move |_| has_endpoints)
    }

    /// The policy that keeps a pod from the Service `kubernetes`; `None` if the pod may reach any of its endpoints.
    pub(crate) fn api_denial(&self, client: IpAddr, with_audited: bool) -> Option<&Policy> {
        let denials = self.members(SET_API_ENDPOINTS).map(|(server, port)| {
            self.denial(Direction::Egress, Flow { client, server, port }, with_audited)
        });
        denials.collect::<Option<Vec<_>>>()?.first().copied()
    }

    fn side_allows(&self, direction: Direction, flow: Flow) -> bool {
        self.denial(direction, flow, false).is_none()
    }

    /// The policy under which a connection is dropped at one of its ends.
    fn denial(&self, direction: Direction, flow: Flow, with_audited: bool) -> Option<&Policy> {
        let (pod, peer) = match direction {
            Direction::Egress => (flow.client, flow.server),
            Direction::Ingress => (flow.server, flow.client),
        };
        let subject = self.subjects.get(&pod)?;
        for tier in [Tier::Admin, Tier::NetworkPolicy, Tier::Baseline] {
            let policies = subject.policies.iter().filter_map(|index| self.rules.policies.get(*index));
            let mut asked = policies.filter(|policy| {
                policy.tier == tier && (with_audited || !policy.audit) && direction.rules(policy).is_some()
            });
            let mut rules = asked.clone().flat_map(|policy| {
                direction.rules(policy).into_iter().flatten().map(move |rule| (policy, rule))
            });
            let matched = rules.find(|(_, rule)| {
                rule.ports.as_ref().is_none_or(|ports| self.has_port(ports, flow))
                    && rule.peers.as_ref().is_none_or(|peers| self.has_peer(peers, pod, peer))
            });
            match matched.map(|(policy, rule)| (policy, rule.action)) {
                Some((_, Action::Accept)) => return None,
                Some((policy, Action::Deny)) => return Some(policy),
                None if tier == Tier::NetworkPolicy && asked.clone().next().is_some() => {
                    return asked.clone().find(|policy| policy.audit).or_else(|| asked.next());
                }
                Some((_, Action::Pass)) | None => {}
            }
        }
        None
    }

    fn has_peer(&self, peers: &Peers, pod: IpAddr, peer: IpAddr) -> bool {
        let is_resolved = |set| self.resolved.get(set).is_some_and(|pairs| pairs.contains_key(&(pod, peer)));
        peers.sets.iter().any(|set| self.contains(*set, (peer, None)) || is_resolved(set))
            || peers.ranges.iter().any(|range| (range.first..=range.last).contains(&peer))
    }

    fn has_port(&self, ports: &Ports, flow: Flow) -> bool {
        let Some(port) = flow.port else { return false };
        ports.named.iter().any(|set| self.contains(*set, (flow.server, Some(port))))
            || ports.ranges.iter().any(|range| {
                range.protocol == port.protocol && (range.first..=range.last).contains(&port.number)
            })
    }

    fn contains(&self, set: Id, member: (IpAddr, Option<Port>)) -> bool {
        self.local.get(&set).is_some_and(|local| local.contains(&member))
            || self.rules.sets.get(&set).is_some_and(|set| set.addresses.contains(&member))
    }
}

fn domain_names(rules: &NodeRules, set: Id) -> impl Iterator<Item = DomainName<'_>> {
    let entries = rules.sets.get(&set).into_iter().flat_map(|set| &set.pods);
    entries.filter_map(|(entry, _)| DomainName::from_entry(entry))
}

/// The addresses of the node's pods by UID. What the agent has assigned counts before a status in the API, which may
/// name an address that another pod has by now.
fn addresses(rules: &NodeRules, attachments: &[Attachment]) -> BTreeMap<String, Vec<IpAddr>> {
    let mut addresses = BTreeMap::<String, Vec<IpAddr>>::new();
    if rules.sets.is_empty() {
        return addresses;
    }
    for pod in attachments {
        if let Some(uid) = &pod.uid {
            addresses.entry(uid.clone()).or_default().extend(&pod.addresses);
        }
    }
    let mut taken: BTreeSet<IpAddr> = addresses.values().flatten().copied().collect();
    for pod in rules.pods.values() {
        let reported = || pod.addresses.iter().copied().filter(|address| taken.insert(*address)).collect();
        addresses.entry(pod.uid.clone()).or_insert_with(reported);
    }
    addresses
}
