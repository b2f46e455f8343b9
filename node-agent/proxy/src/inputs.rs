//! What the proxy is told besides the API's objects, and the names by which it is told.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use litek8s_crds::{Port, PortReports, PortState, names};
use litek8s_nft::protocol;
use serde::{Deserialize, Serialize};

/// The UID of the pod that is attached with each address; empty if it is not known.
pub(crate) type OwnPods = BTreeMap<IpAddr, String>;

/// The protocol of a Service's port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protocol {
    Tcp,
    Udp,
    Sctp,
}

impl Protocol {
    pub(crate) const ALL: [Self; 3] = [Self::Tcp, Self::Udp, Self::Sctp];

    /// The protocol with this number in an IP header.
    pub(crate) fn from_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|protocol| protocol.number() == number)
    }

    /// The protocol that a field `protocol` names; TCP if it is not set.
    pub(crate) fn parse(name: Option<&str>) -> Option<Self> {
        match name {
            None | Some("TCP") => Some(Self::Tcp),
            Some("UDP") => Some(Self::Udp),
            Some("SCTP") => Some(Self::Sctp),
            Some(_) => None,
        }
    }

    /// Its number in the IP header.
    pub(crate) fn number(self) -> u8 {
        match self {
            Self::Tcp => protocol::TCP,
            Self::Udp => protocol::UDP,
            Self::Sctp => protocol::SCTP,
        }
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "TCP",
            Self::Udp => "UDP",
            Self::Sctp => "SCTP",
        })
    }
}

/// The namespace and name of a Service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ServiceKey {
    pub(crate) namespace: String,
    pub(crate) name: String,
}

impl ServiceKey {
    pub(crate) fn new(namespace: &str, name: &str) -> Self {
        Self { namespace: namespace.to_owned(), name: name.to_owned() }
    }

    pub(crate) fn of(metadata: &ObjectMeta) -> Self {
        let (namespace, name) = (metadata.namespace.as_deref(), metadata.name.as_deref());
        Self::new(namespace.unwrap_or_default(), name.unwrap_or_default())
    }
}

impl fmt::Display for ServiceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// Whether the external addresses of a Service are VIPs.
pub(crate) fn has_vips(service: &Service) -> bool {
    lists_vips(service) || vips_are_ready(service).is_some()
}

/// Whether a Service asks for its `externalIPs` as VIPs.
pub(crate) fn lists_vips(service: &Service) -> bool {
    service.labels().get(names::LABEL_INGRESS).is_some_and(|value| value == names::ENABLED)
}

/// The VIP controller's condition, if the Service has it.
pub(crate) fn vips_are_ready(service: &Service) -> Option<bool> {
    let conditions = service.status.as_ref()?.conditions.as_ref()?;
    Some(conditions.iter().find(|condition| condition.type_ == names::CONDITION_VIPS_READY)?.status == "True")
}

/// Which ports of this node Services have.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct HostPorts {
    /// Whether this node opens LoadBalancer ports at all.
    pub(crate) offers_load_balancers: bool,
    /// The ports that lead to the port with the same number of a LoadBalancer Service.
    pub(crate) load_balancers: BTreeMap<(Protocol, u16), ServiceKey>,
    /// The node ports that a program of the machine or another Service uses. All others are translated.
    pub(crate) refused_node_ports: BTreeSet<(Protocol, u16)>,
    /// The single addresses at which programs of the machine have a port that is translated at all others.
    pub(crate) bound_addresses: BTreeMap<(Protocol, u16), Vec<IpAddr>>,
    /// The sockets that listen at a single address, on a port of a Service with VIPs.
    pub(crate) vip_listeners: BTreeSet<(Protocol, SocketAddr)>,
    /// The ports of Services with `externalIPs`.
    pub(crate) external: BTreeMap<(Protocol, u16), PortUsers>,
    pub(crate) owners: PortOwners,
}

/// Who has a port of the machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PortUsers {
    /// Whether a program or a pod has it at all addresses.
    pub(crate) everywhere: bool,
    /// The single addresses at which a program has it.
    pub(crate) bound: Vec<IpAddr>,
    /// The Service that has it as a node port or a LoadBalancer port.
    pub(crate) service: Option<ServiceKey>,
}

/// What an agent without a server needs to decide the ports again, besides the Services.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PortOwners {
    pub(crate) reports: PortReports,
    /// The claimed ports that pods have: `Open` if the pod is the Service's own.
    pub(crate) pods: BTreeMap<Port, PortState>,
    /// The ports of Services with `externalIPs` that pods have.
    #[serde(default, rename = "externalPods", skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) external_pods: BTreeSet<Port>,
}
