//! The complete input of a VIP decision.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use jiff::Timestamp;
use litek8s_crds::{
    VipAddressSpec, VipConfigSpec, VipConfigStatus, VipEndpoint, VipNetworkSpec, VipService, WantedMove,
};

use super::refusal::Refusal;

/// Everything that a decision depends on. The order of the lists has no meaning.
#[derive(Debug, Clone)]
pub struct Facts {
    /// The time of the decision.
    pub now: Timestamp,
    /// The manager name. VipAddresses with this value in the label `netwrangler.dev/managed-by` belong to this
    /// controller.
    pub manager: String,
    /// The VipConfig named `default`.
    pub config: Option<ConfigFact>,
    /// All VipNetworks.
    pub networks: Vec<NetworkFact>,
    /// The route tables of all VipGateways.
    pub gateway_tables: BTreeSet<u32>,
    /// All Nodes.
    pub nodes: Vec<NodeFact>,
    /// The labels of all Namespaces.
    pub namespaces: BTreeMap<String, BTreeMap<String, String>>,
    /// The Services that ask for VIPs.
    pub services: Vec<ServiceFact>,
    /// What each node was told about its pods that may leave the cluster only through a VIP.
    pub guards: Vec<GuardFact>,
    /// All addresses of pods that have several, by UID of the pod. `None` until some Service with the egress mode
    /// `required` needs them.
    pub pods: Option<BTreeMap<String, Vec<IpAddr>>>,
    /// All VipAddresses, including those of other managers.
    pub addresses: Vec<AddressFact>,
    /// When the next node may count as silent, unless its agent renews its Lease before.
    pub silence: Option<Timestamp>,
}

/// The VipConfig.
#[derive(Debug, Clone, PartialEq)]
pub struct ConfigFact {
    /// Its UID.
    pub uid: String,
    /// `metadata.generation`.
    pub generation: i64,
    /// Its specification.
    pub spec: VipConfigSpec,
    /// Its status, as written after an earlier decision.
    pub status: VipConfigStatus,
}

/// A VipNetwork that is not being deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkFact {
    /// Its name.
    pub name: String,
    /// Its UID.
    pub uid: String,
    /// Its creation time.
    pub created: Timestamp,
    /// `metadata.generation`.
    pub generation: i64,
    /// Its specification.
    pub spec: VipNetworkSpec,
}

/// A Node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeFact {
    /// Its name.
    pub name: String,
    /// Its labels, for `nodeSelector`.
    pub labels: BTreeMap<String, String>,
    /// Why it must not hold any VIP: it is not ready, out of service, excluded or drained.
    pub unfit: Option<String>,
    /// Why nothing on it can answer any more. Its VIPs move at once, without waiting for its agent to release them.
    pub dead: Option<String>,
    /// Whether it counts as dead only because it does not answer. Its VIPs then stay if no other node can take them.
    pub silent: bool,
    /// Why it gets no new VIPs but keeps those it has: its agent is silent while its VIPs may still answer, or it has
    /// no agent while other nodes have one.
    pub mute: Option<String>,
    /// The VipNetworks that its agent reports as not servable on this node, and why.
    pub unserved: BTreeMap<String, String>,
    /// Its own addresses. They cannot be VIPs.
    pub addresses: Vec<IpAddr>,
    /// Set when its agent is ready but its startup taint is still there, which has to be removed.
    pub freed: Option<Freed>,
}

/// What the removal of a Node's startup taint is based on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Freed {
    /// The `resourceVersion` of the Node with the startup taint.
    pub version: String,
    /// `spec.taints` without the startup taint.
    pub taints: serde_json::Value,
}

/// A Service that asks for VIPs and is not being deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceFact {
    /// Its namespace and name.
    pub key: VipService,
    /// Its UID.
    pub uid: String,
    /// Its creation time.
    pub created: Timestamp,
    /// The addresses that it lists, in its own spelling, or those that it got from a pool.
    pub requested: Vec<String>,
    /// Set when it lists no address and is to get some from a pool.
    pub unnamed: Option<Unnamed>,
    /// The address families for which no pool had an address for it, and why.
    pub lacking: Vec<(&'static str, Refusal)>,
    /// Its `ipFamilies`; empty if they are not set.
    pub families: Vec<String>,
    /// Whether connections of its endpoints leave the cluster with a VIP as their source address.
    pub egress: bool,
    /// Whether its endpoints may leave the cluster only with a VIP as their source address.
    pub guarded: bool,
    /// What happens to a VIP whose node has only terminating endpoints.
    pub terminating: Terminating,
    /// The entries of its EndpointSlices.
    pub endpoints: Vec<EndpointFact>,
}

impl ServiceFact {
    /// Whether a Service proxy forwards what comes to an address of this family: it passes over the external addresses
    /// of families that the Service does not have.
    pub(crate) fn serves(&self, ip: IpAddr) -> bool {
        self.families.is_empty() || self.families.iter().any(|family| family == crate::cidr::family(ip))
    }
}

/// A Service of type LoadBalancer that lists no address, and gets one of each of its families from a pool.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Unnamed {
    /// The VipNetwork whose pool it asks for.
    pub network: Option<String>,
    /// Whether an address of one family is enough (`PreferDualStack`).
    pub either: bool,
    /// The addresses in its status.
    pub had: Vec<IpAddr>,
    /// Whether another load balancer implementation wrote `had`: the Service lacks the condition of this controller.
    pub foreign: bool,
}

/// A VipGuard that this controller manages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuardFact {
    /// The node.
    pub node: String,
    /// Its pods.
    pub pods: Vec<VipEndpoint>,
}

/// What happens to a VIP whose node has only terminating endpoints that still serve.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Terminating {
    /// It stays until another node has had a ready endpoint for the stabilisation window.
    #[default]
    Keep,
    /// It goes to another node with a ready endpoint at once.
    Release,
}

/// One endpoint of an EndpointSlice.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct EndpointFact {
    /// Its first address.
    pub address: IpAddr,
    /// The UID of its pod.
    pub uid: Option<String>,
    /// The name of its pod.
    pub pod: Option<String>,
    /// Its node. An endpoint without a node counts for no node.
    pub node: Option<String>,
    /// The condition `ready`.
    pub ready: bool,
    /// The condition `serving`: it answers, but may be terminating.
    pub serving: bool,
    /// The condition `terminating`.
    pub terminating: bool,
}

/// A VipAddress.
#[derive(Debug, Clone, PartialEq)]
pub struct AddressFact {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its UID.
    pub uid: String,
    /// Whether it is being deleted.
    pub deleting: bool,
    /// Its finalizers. With [`FINALIZER_RELEASE`](litek8s_crds::names::FINALIZER_RELEASE) its deletion waits for its
    /// node.
    pub finalizers: Vec<String>,
    /// Whether its node reports that everything that belongs to it was removed.
    pub released: bool,
    /// Whether it belongs to this controller.
    pub managed: bool,
    /// Its specification.
    pub spec: VipAddressSpec,
    /// The pods mapped to it.
    pub endpoints: Vec<VipEndpoint>,
    /// Whether its node reports it as in place.
    pub ready: bool,
    /// Which other machine uses the address, as its node reports.
    pub conflict: Option<String>,
    /// Why the kernel of its node refuses it.
    pub refused: Option<String>,
    /// The move for balance that its status records as wanted.
    pub wanted: Option<WantedMove>,
    /// The UIDs of its owners.
    pub owners: BTreeSet<String>,
}

impl AddressFact {
    /// Whether it is being deleted and waits for its node to release it.
    pub(crate) fn waits(&self) -> bool {
        self.managed && self.deleting && self.held()
    }

    /// Whether its deletion would wait for its node.
    pub(crate) fn held(&self) -> bool {
        self.finalizers.iter().any(|name| name == litek8s_crds::names::FINALIZER_RELEASE)
    }

    /// The VIP, if `virtualCidr` can be parsed.
    pub fn ip(&self) -> Option<IpAddr> {
        crate::cidr::network(&self.spec.virtual_cidr).map(|net| net.addr())
    }
}
