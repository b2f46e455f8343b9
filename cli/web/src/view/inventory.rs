//! Ingresses, Services and claims, from the objects that `doctor` has read, each with its worst finding.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Service};
use k8s_openapi::api::networking::v1::Ingress;
use kube::{Resource, ResourceExt};
use litek8s_doctor::inspect::objects::{is_endpoint_ready, key, ports, service_of, title};
use litek8s_doctor::inspect::{Finding, LastBackup, Severity, Snapshot, Standby};
use litek8s_podspec::matches_node_selector;
use serde::Serialize;

use super::{Notice, notices};

/// By the title of its object.
type Worst<'a> = BTreeMap<&'a str, &'a Finding>;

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
    severity: Option<Severity>,
    reason: Option<String>,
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
    capacity: Option<String>,
    volume: Option<String>,
    /// Those that can mount it; none if all can.
    nodes: Vec<String>,
    backup: Option<LastBackup>,
    standby: Option<Standby>,
}

pub(crate) fn inventory(cluster: &Snapshot, findings: &[Finding]) -> Inventory {
    let mut worst = Worst::new();
    for finding in findings {
        let known = worst.entry(finding.object.as_str()).or_insert(finding);
        if finding.severity < known.severity {
            *known = finding;
        }
    }
    let ingresses = cluster.ingresses.iter().map(|one| row(one, ingress(one), &worst));
    let endpoints = endpoints(cluster);
    let services = cluster.services.iter().map(|one| {
        let is_counted =
            cluster.slices.complete().is_ok() && one.spec.iter().all(|spec| spec.external_name.is_none());
        let own = endpoints.get(&key(one)).map_or([0, 0], |sets| sets.each_ref().map(BTreeSet::len));
        row(one, service(one, is_counted.then_some(own)), &worst)
    });
    Inventory {
        entrances: ingresses.chain(services).collect(),
        claims: cluster.claims.iter().map(|one| row(one, claim(cluster, one), &worst)).collect(),
        unbound: cluster.volumes.iter().filter_map(|one| unbound(cluster, one)).collect(),
        notices: notices([
            ("Ingress", cluster.ingresses.access()),
            ("Service", cluster.services.access()),
            ("PersistentVolumeClaim", cluster.claims.access()),
        ]),
    }
}

fn row<K: Resource<DynamicType = ()>, T>(object: &K, own: T, worst: &Worst<'_>) -> Row<T> {
    let finding = worst.get(title(object).as_str());
    Row {
        kind: K::kind(&()).into_owned(),
        namespace: object.namespace().unwrap_or_default(),
        name: object.name_any(),
        severity: finding.map(|finding| finding.severity),
        reason: finding.map(|finding| finding.reason.clone()),
        own,
    }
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
    let ports = ports(service).map(|port| {
        let node_port = port.node_port.map(|number| format!(":{number}")).unwrap_or_default();
        format!("{}{node_port}/{}", port.port, port.protocol.as_deref().unwrap_or("TCP"))
    });
    Entrance {
        addresses: published.chain(own).cloned().collect(),
        ports: ports.collect(),
        type_: service.spec.as_ref().and_then(|spec| spec.type_.clone()),
        endpoints,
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
        capacity: status.and_then(|status| Some(status.capacity.as_ref()?.get("storage")?.0.clone())),
        volume: spec.and_then(|spec| spec.volume_name.clone()),
        backup: cluster.last_backup(claim),
        standby: volume.and_then(|volume| Standby::of(volume, cluster.now)),
    }
}
