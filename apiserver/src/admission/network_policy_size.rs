//! Refuses a NetworkPolicy or ClusterNetworkPolicy that is too large to be enforced. One that is stored already fails
//! closed in the compiler, and can still be labelled and deleted.

use k8s_openapi::api::networking::v1::NetworkPolicySpec;
use litek8s_crds::policy::{ClusterNetworkPolicySpec, cluster_policy_excess, policy_excess};
use serde::Deserialize;
use serde_json::Value;

use super::attributes::Attributes;
use crate::response::Failure;

/// Does nothing where policy is switched off: another program enforces it there, with limits of its own.
pub(super) fn check(attributes: &Attributes<'_>, policy: &Value) -> Result<(), Failure> {
    let resource = attributes.cx.resource;
    let excess: fn(&Value) -> Option<String> = match (&*resource.group, &*resource.plural) {
        ("networking.k8s.io", "networkpolicies") => of_policy,
        ("policy.networking.k8s.io", "clusternetworkpolicies") => of_cluster_policy,
        _ => return Ok(()),
    };
    if !attributes.cx.network_policy || attributes.old.is_some_and(|old| old["spec"] == policy["spec"]) {
        return Ok(());
    }
    excess(&policy["spec"]).map_or(Ok(()), |why| Err(attributes.forbidden(why)))
}

fn of_policy(spec: &Value) -> Option<String> {
    policy_excess(&NetworkPolicySpec::deserialize(spec).ok()?)
}

/// A spec that cannot be decoded has no size: it fails closed in the compiler.
fn of_cluster_policy(spec: &Value) -> Option<String> {
    cluster_policy_excess(&ClusterNetworkPolicySpec::deserialize(spec).ok()?)
}

#[cfg(test)]
mod tests {
    use litek8s_crds::policy::MAX_ENTRIES;
    use serde_json::json;

    use super::*;

    #[test]
    fn both_kinds_are_counted_up_to_the_limits() {
        let ranges = |count: usize| vec!["10.0.0.0/9"; count];
        let block = |count| {
            of_policy(
                &json!({"egress": [{"to": [{"ipBlock": {"cidr": "10.0.0.0/8", "except": ranges(count)}}]}]}),
            )
        };
        let networks = |count| of_cluster_policy(&json!({"egress": [{"to": [{"networks": ranges(count)}]}]}));
        assert_eq!((block(MAX_ENTRIES - 2), networks(MAX_ENTRIES - 1)), (None, None));
        for excess in [block(MAX_ENTRIES - 1), networks(MAX_ENTRIES)] {
            assert!(excess.unwrap().contains("10001 rules, peers"));
        }
        let many = |count: usize| vec![json!({}); count];
        let pairs = |field: &str, count| json!({"ingress": [{"from": many(100), field: many(count)}]});
        assert_eq!(of_policy(&pairs("ports", 1000)), None);
        assert_eq!(of_cluster_policy(&pairs("protocols", 1000)), None);
        for excess in [of_policy(&pairs("ports", 1001)), of_cluster_policy(&pairs("protocols", 1001))] {
            assert!(excess.unwrap().contains("100100 pairs"));
        }
    }
}
