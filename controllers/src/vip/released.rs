//! The input types and decision functions of earlier releases, which only their callers need. These structs cannot gain
//! fields, so they are converted to [`Inputs`], in which whatever they lack has its default.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use jiff::Timestamp;
use litek8s_crds::{Finding, VipAddressSpec, VipEndpoint, VipNetworkSpec, VipService, WantedMove};

use super::inputs::{
    Address, ConfigFact, EndpointFact, Freed, GuardFact, Inputs, Network, Node, Objects, Service,
    Terminating, Unnamed,
};
use super::placement::decide as current;
use super::placement::decision::Decision;
use super::placement::memory::Memory;
use super::refusal::Refusal;

/// The input of [`decide`]. The order of the lists has no meaning.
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
    /// The VIP, if `virtualCidr` can be parsed.
    pub fn ip(&self) -> Option<IpAddr> {
        crate::cidr::network(&self.spec.virtual_cidr).map(|net| net.addr())
    }
}

/// What [`decide_with`] knows besides the [`Facts`]. The default knows nothing.
#[derive(Debug, Clone, Default)]
pub struct Details {
    /// The addresses of the servers' `--api-vip`.
    pub api_vips: BTreeSet<IpAddr>,
    inputs: Inputs,
}

impl Details {
    /// Derives the details from the objects.
    pub fn of(objects: &Objects, now: Timestamp) -> Self {
        Self { api_vips: BTreeSet::new(), inputs: Inputs::read(objects, "", now) }
    }

    /// Whether an agent's finding is about a VipNetwork that its node is not on, and so needs no fix.
    pub fn explains(&self, node: &str, finding: &Finding) -> bool {
        self.inputs.explains(node, finding)
    }

    /// One node behind each router, if different routers answer for the gateway of a VipNetwork.
    pub fn nodes_of_different_routers(&self, network: &str) -> Option<Vec<String>> {
        self.inputs.network(network)?.nodes_of_different_routers()
    }
}

/// Decides on which node every VIP belongs, and returns the changes that lead there.
pub fn decide(facts: &Facts, memory: &Memory) -> Decision {
    decide_with(facts, &Details::default(), memory)
}

/// [`decide`], with everything that is known.
pub fn decide_with(facts: &Facts, details: &Details, memory: &Memory) -> Decision {
    let inputs = Inputs { api_vips: details.api_vips.clone(), ..facts.clone().complete(&details.inputs) };
    current::decide(&inputs, memory).decision
}

/// The memory of a VIP controller that starts now.
pub fn recall(facts: &Facts) -> Memory {
    Memory::recall(&facts.clone().into())
}

/// Builds the facts.
pub fn vip_facts(objects: &Objects, manager: &str, now: Timestamp) -> Facts {
    let inputs = Inputs::read(objects, manager, now);
    Facts {
        now,
        manager: inputs.manager,
        config: inputs.config,
        networks: inputs.networks.into_iter().map(Into::into).collect(),
        gateway_tables: inputs.gateway_tables,
        nodes: inputs.nodes.into_iter().map(Into::into).collect(),
        namespaces: inputs.namespaces,
        services: inputs.services.into_iter().map(Into::into).collect(),
        guards: inputs.guards,
        pods: inputs.pods,
        addresses: inputs.addresses.into_iter().map(Into::into).collect(),
        silence: inputs.silence,
    }
}

impl From<Facts> for Inputs {
    fn from(facts: Facts) -> Self {
        facts.complete(&Self::default())
    }
}

impl Facts {
    /// Converts the facts, and takes the fields that they lack from the same objects in `known`.
    fn complete(self, known: &Inputs) -> Inputs {
        let networks = BTreeMap::from_iter(known.networks.iter().map(|one| (one.name.as_str(), one)));
        let services = BTreeMap::from_iter(known.services.iter().map(|one| (one.uid.as_str(), one)));
        let addresses = BTreeMap::from_iter(known.addresses.iter().map(|one| (one.uid.as_str(), one)));
        Inputs {
            now: self.now,
            manager: self.manager,
            config: self.config,
            networks: self.networks.into_iter().map(|one| one.complete(&networks)).collect(),
            gateway_tables: self.gateway_tables,
            nodes: self.nodes.into_iter().map(Into::into).collect(),
            namespaces: self.namespaces,
            services: self.services.into_iter().map(|one| one.complete(&services)).collect(),
            guards: self.guards,
            pods: self.pods,
            addresses: self.addresses.into_iter().map(|one| one.complete(&addresses)).collect(),
            silence: self.silence,
            ..known.clone()
        }
    }
}

impl NetworkFact {
    fn complete(self, known: &BTreeMap<&str, &Network>) -> Network {
        let Self { name, uid, created, generation, spec: base } = self;
        let known = known.get(name.as_str());
        let mut spec = known.map_or_else(|| base.clone().into(), |known| known.spec.clone());
        spec.base = base;
        let (detection, membership) =
            known.map(|known| (known.detection.clone(), known.membership.clone())).unwrap_or_default();
        let allocations = known.and_then(|known| known.allocations.clone());
        Network { name, uid, created, generation, spec, detection, membership, allocations }
    }
}

impl From<Network> for NetworkFact {
    fn from(Network { name, uid, created, generation, spec, .. }: Network) -> Self {
        Self { name, uid, created, generation, spec: spec.base }
    }
}

/// Converts between a released struct and its successor, which has renamed some of the fields.
macro_rules! renamed {
    ($released:ident, $input:ident; same: $($same:ident),*; renamed: $($old:ident => $new:ident),*) => {
        impl From<$released> for $input {
            fn from(fact: $released) -> Self {
                Self { $($same: fact.$same,)* $($new: fact.$old,)* }
            }
        }

        impl From<$input> for $released {
            fn from(input: $input) -> Self {
                Self { $($same: input.$same,)* $($old: input.$new,)* }
            }
        }
    };
}

/// Converts between a released struct and its successor, which has added fields. `complete` takes the added fields from
/// the known object with the same UID.
macro_rules! grown {
    ($released:ident, $input:ident; same: $($same:ident),*; added: $($added:ident),*) => {
        impl $released {
            fn complete(self, known: &BTreeMap<&str, &$input>) -> $input {
                let known = known.get(self.uid.as_str());
                $input {
                    $($same: self.$same,)*
                    $($added: known.map(|known| known.$added.clone()).unwrap_or_default(),)*
                }
            }
        }

        impl From<$input> for $released {
            fn from(input: $input) -> Self {
                Self { $($same: input.$same,)* }
            }
        }
    };
}

renamed!(NodeFact, Node;
    same: name, labels, dead, addresses, freed;
    renamed: unfit => ineligible, silent => is_unresponsive, mute => no_new_vips, unserved => unavailable);
grown!(ServiceFact, Service;
    same: key, uid, created, requested, unnamed, lacking, families, egress, guarded, terminating, endpoints;
    added: ports, other_ports, sharing, ignored_annotation, has_yielded, lacks_slice, is_proxied, withheld, mdns_name,
        pool, history);
grown!(AddressFact, Address;
    same: namespace, name, uid, deleting, finalizers, released, managed, spec, endpoints, ready, conflict, refused,
        wanted, owners;
    added: reason, shared_epoch, is_deleted_in_use, successors, recorded_outage);
