//! The result of a VIP decision: actions with their reasons, reports for statuses, Events, and when to decide again.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use jiff::Timestamp;
use litek8s_crds::{PoolProbe, VipAddress, VipEndpoint, VipSuccessor, WantedMove};

use super::mdns::Names;
use super::memory::Memory;
use super::note::Note;
use super::report::{ConfigReport, NetworkReport, ServiceReport};
use crate::runtime::outage::Outage;
use crate::vip::inputs::Freed;

/// The whole result of a decision.
#[derive(Debug)]
pub struct Plan {
    /// The actions, reports and Events.
    pub decision: Decision,
    /// The name of the rule that keeps or moves each VIP, by UID of its VipAddress.
    pub rules: BTreeMap<String, &'static str>,
    pub(crate) statuses: StatusChanges,
    /// The UIDs of the Services of each shareable VIP that stays on its node, by UID of its present VipAddress. The first
    /// Service is the one that the VipAddress names.
    pub(crate) sharers: BTreeMap<String, Vec<String>>,
    /// The addresses that nodes have to probe, by name of the VipNetwork.
    pub(crate) probes: BTreeMap<String, PoolProbe>,
    pub(crate) names: Names,
}

/// The changes of VipAddresses' statuses for which no VIP waits, by UID of the VipAddress.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct StatusChanges {
    pub(crate) successors: BTreeMap<String, Vec<VipSuccessor>>,
    /// The VipAddresses whose count of lost advertisers rises with the change of their successors.
    pub(crate) lost_advertisers: BTreeSet<String>,
    pub(crate) outages: BTreeMap<String, Outage>,
}

/// A decision. Its `Display` output explains every action.
#[derive(Debug, Clone, PartialEq)]
pub struct Decision {
    /// What to change in the API, in this order.
    pub actions: Vec<Action>,
    /// Events that belong to no action.
    pub notes: Vec<Note>,
    /// The new status of the VipConfig, if there is one.
    pub config: Option<ConfigReport>,
    /// The new statuses of the VipNetworks.
    pub networks: Vec<NetworkReport>,
    /// The new statuses of the Services.
    pub services: Vec<ServiceReport>,
    /// When to decide again even if nothing changes.
    pub wake: Option<Timestamp>,
    /// What the next decision has to remember.
    pub memory: Memory,
}

/// One change to the API.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Delete this VipAddress, identified by its UID.
    Delete {
        /// Its namespace.
        namespace: String,
        /// Its name.
        name: String,
        /// Its UID.
        uid: String,
        /// The reason, for people.
        why: String,
        /// Finalizers to leave on the object, if the deletion need not wait for its node: the VIP stays on the same
        /// node, or the node is dead. `None` leaves all of them, so that the node has to release the VIP first.
        finalizers: Option<Vec<String>>,
        /// The node that gets the VIP next. It is announced beforehand, so that this node can prepare.
        next: Option<String>,
    },
    /// Remove our finalizer from a VipAddress that is being deleted, so that it disappears.
    Release {
        /// Its namespace.
        namespace: String,
        /// Its name.
        name: String,
        /// Its UID.
        uid: String,
        /// The finalizers of others, which stay.
        finalizers: Vec<String>,
        /// The reason, for people.
        why: String,
    },
    /// Create a VipAddress.
    Create {
        /// The whole object.
        address: Box<VipAddress>,
        /// The Event to record once it is created.
        note: Note,
    },
    /// Write the VipGuard of a node: its pods that may open connections only with a VIP as their source.
    Guard {
        /// The node.
        node: String,
        /// The pods.
        pods: Vec<VipEndpoint>,
    },
    /// Remove the startup taint from a node whose agent is ready, so that pods can be scheduled there.
    Untaint {
        /// The node.
        node: String,
        /// The taints that stay, and the version of the Node they were read from.
        freed: Freed,
    },
    /// Write to a VipAddress's status which pods use the VIP as their source, and which move for balance is wanted.
    Map {
        /// The VipAddress's namespace.
        namespace: String,
        /// The VipAddress's name.
        name: String,
        /// The VipAddress's UID.
        uid: String,
        /// The pods.
        endpoints: Vec<VipEndpoint>,
        /// The move for balance that is wanted but not due yet.
        wanted: Option<WantedMove>,
    },
}

impl fmt::Display for Action {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Delete { namespace, name, why, .. } => {
                write!(formatter, "delete {namespace}/{name}: {why}")
            }
            Self::Release { namespace, name, why, .. } => {
                write!(formatter, "release {namespace}/{name}: {why}")
            }
            Self::Create { address, note } => {
                let spec = &address.spec;
                let (namespace, name) = (&spec.service.namespace, address.metadata.name.as_deref());
                write!(
                    formatter,
                    "create {namespace}/{} on {}: {} mark {:#x} table {} priority {}: {}",
                    name.unwrap_or_default(),
                    spec.node,
                    spec.virtual_cidr,
                    spec.firewall_mark,
                    spec.route_table,
                    spec.routing_priority,
                    note.message
                )
            }
            Self::Guard { node, pods } => {
                write!(formatter, "guard on {node}:")?;
                pods.iter().try_for_each(|pod| write!(formatter, " {}", pod.address))
            }
            Self::Untaint { node, .. } => write!(formatter, "let pods onto {node}: its agent is ready"),
            Self::Map { namespace, name, endpoints, wanted, .. } => {
                write!(formatter, "map {namespace}/{name}:")?;
                endpoints.iter().try_for_each(|endpoint| write!(formatter, " {}", endpoint.address))?;
                wanted.iter().try_for_each(|wanted| {
                    write!(formatter, " (to {}, wanted since {})", wanted.node, wanted.since.0)
                })
            }
        }
    }
}

impl fmt::Display for Decision {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(config) = &self.config {
            writeln!(formatter, "vipconfig default: {}", config.verdict)?;
        }
        for network in &self.networks {
            writeln!(formatter, "vipnetwork {}: {}", network.name, network.ready)?;
            network.warnings.iter().try_for_each(|warning| writeln!(formatter, "  {warning}"))?;
        }
        for service in &self.services {
            let key = &service.key;
            writeln!(formatter, "service {}/{}: {}", key.namespace, key.name, service.verdict)?;
            for address in &service.addresses {
                writeln!(formatter, "  {}: {}", address.text, address.explanation)?;
            }
        }
        self.actions.iter().try_for_each(|action| writeln!(formatter, "{action}"))
    }
}
