//! The rows and columns of the policy matrix: one pod of each workload, the cluster's DNS, and an address outside.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;
use litek8s_crds::policy::{Port, Protocol};
use litek8s_doctor::inspect::Snapshot;
use litek8s_doctor::inspect::objects::{containers, port};
use litek8s_podspec::is_terminal;
use litek8s_policy_compiler::pod_addresses;
use serde::Serialize;

use super::Question;
use crate::view::workloads::{Owner, owner};

pub(super) const MAX_WORKLOADS: usize = 40;
const MAX_PORTS: usize = 8;
const HTTP: Port = Port { protocol: Protocol::Tcp, number: 80 };
const HTTPS: Port = Port { protocol: Protocol::Tcp, number: 443 };
const DNS: Port = Port { protocol: Protocol::Udp, number: 53 };

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
enum Role {
    Workload,
    Dns,
    Outside,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Endpoint {
    role: Role,
    /// Empty unless it is a workload.
    kind: String,
    namespace: String,
    name: String,
    /// The pod that stands for a workload.
    pod: Option<String>,
    addresses: Vec<IpAddr>,
    /// The ports that are judged when it is the destination.
    #[serde(skip)]
    pub(super) ports: Vec<Port>,
    /// How many more ports it has.
    omitted_ports: usize,
}

impl Endpoint {
    /// Source and destination of a connection, IPv4 if both have it; `None` if there is none to judge.
    pub(super) fn addresses_towards(&self, to: &Self) -> Option<(IpAddr, IpAddr)> {
        if self.role == Role::Dns || (self.role == Role::Outside && to.role != Role::Workload) {
            return None;
        }
        self.addresses.iter().find_map(|&source| {
            Some((source, *to.addresses.iter().find(|address| address.is_ipv4() == source.is_ipv4())?))
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct Selection {
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) pods: Vec<Pod>,
    pub(super) omitted: usize,
    /// All that have a workload, whichever is chosen.
    pub(super) namespaces: Vec<String>,
}

pub(super) fn select(objects: &Snapshot, question: &Question) -> Selection {
    let mut workloads: BTreeMap<Owner, &Pod> = BTreeMap::new();
    for pod in objects.pods.sorted().filter(|pod| is_selectable(pod)) {
        workloads.entry(owner(objects, pod)).or_insert(pod);
    }
    let namespaces: BTreeSet<String> = workloads.keys().map(|owner| owner.namespace.clone()).collect();
    workloads.retain(|owner, _| question.namespace.is_empty() || owner.namespace == question.namespace);
    let mut selection = Selection {
        omitted: workloads.len().saturating_sub(MAX_WORKLOADS),
        namespaces: namespaces.into_iter().collect(),
        ..Selection::default()
    };
    let chosen = |own: Vec<Port>| question.port.map_or(own, |port| vec![port]);
    for (Owner { namespace, name, kind }, pod) in workloads.into_iter().take(MAX_WORKLOADS) {
        let (addresses, mut ports) = (pod_addresses(pod), chosen(ports(objects, pod)));
        let omitted_ports = ports.drain(ports.len().min(MAX_PORTS)..).len();
        let endpoint = Endpoint {
            role: Role::Workload,
            kind,
            namespace,
            name,
            pod: Some(pod.name_any()),
            addresses,
            ports,
            omitted_ports,
        };
        selection.endpoints.push(endpoint);
        selection.pods.push(pod.clone());
    }
    let others = [
        (Role::Dns, "DNS", objects.dns_addresses(), DNS),
        (Role::Outside, "outside", vec![question.outside], HTTPS),
    ];
    for (role, name, addresses, port) in others {
        if !addresses.is_empty() && !selection.pods.is_empty() {
            let (namespace, name, ports) = (String::new(), name.to_owned(), chosen(vec![port]));
            selection.endpoints.push(Endpoint {
                role,
                kind: String::new(),
                namespace,
                name,
                pod: None,
                addresses,
                ports,
                omitted_ports: 0,
            });
        }
    }
    selection
}

/// Whether policies apply to the pod, and it has an address to ask about.
fn is_selectable(pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| spec.host_network != Some(true))
        && pod.metadata.deletion_timestamp.is_none()
        && !is_terminal(pod)
        && !pod_addresses(pod).is_empty()
}

/// The ports that a pod declares; else those that the ingress rules of its namespace name; else that of HTTP.
fn ports(objects: &Snapshot, pod: &Pod) -> Vec<Port> {
    let declared = containers(pod).flat_map(|container| container.ports.iter().flatten());
    let mut found: BTreeSet<Port> =
        declared.filter_map(|one| port(one.protocol.as_deref(), one.container_port)).collect();
    if found.is_empty() {
        let policies = objects.policies.in_namespace(&pod.namespace().unwrap_or_default());
        let rules = policies.filter_map(|policy| policy.spec.as_ref()?.ingress.as_ref()).flatten();
        for named in rules.flat_map(|rule| rule.ports.iter().flatten()) {
            if let Some(IntOrString::Int(number)) = &named.port {
                found.extend(port(named.protocol.as_deref(), *number));
            }
        }
    }
    if found.is_empty() { vec![HTTP] } else { found.into_iter().collect() }
}
