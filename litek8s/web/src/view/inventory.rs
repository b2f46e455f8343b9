//! Ingresses, Services and claims, from the objects that `doctor` has read, each with its worst finding.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Service};
use k8s_openapi::api::networking::v1::Ingress;
use kube::{Resource, ResourceExt};
use litek8s_controllers::inspect::objects::{ports, title};
use litek8s_controllers::inspect::{Finding, LastBackup, Severity, Snapshot};
use serde::Serialize;

use super::{Notice, notices};

/// By the title of its object.
type Worst<'a> = BTreeMap<&'a str, &'a Finding>;

#[derive(Debug, Serialize)]
pub(crate) struct Inventory {
    entrances: Vec<Row<Entrance>>,
    claims: Vec<Row<Claim>>,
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
}

#[derive(Debug, Serialize)]
struct Claim {
    phase: Option<String>,
    class: Option<String>,
    capacity: Option<String>,
    volume: Option<String>,
    backup: Option<LastBackup>,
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
    let services = cluster.services.iter().map(|one| row(one, service(one), &worst));
    Inventory {
        entrances: ingresses.chain(services).collect(),
        claims: cluster.claims.iter().map(|one| row(one, claim(cluster, one), &worst)).collect(),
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
    }
}

fn service(service: &Service) -> Entrance {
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
    Entrance { addresses: published.chain(own).cloned().collect(), ports: ports.collect() }
}

fn claim(cluster: &Snapshot, claim: &PersistentVolumeClaim) -> Claim {
    let (spec, status) = (claim.spec.as_ref(), claim.status.as_ref());
    Claim {
        phase: status.and_then(|status| status.phase.clone()),
        class: spec.and_then(|spec| spec.storage_class_name.clone()),
        capacity: status.and_then(|status| Some(status.capacity.as_ref()?.get("storage")?.0.clone())),
        volume: spec.and_then(|spec| spec.volume_name.clone()),
        backup: cluster.last_backup(claim),
    }
}
