//! The initial namespaces, the ServiceCIDR, and the Service `kubernetes` with its endpoints.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use litek8s_cluster::live::{mesh_addresses, publishable};
use litek8s_crds::source_ranges::ANNOTATION_CLUSTER_IP_SOURCES;
use litek8s_machinery::object::metadata;
use serde_json::{Value, json};

use super::{Merge, Wanted};
use crate::api::Api;
use crate::strategy::service_cidr;

/// The namespaces of every cluster.
const NAMESPACES: [&str; 4] = ["default", "kube-system", "kube-public", "kube-node-lease"];
/// The port of the Service `kubernetes`.
const HTTPS: u16 = 443;

pub(super) fn namespaces() -> Vec<Wanted> {
    let namespace = |name: &str| Wanted {
        group: "",
        version: "v1",
        plural: "namespaces",
        object: json!({
            "metadata": {"name": name, "labels": {"kubernetes.io/metadata.name": name}},
            "spec": {"finalizers": ["kubernetes"]},
            "status": {"phase": "Active"},
        }),
        merge: Merge::Keep,
    };
    NAMESPACES.into_iter().map(namespace).collect()
}

/// The PriorityClasses of the pods that a cluster or a node cannot do without.
pub(super) fn priority_classes() -> [Wanted; 2] {
    crate::admission::SYSTEM_PRIORITIES.map(|(name, value)| Wanted {
        group: "scheduling.k8s.io",
        version: "v1",
        plural: "priorityclasses",
        object: json!({"metadata": {"name": name}, "value": value}),
        merge: Merge::Keep,
    })
}

/// Those of k3s' RuntimeClasses whose handlers a node can have.
pub(super) fn runtime_classes() -> [Wanted; 3] {
    ["crun", "nvidia", "nvidia-experimental"].map(|name| Wanted {
        group: "node.k8s.io",
        version: "v1",
        plural: "runtimeclasses",
        object: json!({"metadata": {"name": name}, "handler": name}),
        merge: Merge::Keep,
    })
}

/// The ServiceCIDR `kubernetes` with the ranges that the cluster was started with.
pub(super) fn service_cidr(api: &Api) -> Option<Wanted> {
    let cidrs: Vec<String> = api.service_cidrs.iter().map(ToString::to_string).collect();
    (!cidrs.is_empty()).then(|| Wanted {
        group: "networking.k8s.io",
        version: "v1",
        plural: "servicecidrs",
        object: json!({
            "metadata": {"name": "kubernetes", "finalizers": [service_cidr::FINALIZER]},
            "spec": {"cidrs": cidrs},
            "status": service_cidr::ready(&metadata::time(api.clock.now())),
        }),
        // When the ranges of several servers grow, the object stays as it is, and the settings take precedence.
        merge: Merge::Keep,
    })
}

/// The address that is reserved for the Service `kubernetes`: the first host address of the Service CIDR.
pub fn api_service_address(cidr: &IpNet) -> Option<IpAddr> {
    // The hosts of an IPv6 network include its own address.
    cidr.hosts().find(|&host| host != cidr.network())
}

/// The Service `kubernetes` with its Endpoints and EndpointSlice, which list the live servers. As with kube-apiserver,
/// all servers of a cluster have addresses of one family and listen on the same port.
pub(super) fn api_service(api: &Api) -> Vec<Wanted> {
    let Some(address) = api.service_cidrs.first().and_then(api_service_address) else { return Vec::new() };
    let serving = api.servers.own().address;
    let live = api.servers.now(&api.replica.view(), api.clock.now());
    let alike = |other: &SocketAddr| other.is_ipv4() == serving.is_ipv4() && other.port() == serving.port();
    // The private address of a server behind NAT leads nowhere in other sites, or to another machine.
    let in_mesh = mesh_addresses(&api.replica.view());
    let reachable =
        live.iter().map(|server| in_mesh.get(&server.name).copied().filter(alike).unwrap_or(server.address));
    let mut ips: Vec<IpAddr> = publishable(reachable.filter(alike)).iter().map(SocketAddr::ip).collect();
    ips.sort_unstable();
    ips.dedup();
    let family = |address: IpAddr| if address.is_ipv4() { "IPv4" } else { "IPv6" };
    let port = json!({"name": "https", "port": serving.port(), "protocol": "TCP"});
    let metadata = |labels: Value| json!({"name": "kubernetes", "namespace": "default", "labels": labels});
    let mut service = json!({
        "metadata": metadata(json!({"component": "apiserver", "provider": "kubernetes"})),
        "spec": {
            "clusterIP": address,
            "clusterIPs": [address],
            "internalTrafficPolicy": "Cluster",
            "ipFamilies": [family(address)],
            "ipFamilyPolicy": "SingleStack",
            "ports": [{"name": "https", "port": HTTPS, "protocol": "TCP", "targetPort": serving.port()}],
            "sessionAffinity": "None",
            "type": "ClusterIP",
        },
        "status": {"loadBalancer": {}},
    });
    // An existing Service is kept, so the cluster IPs of an upgraded cluster stay open.
    service["metadata"]["annotations"] = json!({ANNOTATION_CLUSTER_IP_SOURCES: ""});
    let addresses: Vec<Value> = ips.iter().map(|ip| json!({"ip": ip})).collect();
    let ready = |ip: &IpAddr| json!({"addresses": [ip], "conditions": {"ready": true}});
    let endpoints_of_slice: Vec<Value> = ips.iter().map(ready).collect();
    let endpoints = json!({
        "metadata": metadata(json!({"endpointslice.kubernetes.io/skip-mirror": "true"})),
        "subsets": [{"addresses": addresses, "ports": [port]}],
    });
    let slice = json!({
        "metadata": metadata(json!({"kubernetes.io/service-name": "kubernetes"})),
        "addressType": family(serving.ip()),
        "endpoints": endpoints_of_slice,
        "ports": [port],
    });
    let wanted = |group, plural, object, merge| Wanted { group, version: "v1", plural, object, merge };
    vec![
        wanted("", "services", service, Merge::Keep),
        wanted("", "endpoints", endpoints, Merge::Replace(&["subsets"])),
        wanted("discovery.k8s.io", "endpointslices", slice, Merge::Replace(&["endpoints", "ports"])),
    ]
}
