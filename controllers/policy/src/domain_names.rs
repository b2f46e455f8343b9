//! Which nodes can enforce `domainNames`. A node has to see the answers to its pods' DNS queries for that.
//!
//! # Reasons: Network policies
//!
//! - `DomainNamesUnsupported`: A node does not answer its pods' DNS queries, so domain names match nothing there.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Node;
use litek8s_crds::client_address::has_standalone_agent;

use crate::Problem;

/// The condition that is true while the agent answers its pods' DNS queries.
const DNS_READY: &str = "DNSReady";

/// Why a node cannot enforce domain names; `None` if it can.
pub(crate) fn obstacle(node: &Node) -> Option<&'static str> {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let answers = conditions.any(|condition| condition.type_ == DNS_READY && condition.status == "True");
    if !has_standalone_agent(node) {
        return Some("it runs a kubelet, so litek8s does not see its pods' DNS queries");
    }
    (!answers).then_some("it does not answer its pods' DNS queries (see its condition DNSReady)")
}

/// The problem of a policy with domain names that selects pods on these nodes.
pub(crate) fn problem(
    nodes: &BTreeSet<String>,
    obstacles: &BTreeMap<String, &'static str>,
) -> Option<Problem> {
    let mut unable = obstacles.iter().filter(|(node, _)| nodes.contains(*node));
    let (node, why) = unable.next()?;
    let others = match unable.count() {
        0 => String::new(),
        more => format!("; {more} more of the policy's nodes cannot enforce them either"),
    };
    let message = format!("domainNames match nothing on Node {node}, because {why}{others}");
    Some(Problem { reason: "DomainNamesUnsupported", message })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_an_agent_that_answers_dns_enforces_names() {
        for (version, dns, expected) in [
            ("v1.37.0+0.4.0-litek8s", "True", None),
            ("v1.37.0+0.4.0-litek8s", "False", Some("DNSReady")),
            ("v1.34.3", "True", Some("kubelet")),
        ] {
            let status = json!({"nodeInfo": {"kubeletVersion": version}, "conditions": [{"type": DNS_READY, "status": dns}]});
            let found = obstacle(&serde_json::from_value(json!({"status": status})).unwrap());
            assert_eq!(found.is_some(), expected.is_some(), "{version} {dns}");
            assert!(found.unwrap_or_default().contains(expected.unwrap_or_default()), "{found:?}");
        }
    }
}
