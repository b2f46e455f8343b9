//! Which Services may use one address together. The rules are MetalLB's: one sharing key, different ports, and the
//! traffic policy `Cluster` or the same pods. A key is easy to guess, so other namespaces also need the VipNetwork's
//! consent. Pure.
//!
//! # Reasons: VIPs without a node
//!
//! - `ApiAddress`: The address is the API's VIP.
//! - `OutsidePool`: The address is not in the VipNetwork's `pool`.
//! - `PortInUse`: A Service that shares the address has the same port and protocol.
//! - `TrafficPolicyConflict`: Services with `externalTrafficPolicy: Local` share an address only if they select the
//!   same pods.
//! - `SharingNotAllowed`: The Services are in different namespaces, and the VipNetwork lacks `shareAcrossNamespaces`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use litek8s_crds::{VipService, names};

use crate::vip::inputs::{Network, Service};

/// Why a Service cannot share another's address. No message has a sharing key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Conflict {
    #[error(
        "to share it, both Services need the same value in the annotation {}",
        names::ANNOTATION_SHARING_KEY
    )]
    Key,
    #[error(
        "a Service in another namespace can share it only if the VipNetwork has shareAcrossNamespaces: true"
    )]
    Namespace,
    #[error(
        "to share it, both Services need externalTrafficPolicy: Cluster, or the same namespace and selector"
    )]
    TrafficPolicy,
    #[error("both Services use port {0}: choose another port or address")]
    Port(String),
    #[error("it is the servers' --api-vip: choose another address")]
    ApiVip,
    #[error("it is the address of a server: choose another address")]
    Server,
    #[error(
        "it is outside the pool of VipNetwork {0}: choose an address from the pool, or add this one to spec.pool"
    )]
    OutsidePool(String),
    #[error(
        "that Service got it from the pool: to free it, give that Service another address in the annotation {}",
        names::ANNOTATION_ADDRESSES
    )]
    FromPool,
}

impl Conflict {
    /// The CamelCase reason, for programs.
    pub(super) fn reason(&self) -> &'static str {
        match self {
            Self::Key | Self::FromPool => "AddressInUse",
            Self::Namespace => "SharingNotAllowed",
            Self::TrafficPolicy => "TrafficPolicyConflict",
            Self::Port(_) => "PortInUse",
            Self::ApiVip | Self::Server => "ApiAddress",
            Self::OutsidePool(_) => "OutsidePool",
        }
    }
}

/// The Services that get an address, and those that do not.
#[derive(Debug, Default)]
pub(super) struct Admission<'a> {
    /// The first is the one that the VipAddress names.
    pub(super) admitted: Vec<&'a Service>,
    /// Each with the Service that is in its way.
    pub(super) refused: BTreeMap<&'a VipService, (&'a Service, Conflict)>,
}

/// Why two Services cannot share an address of this VipNetwork.
pub(super) fn conflict(one: &Service, other: &Service, network: Option<&Network>) -> Option<Conflict> {
    let terms = one.sharing.as_ref().zip(other.sharing.as_ref());
    let Some((ours, theirs)) = terms.filter(|(ours, theirs)| ours.key == theirs.key) else {
        return Some(Conflict::Key);
    };
    let same_namespace = one.key.namespace == other.key.namespace;
    let same_pods = same_namespace && !ours.selector.is_empty() && ours.selector == theirs.selector;
    if !same_namespace && !network.is_some_and(|network| network.spec.share_across_namespaces) {
        Some(Conflict::Namespace)
    } else if (ours.is_local || theirs.is_local) && !same_pods {
        Some(Conflict::TrafficPolicy)
    } else {
        ours.ports.first_common(&theirs.ports).map(Conflict::Port)
    }
}

/// Decides among the Services that request `ip`, which are `ranked` by their right to it. The first sets the key,
/// the namespace and the traffic policy. A port stays with the Service that has it, also against the first.
pub(super) fn admit<'a>(ip: IpAddr, network: Option<&Network>, ranked: &[&'a Service]) -> Admission<'a> {
    let mut admission = Admission::default();
    let Some((&first, others)) = ranked.split_first() else { return admission };
    let mut compatible = vec![first];
    for &other in others {
        match conflict(first, other, network) {
            None | Some(Conflict::Port(_)) => compatible.push(other),
            Some(conflict) => {
                admission.refused.insert(&other.key, (first, conflict));
            }
        }
    }
    let mut ordered = compatible.clone();
    ordered.sort_by_cached_key(|service| {
        let is_new = service.uid != first.uid && !service.is_incumbent(ip);
        (is_new, compatible.iter().any(|other| wants_port_of(service, other, ip)))
    });
    for service in ordered {
        let obstacle = |&other: &&'a Service| Some((other, conflict(service, other, network)?));
        match admission.admitted.iter().find_map(obstacle) {
            Some(refusal) => {
                admission.refused.insert(&service.key, refusal);
            }
            None => admission.admitted.push(service),
        }
    }
    admission.admitted.sort_by_key(|&service| (service.uid != first.uid, service.created, &service.key));
    admission
}

fn wants_port_of(service: &Service, other: &Service, ip: IpAddr) -> bool {
    let terms = service.sharing.as_ref().zip(other.sharing.as_ref());
    service.uid != other.uid
        && other.is_incumbent(ip)
        && terms.is_some_and(|(ours, theirs)| ours.ports.first_common(&theirs.granted_ports).is_some())
}
