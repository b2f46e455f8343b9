//! How other nodes can reach this one: its addresses, its kind of NAT, and the endpoints at which it is seen.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use litek8s_crds::{Candidate, CandidateKind, Candidates, Endpoint, MappedPort, NatClass};
use litek8s_plan::mesh::{Surroundings, is_private};

use super::{Effect, Settings};
use crate::mesh::members::Seen;
use crate::mesh::reflexive;

/// After this many milliseconds without UDP, what was found out about the NAT no longer describes the network.
const UDP_TIMEOUT: u64 = 9000;

#[derive(Debug)]
pub(super) struct Exposure {
    port: u16,
    /// The node's own addresses that other nodes can reach.
    pub(super) addresses: Vec<IpAddr>,
    /// Addresses at which other networks reach this node, as its administrator declared.
    declared: BTreeSet<IpAddr>,
    pub(super) nat: NatClass,
    pub(super) mapped: Option<MappedPort>,
    /// The endpoints at which other nodes see this one, except its own addresses.
    seen_at: BTreeSet<SocketAddr>,
    /// The addresses from which, by their Nodes, the peers receive its packets.
    reported: BTreeSet<IpAddr>,
    /// Whether the API has listed the Nodes, so that what an earlier agent published is known.
    is_listed: bool,
    /// Since when UDP has led to no other network.
    lacks_udp_since: Option<u64>,
}

impl Exposure {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            port: settings.port,
            addresses: Vec::new(),
            declared: settings.external.iter().copied().collect(),
            nat: NatClass::Unknown,
            mapped: None,
            seen_at: BTreeSet::new(),
            reported: BTreeSet::new(),
            is_listed: false,
            lacks_udp_since: None,
        }
    }

    /// Whether the scout has had no answer.
    pub(super) fn is_unclassified(&self) -> bool {
        matches!(self.nat, NatClass::Unknown | NatClass::UdpBlocked)
    }

    /// Whether the NAT keeps WireGuard's port.
    pub(super) fn keeps_port(&self) -> bool {
        self.seen_at.iter().all(|at| at.port() == self.port)
    }

    pub(super) fn public_addresses(&self) -> BTreeSet<IpAddr> {
        self.seen_at.iter().map(SocketAddr::ip).chain(self.declared.iter().copied()).collect()
    }

    /// The endpoints to publish. `names` are those that the administrator has configured.
    pub(super) fn candidates(&self, names: &[Endpoint]) -> Candidates {
        let announced = self.declared.iter().map(|address| (CandidateKind::Announced, *address));
        let own = self.addresses.iter().map(|address| {
            (if is_private(*address) { CandidateKind::Lan } else { CandidateKind::External }, *address)
        });
        let at_port = |(kind, address)| (kind, SocketAddr::new(address, self.port));
        // The router may forward WireGuard's own port, even if it uses another one for outgoing packets, or the port of
        // the mapping that it granted.
        let ports = [Some(self.port), self.mapped.map(|mapped| mapped.port)].into_iter().flatten();
        let forwarded =
            ports.flat_map(|port| self.seen_at.iter().map(move |at| SocketAddr::new(at.ip(), port)));
        let seen = self.seen_at.iter().copied().chain(forwarded).map(|at| (CandidateKind::External, at));
        let all = announced.chain(own).map(at_port).chain(seen);
        let all = all.map(|(kind, at)| Candidate { kind, endpoint: Endpoint::Address(at) });
        let named =
            names.iter().cloned().map(|endpoint| Candidate { kind: CandidateKind::Announced, endpoint });
        Candidates::new(named.chain(all))
    }

    /// Offers the node's new addresses, and finds out how it is seen with them.
    pub(super) fn renumber(&mut self, addresses: Vec<IpAddr>) -> Vec<Effect> {
        if addresses == self.addresses {
            return Vec::new();
        }
        let seen_at = std::mem::take(&mut self.seen_at);
        (self.nat, self.seen_at) =
            reflexive::after_renumbering(self.nat, seen_at, &self.addresses, &addresses);
        self.addresses = addresses;
        vec![Effect::FullPass, Effect::RestartScout]
    }

    /// Follows the own Node once the API has listed it. The first time, it takes over what the earlier agent found out about
    /// its NAT and its endpoints, unless the node has other addresses now.
    pub(super) fn follow_node(&mut self, own: Option<&Seen>, settings: &Settings) {
        self.declared = own.iter().flat_map(|own| &own.external).chain(&settings.external).copied().collect();
        let is_first = !std::mem::replace(&mut self.is_listed, true);
        let Some(member) = own.and_then(|own| own.member.as_ref()).filter(|_| is_first) else { return };
        let offered = |kind| member.node.candidates.addresses(kind);
        let kinds = [CandidateKind::Announced, CandidateKind::Lan, CandidateKind::External];
        let before: Vec<IpAddr> = kinds.into_iter().flat_map(offered).map(|at| at.ip()).collect();
        let seen = offered(CandidateKind::External).collect();
        (self.nat, self.seen_at) = reflexive::after_renumbering(member.nat, seen, &before, &self.addresses);
    }

    /// Follows the endpoints in the peers' reports. Their WireGuard is the first to notice that the router has a new public
    /// address.
    pub(super) fn follow_reports(&mut self, reported: &BTreeSet<SocketAddr>) -> Option<Effect> {
        let before = std::mem::replace(&mut self.reported, reported.iter().map(SocketAddr::ip).collect());
        let is_known =
            |ip: &IpAddr| self.addresses.contains(ip) || self.seen_at.iter().any(|at| at.ip() == *ip);
        let has_moved = !self.seen_at.is_empty() && !self.reported.difference(&before).all(is_known);
        has_moved.then_some(Effect::RestartScout)
    }

    /// Follows what the probes show about UDP. The scout cannot find this out, because it has nobody to ask then.
    pub(super) fn follow_udp(&mut self, now: u64, lacks_udp: bool, is_blocked: bool) {
        self.lacks_udp_since = lacks_udp.then(|| self.lacks_udp_since.unwrap_or(now));
        let is_outdated = self.lacks_udp_since.is_some_and(|since| now >= since + UDP_TIMEOUT)
            && (is_blocked || self.nat != NatClass::Open);
        if self.is_listed && (self.is_unclassified() || is_outdated) {
            self.nat = if is_blocked { NatClass::UdpBlocked } else { NatClass::Unknown };
        }
    }

    /// Takes the result of a round of the scout.
    pub(super) fn scouted(
        &mut self,
        nat: NatClass,
        seen: &BTreeSet<SocketAddr>,
        around: &Surroundings,
    ) -> Vec<Effect> {
        let mut effects = Vec::new();
        if std::mem::replace(&mut self.nat, nat) != nat {
            tracing::info!(nat = nat.reason(), "classified this node's NAT");
            // A router that has restarted has lost the mapping, and filters again.
            effects.extend([Effect::RenewMapping, Effect::FullPass]);
        }
        effects.extend(self.found_at(
            seen,
            reflexive::after_untranslated_answers(&self.seen_at, seen),
            around,
        ));
        effects
    }

    /// Records the endpoints at which other nodes see this one, or `otherwise` if none of them is translated.
    pub(super) fn found_at(
        &mut self,
        at: &BTreeSet<SocketAddr>,
        otherwise: BTreeSet<SocketAddr>,
        around: &Surroundings,
    ) -> Vec<Effect> {
        let elsewhere = |at: &SocketAddr| around.usable(*at) && !self.addresses.contains(&at.ip());
        // A hard NAT maps each destination to another port, so the port that one node sees is useless for others.
        let usual = |at: SocketAddr| {
            if self.nat == NatClass::Hard { SocketAddr::new(at.ip(), self.port) } else { at }
        };
        let at: BTreeSet<SocketAddr> = at.iter().copied().filter(elsewhere).map(usual).collect();
        let at = if at.is_empty() { otherwise } else { at };
        if at == self.seen_at {
            return Vec::new();
        }
        self.seen_at = at;
        // The candidate endpoints of peers depend on it, and are updated in a full pass.
        vec![Effect::RenewMapping, Effect::FullPass]
    }
}
