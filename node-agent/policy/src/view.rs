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

/// What the client of a connection asked for, before any translation.
#[derive(Debug, Clone)]
pub(crate) struct Dialled {
    pub(crate) address: IpAddr,
    pub(crate) port: Option<Port>,
    /// The sets of domain names for which the client was given that address, however long ago.
    pub(crate) domain_sets: BTreeSet<Id>,
}

/// A pod of this node that policies apply to.
#[derive(Debug, Clone)]
pub(crate) struct Subject {
    pub(crate) uid: String,
    pub(crate) namespace: String,
    pub(crate) name: String,
    /// Its policies in the order in which they are asked, as indexes of [`NodeRules::policies`].
    pub(crate) policies: Vec<usize>,
    /// The sets of domain names in the egress rules of those policies.
    pub(crate) domain_sets: BTreeSet<Id>,
}

/// What the node enforces.
#[derive(Debug, Default)]
pub(crate) struct View {
    pub(crate) rules: Arc<NodeRules>,
    /// By each of their addresses.
    pub(crate) subjects: BTreeMap<IpAddr, Subject>,
    /// The members of each set that are pods of this node.
    local: BTreeMap<Id, BTreeSet<(IpAddr, Option<Port>)>>,
    /// The addresses of the node's pods, by UID.
    addresses: BTreeMap<String, Vec<IpAddr>>,
    /// The sets that stand for domain names.
    domain_sets: BTreeSet<Id>,
    /// Whether neighbour discovery between pods may pass the forward hook, as it does on a foreign bridge.
    pub(crate) is_bridged: bool,
}

impl View {
    pub(crate) fn new(rules: Arc<NodeRules>, attachments: &[Attachment]) -> Self {
        let addresses = addresses(&rules, attachments);
        let of = |uid: &str| addresses.get(uid).into_iter().flatten().copied();
        let has_names = |id: &Id| domain_names(&rules, *id).next().is_some();
        let domain_sets: BTreeSet<Id> = rules.sets.keys().copied().filter(has_names).collect();
        let mut subjects = BTreeMap::<IpAddr, Subject>::new();
        for (index, policy) in rules.policies.iter().enumerate() {
            let peers = policy.egress.iter().flatten().flat_map(|rule| &rule.peers);
            let listed: Vec<&Id> =
                peers.flat_map(|peers| &peers.sets).filter(|id| domain_sets.contains(id)).collect();
            let members = rules.sets.get(&policy.subjects).into_iter().flat_map(|set| &set.pods);
            for pod in members.filter_map(|(uid, _)| rules.pods.get(uid)) {
                for address in of(&pod.uid) {
                    let subject = subjects.entry(address).or_insert_with(|| Subject {
                        uid: pod.uid.clone(),
                        namespace: pod.namespace.clone(),
                        name: pod.name.clone(),
                        policies: Vec::new(),
                        domain_sets: BTreeSet::new(),
                    });
                    subject.policies.push(index);
                    subject.domain_sets.extend(listed.iter().copied());
                }
            }
        }
        let local = rules.sets.iter().map(|(id, set)| {
            (*id, set.pods.iter().flat_map(|(uid, port)| of(uid).map(|address| (address, *port))).collect())
        });
        let local = local.collect();
        let is_bridged = attachments.is_empty() || attachments.iter().any(|pod| !pod.is_routed);
        Self { rules, subjects, local, addresses, domain_sets, is_bridged }
    }

    pub(crate) fn addresses_of(&self, uid: &str) -> impl Iterator<Item = IpAddr> {
        self.addresses.get(uid).into_iter().flatten().copied()
    }

    pub(crate) fn is_domain_set(&self, set: Id) -> bool {
        self.domain_sets.contains(&set)
    }

    /// Whether a set of domain names covers `name`.
    pub(crate) fn lists(&self, set: Id, name: &str) -> bool {
        domain_names(&self.rules, set).any(|listed| listed.matches(name))
    }

    /// The sets that cover `name` in the egress rules of the pod with this address.
    pub(crate) fn domain_sets(&self, client: IpAddr, name: &str) -> impl Iterator<Item = Id> {
        let own = self.subjects.get(&client).into_iter().flat_map(|subject| &subject.domain_sets);
        own.copied().filter(move |set| self.lists(*set, name))
    }

    /// All members of a set.
    pub(crate) fn members(&self, set: Id) -> impl Iterator<Item = (IpAddr, Option<Port>)> {
        let remote = self.rules.sets.get(&set).into_iter().flat_map(|set| &set.addresses);
        remote.chain(self.local.get(&set).into_iter().flatten()).copied()
    }

    /// Whether this node lets a connection through that it did not begin itself. It is the verdict of the compiled table,
    /// except that an address of a domain name never expires.
    pub(crate) fn allows_dialled(&self, flow: Flow, dialled: &Dialled) -> bool {
        let asked = (dialled.address, dialled.port);
        let is_for_api =
            asked != (flow.server, flow.port) && self.api_frontends().any(|frontend| frontend == asked);
        let egress = if is_for_api {
            self.api_denial(flow.client, false)
        } else {
            self.denial(Direction::Egress, flow, Some(dialled), false)
        };
        flow.client == flow.server
            || egress.or_else(|| self.denial(Direction::Ingress, flow, None, false)).is_none()
    }

    /// The same for a connection that is not translated, and whose client has looked nothing up.
    #[cfg(test)]
    pub(crate) fn allows(&self, flow: Flow) -> bool {
        self.allows_dialled(
            flow,
            &Dialled { address: flow.server, port: flow.port, domain_sets: BTreeSet::new() },
        )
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
            self.denial(Direction::Egress, Flow { client, server, port }, None, with_audited)
        });
        denials.collect::<Option<Vec<_>>>()?.first().copied()
    }

    /// The policy under which a connection is dropped at one of its ends.
    fn denial(
        &self,
        direction: Direction,
        flow: Flow,
        dialled: Option<&Dialled>,
        with_audited: bool,
    ) -> Option<&Policy> {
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
                let by_address = rule.ports.as_ref().is_none_or(|ports| self.has_port(ports, flow))
                    && rule.peers.as_ref().is_none_or(|peers| self.has_peer(peers, peer));
                by_address || dialled.is_some_and(|dialled| dialled.is_named_by(rule))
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

    fn has_peer(&self, peers: &Peers, peer: IpAddr) -> bool {
        peers.sets.iter().any(|set| self.contains(*set, (peer, None)))
            || peers.ranges.iter().any(|range| (range.first..=range.last).contains(&peer))
    }

    fn has_port(&self, ports: &Ports, flow: Flow) -> bool {
        let Some(port) = flow.port else { return false };
        ports.named.iter().any(|set| self.contains(*set, (flow.server, Some(port))))
            || has_number(ports, port)
    }

    fn contains(&self, set: Id, member: (IpAddr, Option<Port>)) -> bool {
        self.local.get(&set).is_some_and(|local| local.contains(&member))
            || self.rules.sets.get(&set).is_some_and(|set| set.addresses.contains(&member))
    }
}

impl Dialled {
    fn is_named_by(&self, rule: &Rule) -> bool {
        rule.peers.iter().flat_map(|peers| &peers.sets).any(|set| self.domain_sets.contains(set))
            && rule.ports.as_ref().is_none_or(|ports| self.port.is_some_and(|port| has_number(ports, port)))
    }
}

fn has_number(ports: &Ports, port: Port) -> bool {
    let mut ranges = ports.ranges.iter().filter(|range| range.protocol == port.protocol);
    ranges.any(|range| (range.first..=range.last).contains(&port.number))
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
