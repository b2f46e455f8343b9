//! What takes the place of MetalLB and kube-vip. Pure.

use k8s_openapi::api::core::v1::{Container, Service};
use litek8s_crds::service_annotations::{
    FOREIGN_ADDRESSES, FOREIGN_POOL, KUBE_VIP_ADDRESSES, SHARING_KEY, first,
};
use serde::Deserialize;
use serde_json::Value;

use crate::report::{Judgement, Verdict};

const PREFIXES: [&str; 3] = ["metallb.io/", "metallb.universe.tf/", "kube-vip.io/"];
/// The annotations that these programs write themselves, without their prefixes.
const RECORDS: [&str; 2] = ["ip-allocated-from-pool", "vipHost"];

/// What a Service needs so that its annotations count, and which of them never do.
pub(crate) fn of_service(service: &Value) -> Option<Judgement> {
    let Service { metadata, spec, .. } = Service::deserialize(service).ok()?;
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
        let followed = followed.join(", ");
        advice.push(format!(
            "a VipNetwork and defaultLoadBalancer: true in the VipConfig are needed for {followed}"
        ));
    }
    if let Some((_, pool)) = first(&metadata, FOREIGN_POOL) {
        advice.push(format!("give that VipNetwork the name or poolName {pool}"));
    }
    let kube_vip = first(&metadata, &[KUBE_VIP_ADDRESSES]).map(|(_, addresses)| addresses);
    if kube_vip == Some("0.0.0.0") {
        advice.push("there are no addresses by DHCP: name one".to_owned());
    } else if kube_vip.is_some() || first(&metadata, SHARING_KEY).is_some() {
        advice.push(
            "sharing with another namespace needs shareAcrossNamespaces: true in the VipNetwork".to_owned(),
        );
    }
    if let Some(class) =
        spec.load_balancer_class.filter(|class| class.contains("metallb") || is_theirs(class))
    {
        advice.push(format!("the loadBalancerClass {class} is not served: remove it"));
    }
    if !ignored.is_empty() {
        advice.push(format!("only MetalLB or kube-vip reads {}", ignored.join(", ")));
    }
    (!advice.is_empty()).then(|| (Verdict::Note, advice.join("; ")))
}

/// The counterpart of a kind of the group `metallb.io`.
pub(crate) fn of_metallb(kind: &str) -> Option<Judgement> {
    let instead = match kind {
        "IPAddressPool" => "make a VipNetwork of this name, with the addresses as its pool",
        "L2Advertisement" => "a VipNetwork announces its addresses, and has interface and nodeSelector",
        "BGPPeer" => "make a BgpPeer",
        "BGPAdvertisement" | "Community" => "set bgp in the VipNetwork",
        "BFDProfile" => "there is no BFD: shorten the BgpPeer's hold time",
        _ => return None,
    };
    Some((Verdict::Note, format!("without MetalLB, {instead} (docs/how-to/migration.md)")))
}

/// The counterparts of what a container of kube-vip has enabled.
pub(crate) fn of_container(container: &Container) -> Option<Judgement> {
    container.image.as_ref().filter(|image| image.contains("kube-vip"))?;
    let variable = |name: &str| container.env.iter().flatten().find(|it| it.name == name)?.value.as_deref();
    let address = variable("address").or(variable("vip_address")).unwrap_or("ADDRESS");
    let counterparts = [
        ("cp_enable", format!("give the servers --api-vip {address}")),
        ("svc_enable", "make a VipNetwork for the Services".to_owned()),
        ("bgp_enable", "make a BgpPeer, which gets only the addresses of Services".to_owned()),
    ];
    let enabled = counterparts.into_iter().filter(|(name, _)| variable(name) == Some("true"));
    let advice: Vec<String> = enabled.map(|(_, instead)| instead).collect();
    (!advice.is_empty()).then(|| (Verdict::Note, format!("in place of kube-vip, {}", advice.join("; "))))
}
