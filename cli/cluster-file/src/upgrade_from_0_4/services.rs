//! The ports of Services that answer in fewer places from 0.5.0 on. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use litek8s_crds::load_balancer::{Balancer, Facts, node_addresses, requests_address, status_addresses};
use litek8s_crds::node_ports::ANNOTATION_ALLOCATED;
use litek8s_crds::openings::{At, Cause, openings};
use litek8s_crds::source_ranges::ANNOTATION_CLUSTER_IP_SOURCES;
use litek8s_crds::{Port, names};
use litek8s_doctor::inspect::objects::{key, ports, title, vip_of};

use super::Present;
use super::notice::{Notice, list};
use crate::state::items;

fn balancer_facts(present: &Present<'_>) -> Facts {
    Facts::new(present.cluster.configs.named("", names::CONFIG_NAME), present.cluster.nodes.iter())
}

pub(super) fn requested_addresses(present: &Present<'_>) -> Notice {
    let facts = balancer_facts(present);
    let is_on_every_node = |service: &Service| {
        let mut conditions = service.status.iter().flat_map(|status| status.conditions.iter().flatten());
        conditions.any(|condition| condition.type_ == names::CONDITION_LOAD_BALANCER_PORTS)
    };
    let asking = present.services.iter().filter(|service| requests_address(service));
    let subjects = asking.filter_map(|service| {
        let future = match Balancer::choose(service, &facts)? {
            Balancer::Nodes(addresses) if is_on_every_node(service) => {
                format!("will answer only at {}", list(addresses)?)
            }
            // The VIP controller of 0.4.0 has refused the address.
            Balancer::Nodes(addresses) => {
                format!("will begin to answer at {}, which is a node's", list(addresses)?)
            }
            Balancer::Vips if is_on_every_node(service) => future_vip(present, service),
            Balancer::Vips | Balancer::Other | Balancer::Undecided => return None,
        };
        Some(format!(
            "{} ({}) {future}",
            title(service),
            list(ports(service).filter_map(Port::load_balancer))?
        ))
    });
    Notice::new(
        "A LoadBalancer that asks for an address or a pool answers only there, and no longer on every node.",
        subjects,
        "To keep it on every node, including public ones, remove its loadBalancerIP, or the annotation or label that asks.",
    )
}

fn future_vip(present: &Present<'_>, service: &Service) -> String {
    let (namespace, name) = (service.namespace().unwrap_or_default(), service.name_any());
    let decided =
        items(&present.vips["services"]).find(|it| it["namespace"] == namespace && it["name"] == name);
    let addresses = decided.into_iter().flat_map(|it| items(&it["addresses"]));
    let placed = addresses.filter(|it| it["node"].is_string()).filter_map(|it| it["address"].as_str());
    match (list(placed), decided.and_then(|it| it["message"].as_str())) {
        (Some(addresses), _) => format!("will answer only at the VIP {addresses}"),
        (None, Some(why)) => format!("will not answer until it has a VIP: {why}"),
        (None, None) => "will not answer until a VipConfig and a VipNetwork give it a VIP".to_owned(),
    }
}

pub(super) fn node_ports(present: &Present<'_>) -> Notice {
    let facts = balancer_facts(present);
    let subjects = present.services.iter().filter_map(|service| {
        let mut closing = openings(service, Balancer::choose(service, &facts).as_ref());
        closing.retain(|it| {
            it.cause == Cause::AllocatedNodePort && (it.at == At::Nearby || it.source_ranges.is_some())
        });
        let first = closing.first()?;
        let nearby = (first.at == At::Nearby).then(|| "pods, mesh peers and the LAN of its VIP".to_owned());
        let ranges = first.source_ranges.as_ref().map(|ranges| format!("clients in {}", ranges.join(", ")));
        let clients = Vec::from_iter(nearby.into_iter().chain(ranges)).join(", and of those only ");
        Some(format!(
            "{} ({}) will admit only {clients}",
            title(service),
            list(closing.iter().map(|it| it.port))?
        ))
    });
    Notice::new(
        "A node port that Kubernetes has allocated for a LoadBalancer answers only clients that may use the load balancer.",
        subjects,
        format!(
            "To keep it open to everybody, run `kubectl -n NAMESPACE annotate service NAME --overwrite {ANNOTATION_ALLOCATED}=`."
        ),
    )
}

pub(super) fn cluster_ips(present: &Present<'_>) -> Notice {
    let api = present.services.iter().find(|service| key(*service) == "default/kubernetes");
    let open = api.filter(|service| !service.annotations().contains_key(ANNOTATION_CLUSTER_IP_SOURCES));
    Notice::new(
        "Cluster IPs answer only nodes, pods and mesh peers, and no longer every network that routes to a node.",
        open.map(|_| "all Services".to_owned()),
        format!(
            "To keep them open to some networks, run `kubectl -n default annotate service kubernetes \
             {ANNOTATION_CLUSTER_IP_SOURCES}=NETWORK,NETWORK`."
        ),
    )
}

pub(super) fn external_ips(present: &Present<'_>) -> Notice {
    let parse = |texts: Option<&Vec<String>>| -> Vec<IpAddr> {
        texts.into_iter().flatten().filter_map(|text| text.parse().ok()).collect()
    };
    // Who gets the connections to an address of the cluster does not change.
    let mut owned = BTreeSet::from_iter(present.cluster.nodes.iter().flat_map(node_addresses));
    owned.extend(present.cluster.addresses.iter().filter_map(vip_of));
    for service in present.services {
        owned.extend(status_addresses(service));
        owned.extend(parse(service.spec.as_ref().and_then(|spec| spec.cluster_ips.as_ref())));
    }
    let asks_for_vips =
        |service: &Service| service.labels().get(names::LABEL_INGRESS).is_some_and(|it| it == names::ENABLED);
    let subjects = present.services.iter().filter(|service| !asks_for_vips(service)).filter_map(|service| {
        let listed = parse(service.spec.as_ref()?.external_ips.as_ref());
        Some(format!("{} ({})", title(service), list(listed.iter().filter(|ip| !owned.contains(ip)))?))
    });
    Notice::new(
        "An external IP no longer takes the connections of mesh peers, or of pods in other namespaces.",
        subjects,
        format!(
            "To keep them, let those clients use the cluster IP, or make the address a VIP with the label {}=enabled.",
            names::LABEL_INGRESS
        ),
    )
}
