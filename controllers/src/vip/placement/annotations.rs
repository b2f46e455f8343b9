//! The annotations of a VipAddress that follow its Service and the cluster. They are not in its specification, which
//! never changes: a new port must not interrupt the VIP. Pure.

use std::collections::BTreeMap;

use kube::ResourceExt;
use litek8s_crds::{ServicePorts, VipAddress, names};

use super::mdns::Names;
use crate::vip::inputs::{Inputs, Service};

/// How many Services are listed, so that they fit into an object's annotations beside the ports.
const MAX_SHARERS: usize = 256;

/// Annotations by key; `None` is one that must not be there.
pub(crate) type Annotations = BTreeMap<&'static str, Option<String>>;

/// What the VipAddresses of these Services should have: the ports of all, and otherwise what the first Service wants.
/// What is not known is left out.
pub(crate) fn wanted(inputs: &Inputs, services: &[&Service], is_shared: bool) -> Annotations {
    let mut wanted = Annotations::new();
    let Some(first) = services.first().filter(|first| first.ports.is_some()) else { return wanted };
    let ports =
        services.iter().filter_map(|service| service.ports.as_ref()).flat_map(|ports| ports.entries());
    wanted.insert(names::ANNOTATION_PORTS, Some(ServicePorts::new(ports).to_string()));
    let keys = services.iter().take(MAX_SHARERS).map(|one| format!("{}/{}", one.key.namespace, one.key.name));
    wanted.insert(names::ANNOTATION_SHARED_BY, is_shared.then(|| keys.collect::<Vec<_>>().join(",")));
    let other = first
        .other_ports
        .as_ref()
        .map(|value| if value == names::OPEN { names::OPEN } else { names::CLOSED });
    wanted.insert(names::ANNOTATION_OTHER_PORTS, other.map(str::to_owned));
    if let Some(networks) = &inputs.service_networks {
        let listed: Vec<String> = networks.iter().map(ToString::to_string).collect();
        wanted.insert(names::ANNOTATION_SERVICE_CIDRS, (!listed.is_empty()).then(|| listed.join(",")));
    }
    wanted
}

/// The annotations that have to change on an existing VipAddress. `services` has the Services of `inputs` by UID, and
/// `sharers` the UIDs of those that share this address.
pub(crate) fn outdated(
    inputs: &Inputs,
    services: &BTreeMap<&str, &Service>,
    address: &VipAddress,
    sharers: Option<&[String]>,
    mdns: &Names,
) -> Annotations {
    let is_ours = address.labels().get(names::LABEL_MANAGED_BY) == Some(&inputs.manager);
    let owner = address.owner_references().iter().find(|owner| owner.kind == "Service");
    let Some(owner) = owner.filter(|_| is_ours && !address.is_withdrawn()) else {
        return Annotations::new();
    };
    let uids = sharers.unwrap_or(std::slice::from_ref(&owner.uid));
    let users = Vec::from_iter(uids.iter().filter_map(|uid| services.get(uid.as_str()).copied()));
    let mut wanted = wanted(inputs, &users, sharers.is_some());
    if !users.is_empty() {
        wanted.insert(names::ANNOTATION_MDNS_NAMES, mdns.annotation(&address.spec.virtual_cidr));
    }
    wanted.retain(|key, value| address.annotations().get(*key) != value.as_ref());
    wanted
}

/// The remark for a Service whose annotation on other ports has no valid value.
pub(crate) fn mistake(service: &Service) -> Option<String> {
    let value =
        service.other_ports.as_deref().filter(|value| ![names::OPEN, names::CLOSED].contains(value))?;
    let (key, shown) = (names::ANNOTATION_OTHER_PORTS, value.chars().take(40).collect::<String>());
    Some(format!("the annotation {key} is {shown:?}, which is treated as closed: set it to open or closed"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::vip::fixture;

    #[test]
    fn only_annotations_that_differ_and_are_known_are_written() {
        let metadata = json!({
            "labels": {names::LABEL_MANAGED_BY: "us"},
            "annotations": {names::ANNOTATION_PORTS: "TCP/80", names::ANNOTATION_SERVICE_CIDRS: "10.96.0.0/12"},
            "ownerReferences": [{"apiVersion": "v1", "kind": "Service", "name": "web", "uid": "u"}],
        });
        let spec = fixture::address("web", 1, "203.0.113.10", "a").spec;
        let address = VipAddress { metadata: serde_json::from_value(metadata).unwrap(), spec, status: None };
        let mut service = fixture::service("web", &[], &[]);
        service.ports = Some(ServicePorts::new([("TCP", 80)]));
        let mut inputs = Inputs { manager: "us".into(), ..Inputs::default() };
        let changed = |inputs: &Inputs, service: &Service| {
            outdated(inputs, &[("u", service)].into(), &address, None, &Names::default())
        };
        assert_eq!(changed(&inputs, &service), Annotations::new());

        service.ports = Some(ServicePorts::new([("UDP", 53), ("TCP", 80)]));
        service.other_ports = Some("opne".to_owned());
        assert!(mistake(&service).unwrap().contains(r#"is "opne", which is treated as closed"#));
        inputs.service_networks = Some(Vec::new());
        let expected = json!({
            names::ANNOTATION_PORTS: "TCP/80,UDP/53",
            names::ANNOTATION_OTHER_PORTS: "closed",
            names::ANNOTATION_SERVICE_CIDRS: null,
        });
        assert_eq!(json!(changed(&inputs, &service)), expected);
        inputs.manager = "another manager".into();
        assert_eq!(changed(&inputs, &service), Annotations::new());
    }
}
