//! What DNS keeps of Services, EndpointSlices and Nodes.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::IpAddr;

use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::ResourceExt;
use litek8s_client::Object;
use litek8s_protocol::failover::ANNOTATION_CUT_OFF_ENDPOINTS;
use serde::{Deserialize, Serialize};

use crate::index::{Indexed, Key, Term};
use crate::name;

/// The key of the Service at whose address pods find DNS.
pub(crate) const KUBE_DNS: &str = "kube-dns.kube-system";
/// The key of the API's Service.
pub(crate) const KUBERNETES: &str = "kubernetes.default";
/// Its annotation with the addresses of DNS, if the servers create no `kube-dns`.
const CLUSTER_DNS: &str = "litek8s.dev/cluster-dns";
/// Keeps Service proxies away from a Service.
const PROXY_NAME: &str = "service.kubernetes.io/service-proxy-name";
const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// The part of an API object that has DNS records.
pub(crate) trait Extract: Indexed + Sized {
    type Object: Object;

    /// `None` if the object has no records.
    fn extract(object: &Self::Object) -> Option<Self>;
}

pub(crate) fn key(object: &impl Object) -> Key {
    match object.namespace() {
        Some(namespace) => format!("{}.{namespace}", object.name_any()).into(),
        None => object.name_any().into(),
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Service {
    pub(crate) namespace: Key,
    pub(crate) target: Target,
    pub(crate) publishes_unready: bool,
}

/// What a Service's name stands for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Target {
    ClusterIps { addresses: Box<[IpAddr]>, ports: Box<[Port]> },
    Headless,
    ExternalName(Box<str>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Port {
    /// Empty if it has none.
    pub(crate) name: Box<str>,
    /// In lower case.
    pub(crate) protocol: Box<str>,
    pub(crate) number: u16,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Slice {
    pub(crate) service: Key,
    pub(crate) endpoints: Box<[Endpoint]>,
    pub(crate) ports: Box<[Port]>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Endpoint {
    pub(crate) address: IpAddr,
    pub(crate) hostname: Option<Box<str>>,
    pub(crate) ready: bool,
    /// Whether it is not ready only because the servers do not hear from its node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) cut_off: bool,
    pub(crate) node: Option<Box<str>>,
    /// The UID of its pod.
    pub(crate) pod: Option<Box<str>>,
}

/// The addresses of a node or of a static host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Host(pub(crate) Vec<IpAddr>);

/// The Service `kube-dns`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KubeDns {
    pub(crate) addresses: Vec<IpAddr>,
    /// Whether the nodes answer there. If not, the proxy leads to a DNS server of the user's.
    pub(crate) built_in: bool,
}

impl KubeDns {
    pub(crate) fn of(service: &core::Service) -> Option<Self> {
        let addresses = cluster_ips(service.spec.as_ref()?);
        (!addresses.is_empty())
            .then(|| Self { addresses, built_in: service.labels().contains_key(PROXY_NAME) })
    }

    /// Where the API's Service says that a DNS server of the user's is, or will be.
    pub(crate) fn announced(kubernetes: &core::Service) -> Option<Self> {
        let addresses = kubernetes.annotations().get(CLUSTER_DNS)?.split(',').map(|text| text.parse().ok());
        Some(Self { addresses: addresses.collect::<Option<_>>()?, built_in: false })
    }

    /// The addresses at which the nodes answer.
    pub(crate) fn own_addresses(&self) -> &[IpAddr] {
        if self.built_in { &self.addresses } else { &[] }
    }
}

impl Service {
    pub(crate) fn publishes(&self, endpoint: &Endpoint) -> bool {
        (endpoint.ready || endpoint.cut_off || self.publishes_unready)
            && !matches!(self.target, Target::ExternalName(_))
    }
}

impl Endpoint {
    /// The label in front of its Service's name.
    pub(crate) fn label(&self) -> Cow<'_, str> {
        self.hostname.as_deref().map_or_else(|| name::dashed(self.address).into(), Cow::Borrowed)
    }
}

fn cluster_ips(spec: &core::ServiceSpec) -> Vec<IpAddr> {
    let texts = spec.cluster_ips.as_deref().unwrap_or(spec.cluster_ip.as_slice());
    texts.iter().filter_map(|text| text.parse().ok()).collect()
}

fn port(name: Option<&str>, protocol: Option<&str>, number: i32) -> Option<Port> {
    Some(Port {
        name: name.unwrap_or_default().into(),
        protocol: protocol.unwrap_or("TCP").to_ascii_lowercase().into(),
        number: number.try_into().ok()?,
    })
}

impl Extract for Service {
    type Object = core::Service;

    fn extract(service: &core::Service) -> Option<Self> {
        let spec = service.spec.as_ref()?;
        let addresses = cluster_ips(spec);
        let target = if spec.type_.as_deref() == Some("ExternalName") {
            Target::ExternalName(name::normalize(spec.external_name.as_deref()?)?.into())
        } else if addresses.is_empty() {
            Target::Headless
        } else {
            let ports = spec.ports.iter().flatten();
            let ports = ports.filter_map(|one| port(one.name.as_deref(), one.protocol.as_deref(), one.port));
            Target::ClusterIps { addresses: addresses.into(), ports: ports.collect() }
        };
        let publishes_unready = spec.publish_not_ready_addresses == Some(true);
        Some(Self { namespace: service.namespace()?.into(), target, publishes_unready })
    }
}

impl Extract for Slice {
    type Object = EndpointSlice;

    fn extract(slice: &EndpointSlice) -> Option<Self> {
        let service = format!("{}.{}", slice.labels().get(SERVICE_NAME)?, slice.namespace()?).into();
        let cut_off = slice.annotations().get(ANNOTATION_CUT_OFF_ENDPOINTS).map_or("", String::as_str);
        let cut_off: BTreeSet<IpAddr> = cut_off.split(',').filter_map(|text| text.parse().ok()).collect();
        let mut endpoints = Vec::new();
        for endpoint in slice.endpoints.iter().flatten() {
            // An unknown readiness counts as ready.
            let ready = endpoint.conditions.as_ref().and_then(|conditions| conditions.ready) != Some(false);
            let hostname = endpoint.hostname.as_deref().filter(|name| !name.is_empty());
            let addresses = endpoint.addresses.iter().filter_map(|text| text.parse().ok());
            endpoints.extend(addresses.map(|address| Endpoint {
                address,
                hostname: hostname.map(Box::from),
                ready,
                cut_off: !ready && cut_off.contains(&address),
                node: endpoint.node_name.as_deref().map(Box::from),
                pod: endpoint.target_ref.as_ref().and_then(|pod| pod.uid.as_deref()).map(Box::from),
            }));
        }
        let ports = slice.ports.iter().flatten();
        let ports = ports.filter_map(|one| port(one.name.as_deref(), one.protocol.as_deref(), one.port?));
        Some(Self { service, endpoints: endpoints.into(), ports: ports.collect() })
    }
}

impl Extract for Host {
    type Object = core::Node;

    fn extract(node: &core::Node) -> Option<Self> {
        let internal =
            node.status.as_ref()?.addresses.iter().flatten().filter(|one| one.type_ == "InternalIP");
        let addresses: Vec<IpAddr> = internal.filter_map(|one| one.address.parse().ok()).collect();
        (!addresses.is_empty()).then_some(Self(addresses))
    }
}

impl Indexed for Service {
    fn terms(&self) -> impl Iterator<Item = Term> {
        let addresses: &[IpAddr] = match &self.target {
            Target::ClusterIps { addresses, .. } => addresses,
            Target::Headless | Target::ExternalName(_) => &[],
        };
        addresses.iter().copied().map(Term::Address).chain([Term::Parent(self.namespace.clone())])
    }
}

impl Indexed for Slice {
    fn terms(&self) -> impl Iterator<Item = Term> {
        let addresses = self.endpoints.iter().map(|endpoint| Term::Address(endpoint.address));
        addresses.chain([Term::Parent(self.service.clone())])
    }
}

impl Indexed for Host {
    fn terms(&self) -> impl Iterator<Item = Term> {
        self.0.iter().copied().map(Term::Address)
    }
}
