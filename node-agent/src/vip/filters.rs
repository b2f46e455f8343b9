//! Reads the node's [`Filters`] from the annotations of its VipAddresses and its VipGuard. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::str::FromStr;

use kube::ResourceExt;
use litek8s_crds::{ServicePorts, VipAddress, VipGuard, names};
use litek8s_plan::{Filters, Observed, Vip, VipPorts};

/// The filters that these objects ask for. A VipAddress of a controller that lists no ports is not filtered.
pub(super) fn read<'a>(addresses: impl Iterator<Item = &'a VipAddress>, guard: Option<&VipGuard>) -> Filters {
    let ports = addresses.filter_map(|address| {
        let annotations = address.annotations();
        let service = ServicePorts::parse(annotations.get(names::ANNOTATION_PORTS)?).numbers().collect();
        let others_open =
            annotations.get(names::ANNOTATION_OTHER_PORTS).is_some_and(|value| value == names::OPEN);
        Some((address.spec.virtual_cidr.parse().ok()?, VipPorts { service, others_open }))
    });
    let mut filters = Filters::default();
    filters.ports.extend(ports);
    if let Some(guard) = guard {
        filters
            .pod_networks
            .extend(listed::<ipnet::IpNet>(guard.annotations(), names::ANNOTATION_POD_NETWORKS));
        filters
            .unguarded_pods
            .extend(listed::<IpAddr>(guard.annotations(), names::ANNOTATION_UNGUARDED_PODS));
    }
    filters
}

/// The readable entries of an annotation that separates them by commas.
pub(super) fn listed<T: FromStr>(annotations: &BTreeMap<String, String>, key: &str) -> Vec<T> {
    let entries = annotations.get(key).into_iter().flat_map(|text| text.split(','));
    entries.filter_map(|entry| entry.parse().ok()).collect()
}

/// Adds the ports that the VIPs which are leaving had `before`. They stay closed for as long as their addresses are here.
pub(super) fn keep_leaving(
    mut filters: Filters,
    before: &Filters,
    assigned: &[Vip],
    observed: &Observed,
) -> Filters {
    let present = observed.addresses.keys().map(|key| key.address);
    for vip in present.filter(|vip| !assigned.iter().any(|assigned| assigned.virtual_cidr == *vip)) {
        filters.ports.extend(before.ports.get(&vip).map(|ports| (vip, ports.clone())));
    }
    filters
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn address(cidr: &str, annotations: &Value) -> VipAddress {
        let spec = json!({
            "service": {"namespace": "shop", "name": "web"}, "index": 1, "network": "public", "node": "n1",
            "interface": "eth1", "virtualCIDR": cidr, "gatewayIP": "203.0.113.254",
            "firewallMark": 1, "routeTable": 20_001, "routingPriority": 20_001,
        });
        serde_json::from_value(json!({"metadata": {"annotations": annotations}, "spec": spec})).unwrap()
    }

    #[test]
    fn the_vip_of_an_older_controller_is_not_filtered_and_filters_survive_the_state_file() {
        let open = json!({names::ANNOTATION_PORTS: "UDP/53", names::ANNOTATION_OTHER_PORTS: "open"});
        let addresses = [address("203.0.113.10/24", &json!({})), address("203.0.113.11/24", &open)];
        let filters = read(addresses.iter(), None);
        let ports = VipPorts { service: [(17, 53)].into(), others_open: true };
        assert_eq!(filters.ports, [("203.0.113.11/24".parse().unwrap(), ports)].into());
        assert_eq!(serde_json::from_str::<Filters>(&json!(filters).to_string()).unwrap(), filters);
    }

    #[test]
    fn a_vip_without_the_annotation_is_closed_also_in_the_state_of_0_4_0() {
        let addresses = [address("203.0.113.10/24", &json!({names::ANNOTATION_PORTS: "UDP/53"}))];
        let filters = read(addresses.iter(), None);
        assert!(filters.ports.values().map(|ports| ports.others_open).eq([false]));
        let saved = json!({"ports": {"203.0.113.10/24": {"service": [[17, 53]], "others_open": null}}});
        assert_eq!(serde_json::from_value::<Filters>(saved).unwrap(), filters);
    }
}
