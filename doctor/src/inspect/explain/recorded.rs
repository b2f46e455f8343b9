//! What the controller has recorded about each Service, for a user who may not list what it decides on. Pure.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1 as core;
use kube::ResourceExt;
use litek8s_controllers::cidr;
use litek8s_controllers::vip::Objects;
use litek8s_crds::names;

use super::{Address, Explanation, Service};
use crate::inspect::objects::{key, users};
use crate::inspect::snapshot::Snapshot;

const NOTE: &str = "this is the last recorded state; checking the nodes needs cluster-wide permissions";

/// `namespace` is the one that was listed, if not all were.
pub(crate) fn explain(cluster: &Snapshot, namespace: &str) -> Explanation {
    let mut objects = Objects::default();
    objects.configs = cluster.configs.to_vec();
    let asking = cluster.services.sorted().filter(|one| objects.asks(one));
    let scope = cluster.services.is_narrowed().then(|| format!(" in the namespace {namespace}"));
    Explanation {
        services: asking.map(|one| service(cluster, one)).collect(),
        api_vips: Vec::new(),
        links: Vec::new(),
        scope: scope.unwrap_or_default(),
    }
}

fn service(cluster: &Snapshot, service: &core::Service) -> Service {
    let status = service.status.clone().unwrap_or_default();
    let mut conditions = status.conditions.into_iter().flatten();
    let (ready, reason, message) = match conditions.find(|found| found.type_ == names::CONDITION_VIPS_READY) {
        Some(found) => (found.status == "True", found.reason, found.message),
        None => (false, "Pending".to_owned(), "no controller has processed the Service yet".to_owned()),
    };
    let assigned = status.load_balancer.and_then(|balancer| balancer.ingress).into_iter().flatten();
    let listed = service.spec.iter().flat_map(|spec| spec.external_ips.iter().flatten()).cloned();
    let all = BTreeSet::from_iter(assigned.filter_map(|one| one.ip).chain(listed));
    let addresses = all.into_iter().map(|text| address(cluster, service, text)).collect();
    let (namespace, name) = (service.namespace().unwrap_or_default(), service.name_any());
    Service { namespace, name, ready, reason, message, addresses, note: Some(NOTE) }
}

fn address(cluster: &Snapshot, service: &core::Service, address: String) -> Address {
    let ip = cidr::address(&address);
    let placed = cluster.addresses.iter().filter(|one| !one.is_withdrawn()).find(|one| {
        one.spec.virtual_cidr.split('/').next().and_then(cidr::address) == ip
            && users(one).contains(&key(service))
    });
    let explanation = match placed {
        Some(one) => {
            let why = one.annotations().get(names::ANNOTATION_PLACEMENT);
            format!("{}: {}", one.spec.node, why.map_or("no reason is recorded", String::as_str))
        }
        None => "the address is in no VipAddress that you are allowed to list".to_owned(),
    };
    let problems = placed.into_iter().flat_map(|one| cluster.states.vip_problems(one));
    Address {
        address,
        node: placed.map(|one| one.spec.node.clone()),
        explanation,
        rule: None,
        vip_address: placed.map(key),
        bgp: Vec::new(),
        problems: problems.map(|(_, problem)| problem).collect(),
    }
}
