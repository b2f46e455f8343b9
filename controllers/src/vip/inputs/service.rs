//! A Service as a decision sees it, with the endpoints of its EndpointSlices. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use jiff::Timestamp;
use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use kube::ResourceExt;
use litek8s_crds::detection::{in_prefix, is_host_part};
use litek8s_crds::{ServicePorts, VipService, names};
use litek8s_protocol::failover::ANNOTATION_CUT_OFF_ENDPOINTS;

use super::history::History;
use super::network::Network;
use super::objects::{Objects, SERVICE_NAME, created, is_deleting, is_guarded, is_labelled};
use super::{mdns, request};
use crate::cidr;
use crate::vip::refusal::Refusal;

/// A Service that asks for VIPs and is not being deleted.
#[derive(Debug, Clone)]
pub struct Service {
    pub(crate) key: VipService,
    pub(crate) uid: String,
    pub(crate) created: Timestamp,
    /// The addresses that it lists, in its own spelling, or those that it got from a pool.
    pub(crate) requested: Vec<String>,
    /// Set when it lists no address and is to get some from a pool.
    pub(crate) unnamed: Option<Unnamed>,
    /// The address families for which no pool had an address for it, and why.
    pub(crate) lacking: Vec<(&'static str, Refusal)>,
    /// The addresses from a pool that it does not have yet, because another device may use them.
    pub(crate) withheld: Vec<IpAddr>,
    pub(crate) history: History,
    /// The `.local` names that it asks for.
    pub(crate) mdns_names: BTreeSet<mdns::Name>,
    /// The pool that it asks for, even if it lists addresses.
    pub(crate) pool: Option<String>,
    /// Its `ipFamilies`; empty if they are not set.
    pub(crate) families: Vec<String>,
    /// Whether connections of its endpoints leave the cluster with a VIP as their source address.
    pub(crate) egress: bool,
    /// Whether its endpoints may leave the cluster only with a VIP as their source address.
    pub(crate) guarded: bool,
    /// What happens to a VIP whose node has only terminating endpoints.
    pub(crate) terminating: Terminating,
    /// The entries of its EndpointSlices.
    pub(crate) endpoints: Vec<EndpointFact>,
    /// Whether it has no EndpointSlice at all, as is normal just after its creation.
    pub(crate) lacks_slice: bool,
    /// Whether a Service proxy forwards from its VIPs to the endpoints of all nodes.
    pub(crate) is_proxied: bool,
    /// `None` if they are not known. Its VipAddresses then get none of the annotations that follow the Service.
    pub(crate) ports: Option<ServicePorts>,
    /// The value of the annotation that opens or closes all other ports.
    pub(crate) other_ports: Option<String>,
    /// Set if it has a sharing key.
    pub(crate) sharing: Option<SharingTerms>,
    /// The annotation of another load balancer that is not followed, because the Service would lose its address.
    pub(crate) ignored_annotation: Option<&'static str>,
    /// Whether it was left to another load balancer.
    pub(crate) has_yielded: bool,
}

/// What decides whether a Service can share an address with another one.
#[derive(Debug, Clone)]
pub(crate) struct SharingTerms {
    pub(crate) key: String,
    pub(crate) ports: ServicePorts,
    pub(crate) is_local: bool,
    pub(crate) selector: BTreeMap<String, String>,
    /// The addresses and ports in its status: what it had before its last edit.
    pub(crate) granted: BTreeSet<IpAddr>,
    pub(crate) granted_ports: ServicePorts,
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

impl Service {
    pub(super) fn read_all(objects: &Objects) -> Vec<Self> {
        // Most Services have no VIP, and their endpoints are never read.
        let mut slices: BTreeMap<(&str, &str), Vec<&EndpointSlice>> = BTreeMap::new();
        for slice in &objects.slices {
            let Some(service) = slice.labels().get(SERVICE_NAME) else { continue };
            let namespace = slice.metadata.namespace.as_deref().unwrap_or_default();
            slices.entry((namespace, service.as_str())).or_default().push(slice.as_ref());
        }
        let asking = objects.services.iter().filter(|one| objects.asks(one) && !is_deleting(&***one));
        let services = asking.map(|service| {
            let (namespace, name) = (service.namespace().unwrap_or_default(), service.name_any());
            let own = slices.get(&(namespace.as_str(), name.as_str()));
            Self::read(service, objects, own.map_or(&[], Vec::as_slice))
        });
        services.collect()
    }

    fn read(service: &core::Service, objects: &Objects, slices: &[&EndpointSlice]) -> Self {
        let (spec, request) = (service.spec.as_ref(), objects.request(service));
        let external = spec.filter(|_| is_labelled(service)).and_then(|spec| spec.external_ips.clone());
        let mut requested = external.unwrap_or_default();
        requested.extend(request.iter().flat_map(|request| request.addresses.clone()));
        let (request, is_local) = (request.as_ref(), is_local(service));
        let release = match service.annotations().get(names::ANNOTATION_TERMINATING).map(String::as_str) {
            Some("release") => true,
            Some("keep") => false,
            // Such a node refuses connections once its pods have stopped, which is before the API says so.
            Some(_) | None => is_local,
        };
        let egress = service.labels().get(names::LABEL_EGRESS).map(String::as_str);
        Self {
            key: VipService { namespace: service.namespace().unwrap_or_default(), name: service.name_any() },
            uid: service.uid().unwrap_or_default(),
            created: created(service),
            unnamed: request.filter(|_| requested.is_empty()).map(|one| unnamed(service, one.pool.clone())),
            requested,
            lacking: Vec::new(),
            withheld: Vec::new(),
            history: History::of(service),
            mdns_names: service
                .annotations()
                .get(names::ANNOTATION_MDNS_NAME)
                .map(|text| mdns::read(text))
                .unwrap_or_default(),
            pool: request.and_then(|request| request.pool.clone()),
            families: spec.and_then(|spec| spec.ip_families.clone()).unwrap_or_default(),
            egress: matches!(egress, Some(names::ENABLED | names::REQUIRED)),
            guarded: is_guarded(service),
            terminating: if release { Terminating::Release } else { Terminating::Keep },
            endpoints: slices.iter().flat_map(|slice| endpoints(slice)).collect(),
            lacks_slice: slices.is_empty(),
            is_proxied: !is_local
                && spec.and_then(|spec| cidr::address(spec.cluster_ip.as_deref()?)).is_some(),
            ports: Some(ports(service)),
            other_ports: service.annotations().get(names::ANNOTATION_OTHER_PORTS).cloned(),
            sharing: request.and_then(|request| Some(sharing(service, request.sharing_key.clone()?))),
            ignored_annotation: request.and_then(|request| request.ignored),
            has_yielded: objects.has_yielded(service),
        }
    }

    /// Puts the host parts that it lists, such as `::53`, into the one prefix that each can mean: that of the pools that
    /// have it, or else that of all VipNetworks.
    pub(super) fn complete_host_parts(&mut self, networks: &[Network]) {
        let is_asked = |network: &&Network| self.pool.as_ref().is_none_or(|pool| network.is_called(pool));
        let following = networks.iter().filter(|network| network.detection.follows_prefix).filter(is_asked);
        for text in &mut self.requested {
            let Some(host) = cidr::address(text).filter(|ip| is_host_part(*ip)) else { continue };
            let whole = |network: &Network| Some(in_prefix(host, cidr::network(&network.spec.network_cidr)?));
            let pools =
                following.clone().filter(|network| network.has_in_pool(whole(network).unwrap_or(host)));
            let mut meanings: BTreeSet<Option<IpAddr>> = pools.map(whole).collect();
            if meanings.is_empty() {
                meanings = following.clone().map(whole).collect();
            }
            if let (Some(Some(ip)), 1) = (meanings.first(), meanings.len()) {
                *text = ip.to_string();
            }
        }
    }

    /// The pool that it asks for, if it lists no address.
    pub(crate) fn asked_pool(&self) -> Option<&String> {
        self.unnamed.as_ref()?.network.as_ref()
    }

    /// Whether it asks for no particular pool, or for that of this VipNetwork.
    pub(crate) fn accepts(&self, network: &Network) -> bool {
        self.asked_pool().is_none_or(|pool| network.is_called(pool))
    }

    /// Whether a Service proxy forwards what comes to an address of this family: it passes over the external addresses
    /// of families that the Service does not have.
    pub(crate) fn serves(&self, ip: IpAddr) -> bool {
        self.families.is_empty() || self.families.iter().any(|family| family == cidr::family(ip))
    }

    /// Whether it has pods, and needs one on the node of its VIP.
    pub(crate) fn needs_local_pod(&self) -> bool {
        (self.egress || !self.is_proxied)
            && self.endpoints.iter().any(|one| (one.serving || one.ready) && one.node.is_some())
    }

    pub(crate) fn sharing_key(&self) -> Option<&str> {
        self.sharing.as_ref().map(|terms| terms.key.as_str())
    }

    /// Whether it has a sharing key, and already has this address.
    pub(crate) fn is_incumbent(&self, ip: IpAddr) -> bool {
        self.sharing.as_ref().is_some_and(|terms| terms.granted.contains(&ip))
    }
}

fn is_local(service: &core::Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| spec.external_traffic_policy.as_deref() == Some("Local"))
}

fn ports(service: &core::Service) -> ServicePorts {
    let all = service.spec.iter().filter_map(|spec| spec.ports.as_ref()).flatten();
    ServicePorts::new(all.map(|port| (port.protocol.as_deref().unwrap_or("TCP"), port.port)))
}

fn sharing(service: &core::Service, key: String) -> SharingTerms {
    let listed = request::ingress(service).take(1).flat_map(|(_, entry)| entry.ports.iter().flatten());
    SharingTerms {
        key,
        ports: ports(service),
        is_local: is_local(service),
        selector: service.spec.as_ref().and_then(|spec| spec.selector.clone()).unwrap_or_default(),
        granted: request::ingress(service).map(|(ip, _)| ip).collect(),
        granted_ports: ServicePorts::new(listed.map(|port| (port.protocol.as_str(), port.port))),
    }
}

fn unnamed(service: &core::Service, network: Option<String>) -> Unnamed {
    let had: Vec<IpAddr> = request::ingress(service).map(|(ip, _)| ip).collect();
    let policy = service.spec.as_ref().and_then(|spec| spec.ip_family_policy.as_deref());
    Unnamed {
        network,
        either: policy == Some("PreferDualStack"),
        foreign: !had.is_empty() && !request::has_condition(service),
        had,
    }
}

/// Reads the endpoints of a slice. One that is not ready only because its node is cut off still serves its own site.
fn endpoints(slice: &EndpointSlice) -> impl Iterator<Item = EndpointFact> {
    let listed = slice.annotations().get(ANNOTATION_CUT_OFF_ENDPOINTS).into_iter();
    let cut_off: BTreeSet<IpAddr> =
        listed.flat_map(|text| text.split(',')).filter_map(cidr::address).collect();
    slice.endpoints.iter().flatten().filter_map(endpoint).map(move |found| {
        if cut_off.contains(&found.address) {
            EndpointFact { ready: true, serving: true, ..found }
        } else {
            found
        }
    })
}

/// Reads an endpoint. A missing `ready` or `serving` means true, as `discovery.k8s.io/v1` specifies.
fn endpoint(endpoint: &Endpoint) -> Option<EndpointFact> {
    let conditions = endpoint.conditions.as_ref();
    let ready = conditions.and_then(|conditions| conditions.ready).unwrap_or(true);
    let pod = endpoint.target_ref.as_ref().filter(|target| target.kind.as_deref() == Some("Pod"));
    Some(EndpointFact {
        address: cidr::address(endpoint.addresses.first()?)?,
        uid: pod.and_then(|pod| pod.uid.clone()),
        pod: pod.and_then(|pod| pod.name.clone()),
        node: endpoint.node_name.clone().filter(|node| !node.is_empty()),
        ready,
        serving: conditions.and_then(|conditions| conditions.serving).unwrap_or(ready),
        terminating: conditions.and_then(|conditions| conditions.terminating).unwrap_or(false),
    })
}
