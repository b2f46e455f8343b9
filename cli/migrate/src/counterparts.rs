//! The objects that replace the address pools and BGP peers of MetalLB and Cilium. Pure.

mod pools;

use litek8s_manifests::{Object, footprint};
use serde_json::{Value, json};

use crate::json::{items, text};
pub(crate) use pools::caveat as pool_caveat;

const MAX_COPIED_BYTES: usize = 1 << 20;

/// Advice followed by the objects to apply. Without objects it is only the advice.
pub(crate) fn with_objects(advice: &str, objects: &[Value]) -> String {
    let documents = Vec::from_iter(objects.iter().filter_map(|object| serde_saphyr::to_string(object).ok()));
    if documents.is_empty() {
        advice.to_owned()
    } else {
        format!("{advice}:\n{}", documents.join("---\n").trim_end())
    }
}

/// Empty for other kinds, and if a field that is needed is missing.
pub(crate) fn of(object: &Object) -> Vec<Value> {
    let (name, spec) = (object.name.as_str(), &object.content["spec"]);
    match object.kind.kind.as_str() {
        "IPAddressPool" | "CiliumLoadBalancerIPPool" => {
            pools::networks(name, spec).iter().map(|(name, spec)| own("VipNetwork", name, spec)).collect()
        }
        "BGPPeer" => Vec::from_iter(peer(name, spec, &spec["myASN"], &Value::Null)),
        "CiliumBGPClusterConfig" => peers(name, spec, "bgpInstances", "peers"),
        "CiliumBGPPeeringPolicy" => peers(name, spec, "virtualRouters", "neighbors"),
        _ => Vec::new(),
    }
}

fn own(kind: &str, name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "netwrangler.dev/v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

fn peers(name: &str, spec: &Value, routers: &str, neighbours: &str) -> Vec<Value> {
    let all =
        items(&spec[routers]).flat_map(|router| items(&router[neighbours]).map(move |one| (router, one)));
    // Each BgpPeer has a copy of the name and the selector.
    if all.clone().count().saturating_mul(name.len() + footprint(&spec["nodeSelector"])) > MAX_COPIED_BYTES {
        return Vec::new();
    }
    let convert = |((router, one), number): ((&Value, &Value), u32)| {
        peer(&format!("{name}-{number}"), one, &router["localASN"], &spec["nodeSelector"])
    };
    all.zip(1..).filter_map(convert).collect()
}

fn peer(name: &str, peer: &Value, local_asn: &Value, nodes: &Value) -> Option<Value> {
    let address = text(&peer["peerAddress"])?.split('/').next()?;
    let mut spec =
        json!({"address": address, "peerASN": peer["peerASN"].as_u64()?, "localASN": local_asn.as_u64()?});
    let nodes = match items(&peer["nodeSelectors"]).as_slice() {
        [] => nodes,
        [one] => one,
        // A BgpPeer has one selector.
        _ => return None,
    };
    for (field, value) in [("port", &peer["peerPort"]), ("nodeSelector", nodes)] {
        if !value.is_null() {
            spec[field] = value.clone();
        }
    }
    // The password itself is never printed.
    if ["password", "passwordSecret", "authSecretRef"].iter().any(|field| !peer[field].is_null()) {
        spec["passwordKey"] = name.into();
    }
    Some(own("BgpPeer", name, &spec))
}
