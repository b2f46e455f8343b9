//! Finds what is valid in a VipConfig, a VipNetwork or a label, but does not fit this cluster. Pure.
//!
//! # Reasons: doctor: mesh and VIPs
//!
//! - `UnknownValue`: One of our annotations has a value without a meaning.
//! - `ClusterCIDRsTooWide`: `clusterCIDRs` covers more than the networks of pods and Services.
//! - `NoNodeSelected`: The VipNetwork's `nodeSelector` matches no node.
//! - `OverlapsPodNetwork`: The VipNetwork overlaps the pod network.
//! - `EgressWithoutSources`: Without `sourceCIDRs`, pods use the VIP as their source only within its network.

use ipnet::IpNet;
use kube::ResourceExt;
use litek8s_controllers::mesh;
use litek8s_controllers::vip::{Network, named_pod_networks};
use litek8s_controllers::{cidr, few};
use litek8s_crds::{VipConfigSpec, names};

use crate::inspect::finding::{Area, Finding, Severity};
use crate::inspect::objects::title;
use crate::inspect::quotation::first_line;
use crate::inspect::snapshot::vips::VipSnapshot;

/// The bits of the packet mark that kube-proxy uses by default.
const KUBE_PROXY_MARKS: i64 = 0xc000;
/// The annotations of a Service that take one of two values.
const SERVICE_ANNOTATIONS: [(&str, [&str; 2]); 2] = [
    (names::ANNOTATION_TERMINATING, ["keep", "release"]),
    (names::ANNOTATION_OTHER_PORTS, [names::OPEN, names::CLOSED]),
];

pub(super) fn findings(snapshot: &VipSnapshot) -> Vec<Finding> {
    let mut found = Vec::new();
    if let Some(config) = snapshot.objects.config() {
        found.extend(self::config(&config.spec, snapshot));
    }
    for one in &snapshot.inputs.networks {
        found.extend(network(one, snapshot));
    }
    for node in &snapshot.objects.nodes {
        let value = node.annotations().get(names::ANNOTATION_DRAIN);
        if let Some(value) = value.filter(|value| !["true", "false"].contains(&value.as_str())) {
            let message = format!(
                "the annotation {} has the unknown value {:?}, so the node is not drained",
                names::ANNOTATION_DRAIN,
                first_line(value)
            );
            found.push(
                warning(format!("Node {}", node.name_any()), "UnknownValue", message)
                    .with_cure("set the annotation to true"),
            );
        }
    }
    for service in &snapshot.objects.services {
        for (key, values) in SERVICE_ANNOTATIONS {
            if let Some(value) =
                service.annotations().get(key).filter(|value| !values.contains(&value.as_str()))
            {
                let message = format!("the annotation {key} has the unknown value {:?}", first_line(value));
                let cure = format!("set the annotation to {}", values.join(" or "));
                found.push(warning(title(&**service), "UnknownValue", message).with_cure(cure));
            }
        }
    }
    found
}

fn warning(object: impl Into<String>, reason: &str, message: String) -> Finding {
    Finding::new(Severity::Warning, Area::Vips, object, reason, message)
}

fn config(spec: &VipConfigSpec, snapshot: &VipSnapshot) -> Vec<Finding> {
    let (object, mut found) = ("VipConfig default", Vec::new());
    let infos = snapshot.objects.nodes.iter().filter_map(|node| node.status.as_ref()?.node_info.as_ref());
    let kubelets = infos.map(|info| &info.kubelet_version).any(|version| !version.contains("litek8s"));
    if kubelets && spec.firewall_mark_mask & KUBE_PROXY_MARKS != 0 {
        let message = format!(
            "firewallMarkMask {:#x} overlaps {KUBE_PROXY_MARKS:#x}, the bits with which kube-proxy marks \
             packets to masquerade or drop",
            spec.firewall_mark_mask
        );
        found.push(warning(object, "MarkConflict", message).with_cure("choose other bits, such as 0x7f"));
    }
    if let Some(Err(entry)) = named_pod_networks(&snapshot.objects) {
        let key = names::ANNOTATION_POD_NETWORKS;
        let message = format!(
            "the annotation {key} is ignored, because {:?} is not a network in CIDR notation",
            first_line(entry)
        );
        let cure = "list networks such as 10.244.0.0/16, separated by commas";
        found.push(warning(object, "UnknownValue", message).with_cure(cure));
    }
    for network in &snapshot.inputs.networks {
        let Some(own) = cidr::network(&network.spec.network_cidr) else { continue };
        let mut cluster = spec.cluster_cidrs.iter().filter_map(|text| cidr::network(text));
        if let Some(cluster) = cluster.find(|cluster| cidr::overlap(cluster, &own)) {
            let message = format!(
                "{cluster} in clusterCIDRs overlaps VipNetwork {}, so traffic to that range never uses a \
                 VIP's route or source address",
                network.name
            );
            let cure = "list only the networks of pods and Services in clusterCIDRs";
            found.push(warning(object, "ClusterCIDRsTooWide", message).with_cure(cure));
        }
    }
    found
}

fn network(network: &Network, snapshot: &VipSnapshot) -> Vec<Finding> {
    let (name, spec) = (network.name.as_str(), &network.spec);
    let (object, nodes) = (format!("VipNetwork {name}"), &snapshot.inputs.nodes);
    let mut found = Vec::new();
    if let Some(selector) = &spec.node_selector
        && !nodes.iter().any(|node| selector.matches(&node.labels))
    {
        let message = "the nodeSelector matches no Node".to_owned();
        let cure = "compare the nodeSelector with the output of `kubectl get nodes --show-labels`";
        found.push(warning(&object, "NoNodeSelected", message).with_cure(cure));
    }
    for own in spec.node_interfaces.iter().filter(|own| nodes.iter().all(|node| node.name != own.node_name)) {
        let message = format!("nodeInterfaces names {}, but there is no such Node", own.node_name);
        found.push(warning(&object, "UnknownNode", message).with_cure("correct or remove the entry"));
    }
    if let Some(examples) = network.nodes_of_different_routers() {
        let message =
            format!("different routers answer for {} on these nodes: {}", spec.gateway_ip, few(&examples));
        let cure = "if these nodes are in different sites, a VIP can end up in the wrong one; select one site \
             with nodeSelector";
        found.push(warning(&object, "SeveralLinks", message).with_cure(cure));
    }
    let Some(own) = cidr::network(&spec.network_cidr) else { return found };
    let overlapping = mesh::facts(&snapshot.objects.nodes).into_iter().find_map(|node| {
        let pods: IpNet = node.pod_cidrs.into_iter().find(|pods| cidr::overlap(pods, &own))?;
        Some(format!(
            "{own} overlaps {pods}, the pod network of Node {}, so replies are routed to pods instead of \
             to clients",
            node.name
        ))
    });
    if let Some(message) = overlapping {
        let finding = Finding::new(Severity::Error, Area::Vips, &object, "OverlapsPodNetwork", message);
        found.push(finding.with_cure("correct networkCIDR, or give the cluster another pod network"));
    }
    let mut addresses = snapshot.inputs.addresses.iter().map(|address| &address.spec);
    if spec.source_cidrs.is_empty()
        && let Some(address) = addresses.find(|address| address.network == name && address.egress_enabled)
    {
        let message = format!(
            "sourceCIDRs is empty, so Service {}/{} uses its VIP as the source address only for traffic \
             to {own}",
            address.service.namespace, address.service.name
        );
        let cure =
            "list the other destinations in sourceCIDRs, or use 0.0.0.0/0 or ::/0 for all destinations";
        found.push(warning(&object, "EgressWithoutSources", message).with_cure(cure));
    }
    found
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::{Node, NodeSystemInfo};
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::inspect::Snapshot;
    use crate::inspect::policy::tests::typed;

    /// The reasons when these fields replace those of a VipConfig and a VipNetwork without a mistake.
    fn reasons(config: &Value, network: &Value) -> Vec<String> {
        let with = |mut spec: Value, fields: &Value| {
            spec.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
            json!({"metadata": {"name": "default"}, "spec": spec})
        };
        let plain = json!({"interface": "eth1", "gatewayIP": "203.0.113.254", "networkCIDR": "203.0.113.0/24",
            "sourceCIDRs": ["0.0.0.0/0"]});
        let mut node: Node =
            from_value(json!({"metadata": {"name": "a"}, "spec": {"podCIDRs": ["10.42.0.0/24"]}})).unwrap();
        node.status.get_or_insert_default().node_info =
            Some(NodeSystemInfo { kubelet_version: "v1.34.0".into(), ..NodeSystemInfo::default() });
        let address = json!({"metadata": {"name": "web-1", "namespace": "shop"},
            "spec": {"service": {"namespace": "shop", "name": "web"}, "index": 1, "network": "default", "node": "a",
                "interface": "eth1", "virtualCIDR": "203.0.113.10/24", "gatewayIP": "203.0.113.254",
                "firewallMark": 1, "routeTable": 1, "routingPriority": 1, "egressEnabled": true}});
        let cluster = Snapshot {
            configs: typed(json!([with(json!({"clusterCIDRs": ["10.42.0.0/16"]}), config)])),
            networks: typed(json!([with(plain, network)])),
            nodes: vec![node].into(),
            addresses: typed(json!([address])),
            ..Snapshot::default()
        };
        let snapshot = VipSnapshot::of(&cluster).unwrap();
        findings(&snapshot).into_iter().map(|finding| finding.reason).collect()
    }

    #[test]
    fn pod_networks_that_cannot_be_read_are_named() {
        let annotations = json!({names::ANNOTATION_POD_NETWORKS: "10.42.0.0/16,10.43"});
        let config = json!({"metadata": {"name": "default", "annotations": annotations},
            "spec": {"clusterCIDRs": ["10.42.0.0/16"]}});
        let cluster = Snapshot { configs: typed(json!([config])), ..Snapshot::default() };
        let found = findings(&VipSnapshot::of(&cluster).unwrap());
        assert!(found.len() == 1 && found[0].message.contains("\"10.43\""), "{found:?}");
    }

    #[test]
    fn each_mistake_has_its_reason() {
        let none = json!({});
        assert_eq!(reasons(&none, &none), [""; 0]);
        for (config, reason) in [
            (json!({"firewallMarkMask": 0xffff}), "MarkConflict"),
            (json!({"clusterCIDRs": ["0.0.0.0/0"]}), "ClusterCIDRsTooWide"),
        ] {
            assert_eq!(reasons(&config, &none), [reason]);
        }
        for (network, reason) in [
            (json!({"nodeSelector": {"matchLabels": {"rack": "1"}}}), "NoNodeSelected"),
            (json!({"nodeInterfaces": [{"nodeName": "b", "interface": "eth0"}]}), "UnknownNode"),
            (json!({"sourceCIDRs": []}), "EgressWithoutSources"),
        ] {
            assert_eq!(reasons(&none, &network), [reason]);
        }
        assert!(
            reasons(&none, &json!({"networkCIDR": "10.0.0.0/8"})).contains(&"OverlapsPodNetwork".to_owned())
        );
    }
}
