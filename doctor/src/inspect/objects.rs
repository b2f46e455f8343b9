//! How all checks and views read a name, a condition or the state of a pod. Pure.

use std::net::IpAddr;

use ipnet::IpNet;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    Container, ContainerStatus, Event, Node, NodeCondition, PersistentVolume, Pod, PodCondition, Service,
    ServicePort,
};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use k8s_openapi::api::networking::v1::Ingress;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::ObjectMeta;
use kube::{Resource, ResourceExt};
use litek8s_crds::policy::{Port, Protocol};
use litek8s_crds::{NatClass, VipAddress, VipGateway, names};
use litek8s_protocol::local_path;

/// `namespace/name`
pub fn key<K: ResourceExt>(object: &K) -> String {
    format!("{}/{}", object.namespace().unwrap_or_default(), object.name_any())
}

/// An object as findings name it: `Pod shop/web`, `Node a`.
pub fn title<K: Resource<DynamicType = ()>>(object: &K) -> String {
    let name = if object.meta().namespace.is_some() { key(object) } else { object.name_any() };
    format!("{} {name}", K::kind(&()))
}

/// A VipAddress as findings name it, with its node.
pub fn placed_title(address: &VipAddress) -> String {
    format!("{} on {}", title(address), address.spec.node)
}

/// The IP address of a VipAddress.
pub fn vip_of(address: &VipAddress) -> Option<IpAddr> {
    address.spec.virtual_cidr.parse::<IpNet>().ok().map(|network| network.addr())
}

/// The Services that use a VIP, each as `namespace/name`.
pub fn users(address: &VipAddress) -> Vec<String> {
    address.services().iter().map(|service| format!("{}/{}", service.namespace, service.name)).collect()
}

/// The Secrets with an Ingress's certificates, each as `namespace/name`.
pub fn tls_secrets(ingress: &Ingress) -> Vec<String> {
    let entries = ingress.spec.iter().flat_map(|spec| spec.tls.iter().flatten());
    let names = entries.filter_map(|entry| entry.secret_name.as_deref()).filter(|name| !name.is_empty());
    names.map(|name| format!("{}/{name}", ingress.namespace().unwrap_or_default())).collect()
}

/// The node and the path of a `local-path` volume.
pub fn local_place(volume: &PersistentVolume) -> Option<[&String; 2]> {
    Some([volume.annotations().get(local_path::NODE)?, &volume.spec.as_ref()?.local.as_ref()?.path])
}

/// The owner that controls an object.
pub fn controller(metadata: &ObjectMeta) -> Option<&OwnerReference> {
    metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true))
}

/// A node's condition of this type.
pub fn node_condition<'a>(node: &'a Node, kind: &str) -> Option<&'a NodeCondition> {
    node.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == kind)
}

/// The kind of NAT in front of a node.
pub fn nat(node: &Node) -> NatClass {
    let reason = node_condition(node, names::CONDITION_BEHIND_NAT).and_then(|found| found.reason.as_deref());
    reason.map(NatClass::of_reason).unwrap_or_default()
}

/// A pod's condition of this type, if it has this status.
pub fn pod_condition<'a>(pod: &'a Pod, kind: &str, status: &str) -> Option<&'a PodCondition> {
    pod.status
        .as_ref()?
        .conditions
        .as_ref()?
        .iter()
        .find(|found| found.type_ == kind && found.status == status)
}

/// Whether a pod last reported that it is ready.
pub fn is_pod_ready(pod: &Pod) -> bool {
    pod_condition(pod, "Ready", "True").is_some()
}

/// A pod's containers, then its init containers.
pub fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.spec.iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()))
}

/// The statuses of a pod's containers, in the order in which they start.
pub fn container_statuses(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    pod.status
        .iter()
        .flat_map(|status| status.init_container_statuses.iter().chain(&status.container_statuses).flatten())
}

/// Why a container does not run, unless it has succeeded or is about to start.
pub fn container_problem(status: &ContainerStatus) -> Option<&str> {
    let state = status.state.as_ref()?;
    let failed = state.terminated.as_ref().filter(|ended| ended.exit_code != 0);
    let waiting = state.waiting.as_ref().and_then(|waiting| waiting.reason.as_deref());
    let waiting = waiting.filter(|reason| !matches!(*reason, "ContainerCreating" | "PodInitializing"));
    failed.map(|ended| ended.reason.as_deref().unwrap_or("Error")).or(waiting)
}

/// How far the node is with a long pull for the pod: `Pulling image "NAME": 45%, …`.
pub fn pull_progress(pod: &Pod) -> Option<&str> {
    pod.status.as_ref()?.message.as_deref().filter(|message| message.starts_with("Pulling image "))
}

/// A pod's state in one word: what keeps it from running, or else its phase.
pub fn pod_state(pod: &Pod) -> &str {
    if pod.metadata.deletion_timestamp.is_some() {
        return "Terminating";
    }
    let Some(status) = &pod.status else { return "Pending" };
    let phase = status.phase.as_deref().unwrap_or("Pending");
    let unscheduled = pod_condition(pod, "PodScheduled", "False").and_then(|found| found.reason.as_deref());
    let problem =
        status.reason.as_deref().or(container_statuses(pod).find_map(container_problem)).or(unscheduled);
    problem.filter(|_| phase != "Succeeded").unwrap_or(phase)
}

/// Whether an unfinished pod is one of a gateway's chosen clients.
pub fn is_client(gateway: &VipGateway, pod: &Pod) -> bool {
    !litek8s_podspec::is_terminal(pod)
        && gateway.spec.is_client(&pod.namespace().unwrap_or_default(), pod.labels())
}

/// When an Event last happened. Which fields it has depends on the API that it was written with.
pub fn last_seen(event: &Event) -> Option<Timestamp> {
    let times = [
        event.series.as_ref().and_then(|series| series.last_observed_time.as_ref()).map(|time| time.0),
        event.last_timestamp.as_ref().map(|time| time.0),
        event.event_time.as_ref().map(|time| time.0),
        event.metadata.creation_timestamp.as_ref().map(|time| time.0),
    ];
    times.into_iter().flatten().next()
}

/// A port as the API's objects give it.
pub fn port(protocol: Option<&str>, number: i32) -> Option<Port> {
    Some(Port { protocol: Protocol::from_name(protocol.unwrap_or("TCP"))?, number: number.try_into().ok()? })
}

/// A Service's ports.
pub fn ports(service: &Service) -> impl Iterator<Item = &ServicePort> {
    service.spec.iter().flat_map(|spec| spec.ports.iter().flatten())
}

/// Whether an endpoint gets new connections.
pub fn is_endpoint_ready(endpoint: &Endpoint) -> bool {
    endpoint.conditions.as_ref().and_then(|all| all.ready) != Some(false)
}

/// The Service of a slice, as `namespace/name`.
pub fn service_of(slice: &EndpointSlice) -> Option<String> {
    Some(format!("{}/{}", slice.namespace()?, slice.labels().get("kubernetes.io/service-name")?))
}
