//! The relays that MeshPeers can connect to, and what each reports of them. Pure.
//!
//! # Reasons: MeshPeer
//!
//! - `NoRelay`: No Node is a relay.
//! - `RelayUnavailable`: The chosen node is not a relay, or has no room for another device.
//! - `RelayNotReady`: The relay is unreachable, or its WireGuard interface is failing.
//! - `RelayKeyChanged`: The relay has a new key, so the device must be added again.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use litek8s_crds::{
    Candidate, CandidateKind, Candidates, Endpoint, ExternalPeers, ExternalSessions, MeshPeer, NatClass,
    PathReport, names, relays,
};

use crate::runtime::Verdict;
use crate::runtime::outage::Outage;

pub(super) struct Relay {
    pub(super) name: String,
    pub(super) key: String,
    pub(super) endpoint: Endpoint,
    exposure: Exposure,
    /// Why its report cannot be trusted.
    fault: Option<String>,
    listed: ExternalPeers,
    sessions: ExternalSessions,
}

/// How likely an endpoint is to work from anywhere; the best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Exposure {
    /// It stays valid when the address changes.
    Name,
    Announced,
    Public,
    BehindNat,
    /// No node outside has confirmed it.
    StatedByRouter,
    Private,
}

impl Relay {
    /// `None` for a Node that is no relay, or not in the mesh.
    pub(super) fn of(node: &Node) -> Option<Self> {
        if !relays(node.labels()) || node.metadata.deletion_timestamp.is_some() {
            return None;
        }
        let annotation = |name: &str| node.annotations().get(name).map(String::as_str).unwrap_or_default();
        let condition = |type_: &str| {
            node.status.as_ref()?.conditions.iter().flatten().find(|found| found.type_ == type_)
        };
        let nat = condition(names::CONDITION_BEHIND_NAT).and_then(|found| found.reason.as_deref());
        let is_open = matches!(nat.map(NatClass::of_reason), None | Some(NatClass::Open | NatClass::Unknown));
        let candidates: Candidates = annotation(names::ANNOTATION_WIREGUARD_ENDPOINT).parse().ok()?;
        let mapped = PathReport::of(node).and_then(|report| report.mapped);
        let lasting_port = mapped.map(|mapped| mapped.port).or(candidates.port());
        let ranked = candidates.iter().map(|Candidate { kind, endpoint }| {
            let Endpoint::Address(at) = endpoint else {
                return ((Exposure::Name, false, false), endpoint.clone());
            };
            let exposure = match kind {
                CandidateKind::Announced => Exposure::Announced,
                CandidateKind::External if is_open => Exposure::Public,
                CandidateKind::External => Exposure::BehindNat,
                CandidateKind::Lan | CandidateKind::Learned | CandidateKind::Dialled => Exposure::Private,
            };
            // Not every network that a device visits has IPv6, and a port that a NAT has chosen does not last.
            ((exposure, at.is_ipv6(), Some(at.port()) != lasting_port), endpoint.clone())
        });
        let stated = mapped.and_then(|mapped| Some(Endpoint::Address((mapped.address?, mapped.port).into())));
        let stated = stated.map(|endpoint| ((Exposure::StatedByRouter, false, false), endpoint));
        let ((exposure, ..), endpoint) = ranked.chain(stated).min()?;
        let name = node.name_any();
        let broken = condition("NetworkUnavailable").filter(|found| found.status == "True");
        let broken =
            broken.map(|found| format!("Node {name}: {}", found.message.as_deref().unwrap_or_default()));
        Some(Self {
            key: node.annotations().get(names::ANNOTATION_WIREGUARD_PUBLIC_KEY)?.clone(),
            endpoint,
            exposure,
            fault: Outage::of_node(node).map(|outage| outage.describe(&name)).or(broken),
            listed: annotation(names::ANNOTATION_WIREGUARD_EXTERNAL_PEERS).parse().unwrap_or_default(),
            sessions: annotation(names::ANNOTATION_WIREGUARD_EXTERNAL_SESSIONS).parse().unwrap_or_default(),
            name,
        })
    }

    /// Whether its Node lists the peer, with its present key.
    pub(super) fn lists(&self, peer: &MeshPeer) -> bool {
        self.listed.by_name.get(&peer.name_any()).is_some_and(|listed| listed.key == peer.spec.public_key)
    }

    /// Whether a peer that knows the relay by `known_key` is connected, or why it cannot be.
    pub(super) fn session(&self, peer: &MeshPeer, known_key: &str) -> Result<bool, Verdict> {
        let name = &self.name;
        if known_key != self.key {
            let message = format!("Node {name} has a new WireGuard key: remove the peer and add it again");
            return Err(Verdict::new(false, "RelayKeyChanged", message));
        }
        if let Some(fault) = &self.fault {
            let message = format!("{fault}; repair the relay, or add the peer again with another relay");
            return Err(Verdict::new(false, "RelayNotReady", message));
        }
        self.sessions.by_key.get(&peer.spec.public_key).copied().filter(|_| self.lists(peer)).ok_or_else(
            || {
                let message = format!(
                    "Node {name} has not confirmed the device: check that its agent is running, and that its \
                 version supports MeshPeers"
                );
                Verdict::new(false, MeshPeer::PENDING, message)
            },
        )
    }
}

/// The `wanted` relay, else the best one, if it has room beside the peers that are `admitted`.
pub(super) fn choose<'a>(
    relays: &'a [Relay],
    wanted: Option<&str>,
    admitted: &BTreeMap<String, ExternalPeers>,
) -> Result<&'a Relay, Verdict> {
    let is_full = |relay: &Relay| {
        admitted.get(&relay.name).is_some_and(|peers| peers.by_name.len() >= ExternalPeers::MAX)
    };
    let eligible = relays.iter().filter(|relay| wanted.is_none_or(|name| name == relay.name));
    let best =
        eligible.min_by_key(|&relay| (is_full(relay), relay.fault.is_some(), relay.exposure, &relay.name));
    let label = names::LABEL_RELAY;
    let (reason, message) = match (best, wanted) {
        (Some(relay), _) if !is_full(relay) => return Ok(relay),
        (Some(Relay { name, .. }), _) => (
            "RelayUnavailable",
            format!("Node {name} already has {} peers: use another relay", ExternalPeers::MAX),
        ),
        (None, Some(name)) => (
            "RelayUnavailable",
            format!(
                "the mesh has no relay {name}: label that Node {label}=true, or add the peer again with \
                 another relay"
            ),
        ),
        (None, None) => (
            "NoRelay",
            format!("the mesh has no relay: add the label {label}=true to a Node that the device can reach"),
        ),
    };
    Err(Verdict::new(false, reason, message))
}
