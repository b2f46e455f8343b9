//! The objects that replace the address pools and BGP peers of MetalLB and Cilium. Pure.

use litek8s_manifests::Object;
use serde_json::{Value, json};

use crate::json::{items, text};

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
        "IPAddressPool" if spec["autoAssign"] == false => Vec::new(),
        "IPAddressPool" => {
            networks(name, items(&spec["addresses"]).filter_map(text).map(|range| range.replace(' ', "")))
        }
        "CiliumLoadBalancerIPPool" => {
            networks(name, items(&spec["blocks"]).chain(items(&spec["cidrs"])).filter_map(block))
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

fn block(block: &Value) -> Option<String> {
    let range =
        || text(&block["start"]).map(|start| format!("{start}-{}", text(&block["stop"]).unwrap_or(start)));
    text(&block["cidr"]).map(str::to_owned).or_else(range)
}

/// A VipNetwork has one address family.
fn networks(name: &str, ranges: impl Iterator<Item = String>) -> Vec<Value> {
    let (six, four): (Vec<String>, Vec<String>) = ranges.partition(|range| range.contains(':'));
    let second = if four.is_empty() { name.to_owned() } else { format!("{name}-ipv6") };
    let pools = [(name, four), (&second, six)].into_iter().filter(|(_, pool)| !pool.is_empty());
    pools
        .map(|(own_name, pool)| own("VipNetwork", own_name, &json!({"pool": pool, "poolName": name})))
        .collect()
}

fn peers(name: &str, spec: &Value, routers: &str, neighbours: &str) -> Vec<Value> {
    let all =
        items(&spec[routers]).flat_map(|router| items(&router[neighbours]).map(move |one| (router, one)));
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
