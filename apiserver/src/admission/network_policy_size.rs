//! Refuses a NetworkPolicy or ClusterNetworkPolicy that is too large to be enforced. One that is stored already fails
//! closed in the compiler, and can still be labelled and deleted.

use litek8s_crds::policy::exceeded_limit;
use serde_json::Value;

use super::attributes::Attributes;
use crate::response::Failure;

const RESOURCES: [(&str, &str); 2] =
    [("networking.k8s.io", "networkpolicies"), ("policy.networking.k8s.io", "clusternetworkpolicies")];

/// Does nothing where policy is switched off: another program enforces it there, with limits of its own.
pub(super) fn check(attributes: &Attributes<'_>, policy: &Value) -> Result<(), Failure> {
    let resource = attributes.cx.resource;
    if !attributes.cx.network_policy
        || !RESOURCES.contains(&(&*resource.group, &*resource.plural))
        || attributes.old.is_some_and(|old| old["spec"] == policy["spec"])
    {
        return Ok(());
    }
    excess(&policy["spec"]).map_or(Ok(()), |why| Err(attributes.forbidden(why)))
}

/// Counts a spec of either kind as the compiler does.
fn excess(spec: &Value) -> Option<String> {
    let size_of_peer =
        |peer: &Value| list(&peer["networks"]).len().max(1) + list(&peer["ipBlock"]["except"]).len();
    exceeded_limit(list(&spec["ingress"]).iter().chain(list(&spec["egress"])).map(|rule| {
        let peers = list(&rule["from"]).iter().chain(list(&rule["to"])).map(size_of_peer).sum::<usize>();
        (peers, list(&rule["ports"]).len() + list(&rule["protocols"]).len())
    }))
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use litek8s_crds::policy::MAX_ENTRIES;
    use serde_json::json;

    use super::*;

    #[test]
    fn both_kinds_are_counted_up_to_the_limits() {
        let many = |count: usize| vec![json!({}); count];
        let block = |count| json!({"egress": [{"to": [{"ipBlock": {"except": many(count)}}]}]});
        let networks = |count| json!({"egress": [{"to": [{"networks": many(count)}]}]});
        assert_eq!((excess(&block(MAX_ENTRIES - 2)), excess(&networks(MAX_ENTRIES - 1))), (None, None));
        for spec in [block(MAX_ENTRIES - 1), networks(MAX_ENTRIES)] {
            assert!(excess(&spec).unwrap().contains("10001 rules, peers"));
        }
        for field in ["ports", "protocols"] {
            let pairs = |count| json!({"ingress": [{"from": many(100), field: many(count)}]});
            assert_eq!(excess(&pairs(1000)), None);
            assert!(excess(&pairs(1001)).unwrap().contains("100100 pairs"));
        }
    }
}
