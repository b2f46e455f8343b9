//! What the node tells the controller about each gateway: what is in force, and what is not. Pure.

use litek8s_crds::{ClientsOnNode, GatewayOnNode};

use super::plan::{Exit, Failures, Placed, Plan, contains};
use crate::client_gateways::Reports;
use crate::pod_attribution::LocalPod;

pub(super) fn reports(plan: &Plan<'_>, failures: &Failures) -> Reports {
    plan.gateways.iter().map(|placed| (placed.gateway.name.clone(), report(plan, placed, failures))).collect()
}

fn report(plan: &Plan<'_>, placed: &Placed<'_>, failures: &Failures) -> GatewayOnNode {
    let gateway = placed.gateway;
    let pods: Vec<_> =
        plan.local.pods.values().filter(|pod| gateway.spec.is_client(&pod.namespace, &pod.labels)).collect();
    let clients = ClientsOnNode {
        generation: gateway.generation,
        count: pods.len(),
        beside_kubelet: plan.host.beside_kubelet,
        bypass: failures.ruleset.clone().or_else(|| bypass(plan, placed, &pods)),
        impaired: failures.other.clone().or_else(|| impairment(plan, placed)),
    };

    let mut report = GatewayOnNode { clients: Some(clients), ..GatewayOnNode::default() };
    report.refused = gateway.refused.clone().or_else(|| failures.ruleset.clone());
    report.applied = report.refused.is_none().then(|| gateway.destination.to_string());
    if let Exit::Closed(Some(why)) = &placed.exit {
        report.unusable.push(why.clone());
    }
    report
}

fn bypass(plan: &Plan<'_>, placed: &Placed<'_>, clients: &[&LocalPod]) -> Option<String> {
    if let Some(LocalPod { namespace, name, .. }) = clients.iter().find(|pod| pod.host_network) {
        return Some(format!("pod {namespace}/{name} uses the node's routes; remove its hostNetwork"));
    }
    if let Some(network) = plan.cluster.iter().find(|network| network.contains(&placed.gateway.destination)) {
        return Some(format!(
            "the destination lies in the cluster's network {network}, which is reached directly"
        ));
    }
    if plan.observed.has_cilium && placed.gateway.spec.is_default_route() {
        let why = "Cilium always bypasses nftables for queries to the cluster's DNS; give the clients dnsPolicy: \
             None and a name server behind the gateway";
        return Some(why.to_owned());
    }
    let is_covered =
        !plan.unidentified.is_empty() && plan.identified.iter().all(|pod| contains(&plan.unidentified, *pod));
    (plan.host.beside_kubelet && !is_covered).then(|| {
        "new pods can bypass the gateway at first, because their network is unknown; add it to the \
         VipConfig's clusterCIDRs"
            .to_owned()
    })
}

fn impairment(plan: &Plan<'_>, placed: &Placed<'_>) -> Option<String> {
    let spec = &placed.gateway.spec;
    let named = spec.clients.as_ref().map_or(0, |clients| clients.name_servers.len());
    let why = if plan.name_servers(placed.gateway).len() < named {
        "name servers inside the cluster are ignored; list a name server behind the gateway in \
         clients.nameServers"
    } else if plan.host.beside_kubelet && spec.is_default_route() && plan.local.foreign_dns.is_empty() {
        "clients have no cluster DNS; label the DNS Service in kube-system with k8s-app=kube-dns"
    } else {
        return None;
    };
    Some(why.to_owned())
}
