//! The Service `kube-dns`, at whose address every node answers DNS itself. It has no endpoints.

use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_store::{Claim, GroupResource, ObjectKey, View};
use serde_json::json;

use super::{Merge, Wanted};
use crate::strategy::IP_SPACE;

const NAMESPACE: &str = "kube-system";
const NAME: &str = "kube-dns";
/// The position of its address in a range, as in kubeadm and k3s.
const POSITION: usize = 10;

/// The Service with one address of each range, unless it exists or the primary range is full.
pub(super) fn service(ranges: &[IpNet], view: &View) -> Option<Wanted> {
    if view.get(&ObjectKey::new(GroupResource::new("", "services"), NAMESPACE, NAME)).is_some() {
        return None;
    }
    let is_free = |address: &IpAddr| view.claim_holder(&Claim::new(IP_SPACE, &address.to_string())).is_none();
    let mut addresses: Vec<IpAddr> = ranges.iter().map_while(|range| address(range, is_free)).collect();
    addresses.dedup_by_key(|address| address.is_ipv4());
    addresses.truncate(2);
    let families: Vec<&str> =
        addresses.iter().map(|address| if address.is_ipv4() { "IPv4" } else { "IPv6" }).collect();
    let port = |name, protocol| json!({"name": name, "port": 53, "protocol": protocol, "targetPort": 53});
    let labels = json!({
        "k8s-app": NAME,
        // Service proxies leave its address alone.
        "service.kubernetes.io/service-proxy-name": "litek8s-dns",
    });
    let object = json!({
        "metadata": {"name": NAME, "namespace": NAMESPACE, "labels": labels},
        "spec": {
            "clusterIP": addresses.first()?,
            "clusterIPs": addresses,
            "internalTrafficPolicy": "Cluster",
            "ipFamilies": families,
            "ipFamilyPolicy": if addresses.len() == 1 { "SingleStack" } else { "PreferDualStack" },
            "ports": [port("dns", "UDP"), port("dns-tcp", "TCP")],
            "sessionAffinity": "None",
            "type": "ClusterIP",
        },
        "status": {"loadBalancer": {}},
    });
    Some(Wanted { group: "", version: "v1", plural: "services", object, merge: Merge::Keep })
}

/// The tenth address; if a Service of an older cluster has it, the next free one; in a tiny range, an earlier one. The
/// first is left to the Service `kubernetes`.
fn address(range: &IpNet, is_free: impl Fn(&IpAddr) -> bool) -> Option<IpAddr> {
    let hosts = || range.hosts().filter(|address| *address != range.network());
    hosts().skip(POSITION - 1).chain(hosts().take(POSITION - 1).skip(1)).find(is_free)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_is_the_tenth_or_else_a_free_one() {
        let cases: [(&str, &[&str], Option<&str>); 5] = [
            ("10.43.0.0/16", &[], Some("10.43.0.10")),
            ("fd00:43::/108", &[], Some("fd00:43::a")),
            ("10.43.0.0/16", &["10.43.0.10", "10.43.0.11"], Some("10.43.0.12")),
            ("10.43.0.0/29", &[], Some("10.43.0.2")),
            ("10.43.0.0/30", &["10.43.0.2"], None),
        ];
        for (range, taken, expected) in cases {
            let found =
                address(&range.parse().unwrap(), |address| !taken.contains(&address.to_string().as_str()));
            assert_eq!(found.map(|address| address.to_string()).as_deref(), expected, "{range}");
        }
    }
}
