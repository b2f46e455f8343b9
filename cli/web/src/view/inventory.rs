//! Ingresses, Services and claims.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Service};
use k8s_openapi::api::networking::v1::Ingress;
use kube::{Resource, ResourceExt};
use litek8s_doctor::inspect::objects::{is_endpoint_ready, key, local_place, ports, service_of};
use litek8s_doctor::inspect::{Access, LastBackup, Snapshot, Standby};
use litek8s_podspec::{matches_node_selector, quantity};
use serde::Serialize;

use super::{Notice, notices};

#[derive(Debug, Serialize)]
pub(crate) struct Inventory {
    entrances: Vec<Row<Entrance>>,
    claims: Vec<Row<Claim>>,
    unbound: Vec<Volume>,
    notices: Vec<Notice>,
}

#[derive(Debug, Serialize)]
struct Row<T> {
    kind: String,
    namespace: String,
    name: String,
    #[serde(flatten)]
    own: T,
}

/// Where a Service or an Ingress takes connections.
#[derive(Debug, Serialize)]
struct Entrance {
    /// Also host names. Those for outside clients come first.
    addresses: Vec<String>,
    ports: Vec<String>,
    /// Of a Service.
    #[serde(rename = "type")]
    type_: Option<String>,
    /// How many of a Service's endpoints are ready, and how many there are.
    endpoints: Option<[usize; 2]>,
    /// The ports that `kubectl port-forward` can forward.
    forwardable: Vec<i32>,
}

/// A PersistentVolume without a claim.
#[derive(Debug, Serialize)]
struct Volume {
    name: String,
    phase: Option<String>,
    /// The claim that it had, or waits for.
    claim: Option<String>,
    nodes: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Claim {
    phase: Option<String>,
    class: Option<String>,
    /// In bytes.
    capacity: Option<i64>,
    volume: Option<String>,
    /// The node and the path of a `local-path` volume.
    local: Option<[String; 2]>,
    /// Those that can mount it; none if all can.
    nodes: Vec<String>,
    backup: Option<LastBackup>,
    standby: Option<Standby>,
}

pub(crate) fn inventory(cluster: &Snapshot) -> Inventory {
    let ingresses = cluster.ingresses.sorted().map(|one| row(one, ingress(one)));
    let (endpoints, slices) = (endpoints(cluster), cluster.slices.access());
    let services = cluster.services.sorted().map(|one| {
        let is_known = matches!(slices, Access::Complete | Access::Stale(_))
            || slices == Access::Namespace(one.namespace().unwrap_or_default());
        let is_counted = is_known && one.spec.iter().all(|spec| spec.external_name.is_none());
        let own = endpoints.get(&key(one)).map_or([0, 0], |sets| sets.each_ref().map(BTreeSet::len));
        row(one, service(one, is_counted.then_some(own)))
    });
    Inventory {
        entrances: ingresses.chain(services).collect(),
        claims: cluster.claims.sorted().map(|one| row(one, claim(cluster, one))).collect(),
        unbound: cluster.volumes.sorted().filter_map(|one| unbound(cluster, one)).collect(),
        notices: notices([
            ("Ingress", cluster.ingresses.access()),
            ("Service", cluster.services.access()),
            ("EndpointSlice", cluster.slices.access()),
            ("PersistentVolumeClaim", cluster.claims.access()),
            ("PersistentVolume", cluster.volumes.access()),
        ]),
    }
}

fn row<K: Resource<DynamicType = ()>, T>(object: &K, own: T) -> Row<T> {
    let (kind, namespace) = (K::kind(&()).into_owned(), object.namespace().unwrap_or_default());
    Row { kind, namespace, name: object.name_any(), own }
}

fn ingress(ingress: &Ingress) -> Entrance {
    let rules = ingress.spec.iter().flat_map(|spec| spec.rules.iter().flatten());
    let published =
        ingress.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    let published = published.into_iter().flatten().flat_map(|one| one.ip.iter().chain(&one.hostname));
    Entrance {
        addresses: rules.flat_map(|rule| &rule.host).chain(published).cloned().collect(),
        ports: Vec::new(),
        type_: None,
        endpoints: None,
        forwardable: Vec::new(),
    }
}

/// The ready ones and all, by Service. A pod counts once, also if it has an address of each family.
fn endpoints(cluster: &Snapshot) -> BTreeMap<String, [BTreeSet<&String>; 2]> {
    let mut found = BTreeMap::<String, [BTreeSet<&String>; 2]>::new();
    for slice in cluster.slices.iter() {
        let [ready, all] = found.entry(service_of(slice).unwrap_or_default()).or_default();
        for endpoint in slice.endpoints.iter().flatten() {
            let name =
                endpoint.target_ref.as_ref().and_then(|pod| pod.name.as_ref()).or(endpoint.addresses.first());
            all.extend(name);
            ready.extend(name.filter(|_| is_endpoint_ready(endpoint)));
        }
    }
    found
}

fn service(service: &Service, endpoints: Option<[usize; 2]>) -> Entrance {
    let published =
        service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    let published = published.into_iter().flatten().flat_map(|one| one.ip.iter().chain(&one.hostname));
    let own = service.spec.iter().flat_map(|spec| {
        spec.external_ips.iter().chain(&spec.cluster_ips).flatten().chain(&spec.external_name)
    });
    let has_pod = service.spec.iter().any(|spec| spec.selector.iter().any(|labels| !labels.is_empty()))
        && endpoints.is_none_or(|[ready, _]| ready > 0);
    let tcp = ports(service).filter(|port| has_pod && port.protocol.as_deref().is_none_or(|it| it == "TCP"));
    let forwardable = tcp.map(|port| port.port).collect();
    let ports = ports(service).map(|port| {
        let node_port = port.node_port.map(|number| format!(":{number}")).unwrap_or_default();
        format!("{}{node_port}/{}", port.port, port.protocol.as_deref().unwrap_or("TCP"))
    });
    Entrance {
        addresses: published.chain(own).cloned().collect(),
        ports: ports.collect(),
        type_: service.spec.as_ref().and_then(|spec| spec.type_.clone()),
        endpoints,
        forwardable,
    }
}

fn nodes(cluster: &Snapshot, volume: &PersistentVolume) -> Vec<String> {
    let selector = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
    let holders =
        cluster.nodes.iter().filter(|node| selector.is_some_and(|one| matches_node_selector(one, node)));
    holders.map(ResourceExt::name_any).collect()
}

fn unbound(cluster: &Snapshot, volume: &PersistentVolume) -> Option<Volume> {
    let phase = volume.status.as_ref().and_then(|status| status.phase.clone());
    let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    (phase.as_deref() != Some("Bound")).then(|| Volume {
        name: volume.name_any(),
        phase,
        claim: claim
            .and_then(|claim| Some(format!("{}/{}", claim.namespace.as_ref()?, claim.name.as_ref()?))),
        nodes: nodes(cluster, volume),
    })
}

fn claim(cluster: &Snapshot, claim: &PersistentVolumeClaim) -> Claim {
    let (spec, status) = (claim.spec.as_ref(), claim.status.as_ref());
    let volume = spec.and_then(|spec| cluster.volumes.named("", spec.volume_name.as_ref()?));
    Claim {
        nodes: volume.map(|volume| nodes(cluster, volume)).unwrap_or_default(),
        phase: status.and_then(|status| status.phase.clone()),
        class: spec.and_then(|spec| spec.storage_class_name.clone()),
        capacity: status.and_then(|status| status.capacity.as_ref()?.get("storage")).map(quantity::units),
        volume: spec.and_then(|spec| spec.volume_name.clone()),
        local: volume.and_then(local_place).map(|place| place.map(String::clone)),
        backup: cluster.last_backup(claim),
        standby: volume.and_then(|volume| Standby::of(volume, cluster.now)),
    }
}
