//! The annotations in which a litek8s server lists what a node has claimed, and does not get until an administrator
//! removes the annotation. No node can change them.

use std::collections::BTreeSet;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;

/// Annotation of a Node: the `InternalIP`s that were in a VipGateway's destination when the node reported them. No
/// gateway exempts them.
pub const ANNOTATION_GATEWAY_ADDRESSES: &str = "litek8s.dev/unconfirmed-for-gateways";
/// Annotation of a Node: the addresses that a VipNetwork had reserved when the node reported them. They can still
/// become VIPs.
pub const ANNOTATION_VIP_ADDRESSES: &str = "litek8s.dev/unconfirmed-for-vips";
/// Annotation of a Node: present if the name that the node chose may be another host's in DNS. Queries for it are
/// forwarded.
pub const ANNOTATION_NAME: &str = "litek8s.dev/unconfirmed-name";

/// What follows the owner's name when the API server or the chart's admission policy refuses a node's WireGuard key.
/// A policy's refusal has no other field, and agents of every release recognize it by these words, so they cannot change.
pub const WIREGUARD_KEY_TAKEN: &str = "has this WireGuard key";

/// The addresses in the value of an annotation, which separates them by commas.
pub fn parse(value: &str) -> BTreeSet<IpAddr> {
    value.split(',').filter_map(|text| text.trim().parse().ok()).collect()
}

/// The addresses that this annotation of a Node lists.
pub fn unconfirmed(node: &Node, annotation: &str) -> BTreeSet<IpAddr> {
    node.annotations().get(annotation).map(|value| parse(value)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_chart_refuses_a_key_with_the_words_that_agents_recognize() {
        let policies = include_str!("../../charts/litek8s/templates/node-policies.yaml");
        // Once for the key of a Node, and once for that of a MeshPeer.
        assert_eq!(policies.matches(WIREGUARD_KEY_TAKEN).count(), 2);
    }
}
