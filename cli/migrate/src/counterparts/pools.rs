//! The VipNetworks that replace an address pool of MetalLB or Cilium. Pure.
//!
//! A pool that was limited to some Services never becomes one that hands its addresses to all.

use ipnet::IpNet;
use serde_json::{Value, json};

use crate::json::{items, text};

/// The label that Kubernetes gives to every Namespace.
const NAMESPACE_NAME: &str = "kubernetes.io/metadata.name";
/// The key by which a `serviceSelector` of Cilium selects namespaces.
const CILIUM_NAMESPACE: &str = "io.kubernetes.service.namespace";

/// The names and specifications. A VipNetwork has one address family, so a dual-stack pool needs two.
pub(super) fn networks(name: &str, pool: &Value) -> Vec<(String, Value)> {
    let mut spec = json!({"poolName": name});
    let (namespaces, is_exact) = namespaces(pool);
    if let Some(selector) = namespaces {
        spec["namespaceSelector"] = selector;
    }
    if pool["autoAssign"] == false || pool["disabled"] == true || !is_exact {
        spec["autoAssign"] = false.into();
    }
    let blocks = items(&pool["blocks"]).chain(items(&pool["cidrs"])).filter_map(block);
    let ranges = items(&pool["addresses"]).filter_map(text).map(|range| range.replace(' ', "")).chain(blocks);
    // Both programs ignore the host bits of a network, which the API refuses.
    let ranges =
        ranges.map(|range| range.parse::<IpNet>().map_or(range, |network| network.trunc().to_string()));
    let (six, four): (Vec<String>, Vec<String>) = ranges.partition(|range| range.contains(':'));
    let second = if four.is_empty() { name.to_owned() } else { format!("{name}-ipv6") };
    let families =
        [(name.to_owned(), four), (second, six)].into_iter().filter(|(_, ranges)| !ranges.is_empty());
    let with_pool = |(name, ranges): (String, Vec<String>)| {
        let mut spec = spec.clone();
        spec["pool"] = ranges.into();
        (name, spec)
    };
    families.map(with_pool).collect()
}

/// What to add to the advice for a pool whose limits a VipNetwork cannot have; otherwise empty.
pub(crate) fn caveat(pool: &Value) -> &'static str {
    if namespaces(pool).1 {
        return "";
    }
    "; one namespaceSelector cannot express which Services may use the pool, so each of them has to request it with \
     the annotation netwrangler.dev/network, and others can do so too"
}

fn block(block: &Value) -> Option<String> {
    let range =
        || text(&block["start"]).map(|start| format!("{start}-{}", text(&block["stop"]).unwrap_or(start)));
    text(&block["cidr"]).map(str::to_owned).or_else(range)
}

/// The selector for the namespaces that may use a pool, and whether it allows no more Services than the pool did.
fn namespaces(pool: &Value) -> (Option<Value>, bool) {
    let (allocation, cilium) = (&pool["serviceAllocation"], &pool["serviceSelector"]);
    if cilium.is_object() {
        return of_cilium(cilium);
    }
    let is_for_all = items(&allocation["serviceSelectors"]).next().is_none();
    match (items(&allocation["namespaces"]).as_slice(), items(&allocation["namespaceSelectors"]).as_slice()) {
        ([], []) => (None, is_for_all),
        ([], [selector]) => (Some(selector.clone()), is_for_all),
        (names, []) => {
            let requirement = json!({"key": NAMESPACE_NAME, "operator": "In", "values": names});
            (Some(json!({"matchExpressions": [requirement]})), is_for_all)
        }
        // A namespace needs to match only one of them.
        _ => (None, false),
    }
}

fn of_cilium(selector: &Value) -> (Option<Value>, bool) {
    let labels = selector["matchLabels"].as_object().into_iter().flatten();
    let labels = labels.map(|(key, value)| json!({"key": key, "operator": "In", "values": [value]}));
    let all = labels.chain(items(&selector["matchExpressions"]).cloned());
    let (mut own, others): (Vec<Value>, Vec<Value>) = all.partition(|one| one["key"] == CILIUM_NAMESPACE);
    own.iter_mut().for_each(|requirement| requirement["key"] = NAMESPACE_NAME.into());
    ((!own.is_empty()).then(|| json!({"matchExpressions": own})), others.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pool_keeps_its_limits() {
        let shop =
            json!({"matchExpressions": [{"key": NAMESPACE_NAME, "operator": "In", "values": ["shop"]}]});
        let team = json!({"matchLabels": {"team": "a"}});
        let (none, off) = (Value::Null, json!(false));
        for (mut pool, selector, auto_assign) in [
            (json!({}), &none, &none),
            (json!({"autoAssign": false}), &none, &off),
            (json!({"serviceAllocation": {"namespaces": ["shop"]}}), &shop, &none),
            (json!({"serviceAllocation": {"namespaceSelectors": [team]}}), &team, &none),
            (
                json!({"serviceAllocation": {"namespaces": ["shop"], "namespaceSelectors": [team]}}),
                &none,
                &off,
            ),
            (json!({"serviceAllocation": {"namespaces": ["shop"], "serviceSelectors": [team]}}), &shop, &off),
            (json!({"serviceSelector": {"matchLabels": {CILIUM_NAMESPACE: "shop"}}}), &shop, &none),
            (json!({"serviceSelector": team}), &none, &off),
        ] {
            pool["addresses"] = json!(["192.0.2.41/30"]);
            let [(_, spec)] = &networks("lan", &pool)[..] else { panic!("{pool}") };
            assert_eq!(spec["pool"], json!(["192.0.2.40/30"]));
            assert_eq!((&spec["namespaceSelector"], &spec["autoAssign"]), (selector, auto_assign), "{pool}");
        }
    }
}
