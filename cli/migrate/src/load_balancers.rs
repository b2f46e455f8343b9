//! What takes the place of MetalLB, kube-vip and the load balancers of k3s and Cilium. Pure.

use k8s_openapi::api::core::v1::{Container, Service};
use litek8s_crds::load_balancer::requests_address;
use litek8s_crds::service_annotations::{
    FOREIGN_ADDRESSES, FOREIGN_POOL, KUBE_VIP_ADDRESSES, SHARING_KEY, first,
};
use serde::Deserialize;
use serde_json::Value;

use crate::counterparts::pool_caveat;
use crate::report::{Judgement, Verdict};

const PREFIXES: [&str; 3] = ["metallb.io/", "metallb.universe.tf/", "kube-vip.io/"];
/// The annotations that these programs write themselves, without their prefixes.
const RECORDS: [&str; 2] = ["ip-allocated-from-pool", "vipHost"];
/// Labels and annotations that are not read, and what to use.
const UNREAD: [(&str, &str); 5] = [
    ("lbipam.cilium.io/ips", "netwrangler.dev/addresses, with a VipNetwork"),
    ("io.cilium/lb-ipam-ips", "netwrangler.dev/addresses, with a VipNetwork"),
    ("lbipam.cilium.io/sharing-key", "netwrangler.dev/allow-shared-ip"),
    ("io.cilium/lb-ipam-sharing-key", "netwrangler.dev/allow-shared-ip"),
    (
        "svccontroller.k3s.cattle.io/lbpool",
        "a VipNetwork with a nodeSelector; otherwise all nodes open the Service's ports",
    ),
];

/// What a Service needs so that its annotations count, and which of them never do.
pub(crate) fn of_service(service: &Value) -> Option<Judgement> {
    let service = Service::deserialize(service).ok()?;
    let requests_address = requests_address(&service);
    let Service { metadata, spec, .. } = service;
    let spec = spec.filter(|spec| spec.type_.as_deref() == Some("LoadBalancer"))?;
    let is_theirs = |name: &str| PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    let keys = metadata.annotations.iter().flatten().map(|(key, _)| key.as_str());
    let (mut followed, ignored): (Vec<&str>, Vec<&str>) =
        keys.filter(|key| is_theirs(key) && !RECORDS.iter().any(|record| key.ends_with(record))).partition(
            |key| [FOREIGN_ADDRESSES, FOREIGN_POOL, SHARING_KEY].concat().iter().any(|known| known == key),
        );
    followed
        .extend(spec.load_balancer_ip.as_ref().filter(|ip| !ip.is_empty()).map(|_| "spec.loadBalancerIP"));
    let mut advice = Vec::new();
    if !followed.is_empty() {
        // A sharing key alone asks for no address.
        let other =
            if requests_address { "a VipConfig" } else { "defaultLoadBalancer: true in the VipConfig" };
        advice.push(format!("a VipNetwork and {other} are needed for {}", followed.join(", ")));
    }
    if let Some((_, pool)) = first(&metadata, FOREIGN_POOL) {
        advice.push(format!("give that VipNetwork the name or poolName {pool}"));
    }
    let kube_vip = first(&metadata, &[KUBE_VIP_ADDRESSES]).map(|(_, addresses)| addresses);
    if kube_vip == Some("0.0.0.0") {
        advice.push("addresses cannot be requested by DHCP: specify a fixed address".to_owned());
    } else if kube_vip.is_some() || first(&metadata, SHARING_KEY).is_some() {
        advice.push(
            "sharing with another namespace needs shareAcrossNamespaces: true in the VipNetwork".to_owned(),
        );
    }
    if let Some(class) = spec
        .load_balancer_class
        .filter(|class| class.contains("metallb") || class.starts_with("io.cilium/") || is_theirs(class))
    {
        advice.push(format!("the loadBalancerClass {class} is not supported: remove it"));
    }
    for (key, instead) in UNREAD {
        if metadata.labels.iter().chain(&metadata.annotations).any(|all| all.contains_key(key)) {
            advice.push(format!("{key} is not read: use {instead}"));
        }
    }
    if !ignored.is_empty() {
        advice.push(format!("only MetalLB or kube-vip reads {}", ignored.join(", ")));
    }
    (!advice.is_empty()).then(|| (Verdict::Note, advice.join("; ")))
}

/// The counterpart of a kind of the group `metallb.io`.
pub(crate) fn of_metallb(kind: &str, spec: &Value) -> Option<Judgement> {
    let instead = match kind {
        "IPAddressPool" => "create a VipNetwork with this name, and use the addresses as its pool",
        "L2Advertisement" => {
            "leave this object out, because litek8s announces the addresses of every VipNetwork; \
             to choose the interface and the nodes, set interface and nodeSelector in the \
             VipNetwork"
        }
        "BGPPeer" => "create a BgpPeer",
        "BGPAdvertisement" | "Community" => "set bgp in the VipNetwork",
        "BFDProfile" => "BFD is not supported: shorten the BgpPeer's hold time",
        _ => return None,
    };
    let caveat = if kind == "IPAddressPool" { pool_caveat(spec) } else { "" };
    Some((Verdict::Note, format!("without MetalLB, {instead}{caveat} (docs/install/migration.md)")))
}

/// The counterparts of what a container of kube-vip has enabled.
pub(crate) fn of_container(container: &Container) -> Option<Judgement> {
    container.image.as_ref().filter(|image| image.contains("kube-vip"))?;
    let variable = |name: &str| container.env.iter().flatten().find(|it| it.name == name)?.value.as_deref();
    let words: Vec<&str> =
        container.command.iter().chain(&container.args).flatten().map(String::as_str).collect();
    let flag = |name: &str| {
        let mut parts = words.iter().flat_map(|word| word.splitn(2, '='));
        parts.find(|part| *part == name).map(|_| parts.next().unwrap_or_default())
    };
    let address = variable("address")
        .or(variable("vip_address"))
        .or(flag("--address"))
        .or(flag("--vip"))
        .unwrap_or("ADDRESS");
    let counterparts = [
        ("cp_enable", "--controlplane", format!("start the servers with --api-vip {address}")),
        ("svc_enable", "--services", "create a VipNetwork for the Services".to_owned()),
        (
            "bgp_enable",
            "--bgp",
            "create a BgpPeer; only the addresses of Services are advertised to it".to_owned(),
        ),
    ];
    let enabled = counterparts.into_iter().filter(|(name, switch, _)| {
        variable(name) == Some("true") || flag(switch).is_some_and(|next| next != "false")
    });
    let advice: Vec<String> = enabled.map(|(_, _, instead)| instead).collect();
    (!advice.is_empty()).then(|| (Verdict::Note, format!("in place of kube-vip, {}", advice.join("; "))))
}
