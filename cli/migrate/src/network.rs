//! What takes the place of another network plugin, and of its objects. Pure.

use k8s_openapi::api::core::v1::PodSpec;
use litek8s_manifests::Object;
use serde_json::Value;

use crate::report::{Judgement, Verdict};
use crate::{cilium_policies, counterparts, multus};

const PLUGINS: [&str; 5] = ["cilium", "calico", "tigera-operator", "flannel", "kube-router"];
const MULTUS_CHARTS: [&str; 3] = ["multus", "multus-cni", "rke2-multus"];
const MULTUS: &str = "Multus' features are built in: leave Multus out, and keep its NetworkAttachmentDefinitions \
 (docs/networking/pod-on-lan.md)";
const GROUPS: [&str; 6] = [
    "cilium.io",
    "projectcalico.org",
    "crd.projectcalico.org",
    "operator.tigera.io",
    "crd.antrea.io",
    "kubeovn.io",
];
const PLUGIN: &str = "litek8s does not support other network plugins: leave it out. The mesh connects pods, NetworkPolicy \
 and ClusterNetworkPolicy are built in, and a VipNetwork announces addresses, by ARP or BGP";
const CHAINED: &str = "it adds a CNI plugin to every pod, and nodes do not read /etc/cni";

/// `chart` is a name, or a path that ends in one.
pub(crate) fn of_chart(chart: &str) -> Option<Judgement> {
    let name = chart.rsplit('/').next()?;
    if MULTUS_CHARTS.contains(&name) {
        return Some((Verdict::Edit, MULTUS.to_owned()));
    }
    if name == "linkerd2-cni" {
        return Some((Verdict::Blocked, CHAINED.to_owned()));
    }
    PLUGINS.contains(&name).then(|| (Verdict::Edit, PLUGIN.to_owned()))
}

/// Whether a pod can write a CNI configuration. One that audits the node only reads them.
pub(crate) fn is_installer(spec: &PodSpec) -> bool {
    let is_configuration = |name: &str| {
        let volume = spec.volumes.iter().flatten().find(|volume| volume.name == name);
        volume.and_then(|it| it.host_path.as_ref()).is_some_and(|it| it.path.contains("/cni/net.d"))
    };
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let mut mounts = containers.flat_map(|container| &container.volume_mounts).flatten();
    mounts.any(|mount| mount.read_only != Some(true) && is_configuration(&mount.name))
}

/// For a pod that writes a CNI configuration.
pub(crate) fn of_installer(spec: &PodSpec) -> Judgement {
    let mut images = spec.containers.iter().filter_map(|container| container.image.as_deref());
    if images.clone().any(|image| image.contains("multus")) {
        (Verdict::Edit, MULTUS.to_owned())
    } else if images.clone().any(|image| image.contains("whereabouts")) {
        (Verdict::Note, "nodes run this plugin for second interfaces, but it has not been tested".to_owned())
    } else if images.any(|image| PLUGINS.iter().any(|name| image.contains(name))) {
        (Verdict::Edit, PLUGIN.to_owned())
    } else {
        (Verdict::Blocked, CHAINED.to_owned())
    }
}

pub(crate) fn of_object(object: &Object) -> Option<Judgement> {
    let spec = &object.content["spec"];
    let advice = match (object.kind.group.as_str(), object.kind.kind.as_str()) {
        ("k8s.cni.cncf.io", "MultiNetworkPolicy") => {
            return Some((
                Verdict::Blocked,
                "network policies are not enforced on a second interface".to_owned(),
            ));
        }
        ("k8s.cni.cncf.io", _) => return multus::of_definition(object),
        // Tetragon's, which is no network plugin.
        ("cilium.io", "TracingPolicy" | "TracingPolicyNamespaced" | "PodInfo") => return None,
        ("cilium.io", "CiliumNetworkPolicy" | "CiliumClusterwideNetworkPolicy") => {
            return Some((Verdict::Edit, cilium_policies::advice(object)));
        }
        (group, kind) if GROUPS.contains(&group) => {
            let caveat =
                if kind == "CiliumLoadBalancerIPPool" { counterparts::pool_caveat(spec) } else { "" };
            let advice = [counterpart(kind), caveat].concat();
            return Some((Verdict::Edit, counterparts::with_objects(&advice, &counterparts::of(object))));
        }
        ("policy.networking.k8s.io", kind @ ("AdminNetworkPolicy" | "BaselineAdminNetworkPolicy")) => {
            counterpart(kind)
        }
        (_, "Gateway" | "GatewayClass" | "Ingress" | "IngressClass")
            if is_served_by_cilium(&object.content) =>
        {
            "Cilium serves it, and Cilium does not run on litek8s: install another controller, and \
             use that controller's class"
        }
        _ => {
            // Of a HelmChart, Flux's HelmRelease and Argo CD's Application.
            let own = ["/chart", "/chart/spec/chart", "/chartRef/name", "/source/chart"];
            let sources = spec["sources"].as_array().into_iter().flatten().map(|source| &source["chart"]);
            let mut charts = own.into_iter().filter_map(|at| spec.pointer(at)).chain(sources);
            return charts.find_map(|chart| of_chart(chart.as_str()?));
        }
    };
    Some((Verdict::Edit, advice.to_owned()))
}

fn is_served_by_cilium(object: &Value) -> bool {
    let (spec, annotations) = (&object["spec"], &object["metadata"]["annotations"]);
    [&spec["gatewayClassName"], &spec["ingressClassName"], &annotations["kubernetes.io/ingress.class"]]
        .into_iter()
        .any(|class| class == "cilium")
        || spec["controllerName"] == "io.cilium/gateway-controller"
        || spec["controller"] == "cilium.io/ingress-controller"
}

fn counterpart(kind: &str) -> &'static str {
    match kind {
        "CiliumLoadBalancerIPPool" => {
            "create a VipNetwork, with its blocks as the pool (docs/networking/virtual-ips.md)"
        }
        "CiliumL2AnnouncementPolicy" => {
            "leave this object out, because litek8s announces the addresses of every VipNetwork; \
             to choose the interface and the nodes, set interface and nodeSelector in the \
             VipNetwork"
        }
        "CiliumEgressGatewayPolicy" => {
            "litek8s ignores this policy; to route outgoing traffic, see docs/networking/gateways.md"
        }
        _ if kind.contains("BGP") => {
            "create a BgpPeer, and set bgp in a VipNetwork; only VIPs are advertised (docs/networking/bgp.md)"
        }
        _ if kind.ends_with("NetworkPolicy") => {
            "litek8s does not enforce it: write it as a NetworkPolicy or a ClusterNetworkPolicy \
             (docs/networking/network-policy.md)"
        }
        _ => PLUGIN,
    }
}
