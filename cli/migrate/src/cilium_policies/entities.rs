//! The counterparts of Cilium's `fromEntities` and `toEntities`, and how each differs from its original. Pure.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::json::items;
use crate::labels::CONTROL_PLANE;

const ANY_IPV4: &str = "0.0.0.0/0";
const ANY_IPV6: &str = "::/0";
/// The default of `--cluster-cidr`. There is none for IPv6, so all of its private addresses are left out.
const PODS_IPV4: &str = "10.42.0.0/16";
const PODS_IPV6: &str = "fc00::/7";

const FROM_HOST: &str = "`host` needs no rule, because a pod's own node may always connect to it";
const FROM_SERVERS: &str = "`kube-apiserver` needs no ingress rule, because webhooks and proxy requests arrive from the pod's own node";
const FROM_CLUSTER: &str = "`cluster` admits only pods, so add an ipBlock if other nodes have to connect";
const FROM_WORLD: &str = "`world` also admits the nodes, and any pod outside of the `except` ranges, so set those to \
 your cluster-cidr; a Service must preserve its clients' source IP";
const TO_NODES: &str =
    "`host` or `remote-node` alone allows more than before, because the rule matches every node";
const TO_SERVERS: &str =
    "`kube-apiserver` matches only the servers that are nodes, so add the addresses of any others";
const TO_WORLD: &str = "`world` also allows a server that is not a node";

/// What the entities of one rule become. Without any peer, the rule has to be left out: an empty one would allow all.
#[derive(Default)]
pub(super) struct Peers {
    /// For a NetworkPolicy.
    pub(super) plain: Vec<Value>,
    /// For a ClusterNetworkPolicy, which alone can select nodes.
    pub(super) nodes: Vec<Value>,
    /// The networks that may be reached, except for pods and nodes.
    pub(super) outside: BTreeSet<&'static str>,
    pub(super) differences: Vec<&'static str>,
}

/// The error is the entity that has no counterpart.
pub(super) fn convert(list: &Value, is_ingress: bool) -> Result<Peers, String> {
    let names = BTreeSet::from_iter(items(list).map(|name| name.as_str().unwrap_or_default()));
    let (has, mut peers) = (|name: &str| names.contains(name), Peers::default());
    if has("all") || (has("world") && has("cluster")) {
        peers.plain.extend([ANY_IPV4, ANY_IPV6].map(|cidr| json!({"ipBlock": {"cidr": cidr}})));
        return Ok(peers);
    }
    let has_all_nodes = has("cluster") || (has("host") && has("remote-node"));
    for &name in &names {
        let difference = match (name, is_ingress) {
            // These are Cilium's own endpoints, or none at all.
            ("health" | "init" | "none", _) => None,
            ("host", true) => Some(FROM_HOST),
            ("kube-apiserver", true) => Some(FROM_SERVERS),
            ("remote-node", true) if has("cluster") || has("world") => None,
            ("cluster", _) => {
                peers.plain.push(json!({"namespaceSelector": {}}));
                is_ingress.then_some(FROM_CLUSTER)
            }
            ("host" | "remote-node", false) => (!has_all_nodes).then_some(TO_NODES),
            ("kube-apiserver", false) => Some(TO_SERVERS),
            ("world" | "world-ipv4" | "world-ipv6", _) => {
                Some(if is_ingress { FROM_WORLD } else { TO_WORLD })
            }
            _ => return Err(name.to_owned()),
        };
        peers.differences.extend(difference);
    }
    let families = [("world-ipv4", ANY_IPV4, PODS_IPV4), ("world-ipv6", ANY_IPV6, PODS_IPV6)];
    for (_, any, pods) in families.into_iter().filter(|(name, ..)| has("world") || has(name)) {
        if is_ingress {
            peers.plain.push(json!({"ipBlock": {"cidr": any, "except": [pods]}}));
        } else {
            peers.outside.insert(any);
        }
    }
    if !is_ingress && ["cluster", "host", "remote-node"].into_iter().any(has) {
        peers.nodes.push(json!({"nodes": {}}));
    } else if !is_ingress && has("kube-apiserver") {
        peers
            .nodes
            .push(json!({"nodes": {"matchExpressions": [{"key": CONTROL_PLANE, "operator": "Exists"}]}}));
    }
    Ok(peers)
}
