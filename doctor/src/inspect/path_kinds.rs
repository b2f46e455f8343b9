//! The kind of each direct path in the mesh and the reason for it, from what the agents report. Pure.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use litek8s_crds::{NatClass, PathKind, PathState, Unrouted, names};
use serde::Serialize;

use super::links::{State, pairs};
use super::node_state::NodeStates;
use super::paths::{ASK_NODES, Member, Mesh};

/// Why two nodes on a trusted LAN use WireGuard, if no firewall is known to be the cause.
pub(super) const UNANSWERED: &str = "unencrypted probes get no answer";

/// How two nodes reach each other without a relay between them.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Kind {
    pub(super) kind: PathKind,
    /// The kind in a few words.
    pub(super) label: &'static str,
    pub(super) why: String,
    /// Whether the owner could get a better path.
    #[serde(skip)]
    pub(super) is_fallback: bool,
}

/// A pair of nodes whose direct path is of a known kind.
#[derive(Debug, PartialEq, Serialize)]
pub struct DirectPath {
    /// Sorts before `b`.
    a: String,
    b: String,
    #[serde(flatten)]
    kind: Kind,
}

/// All such pairs.
pub fn direct_paths(nodes: &[Arc<Node>], states: &NodeStates) -> Vec<DirectPath> {
    let mesh = Mesh::new(nodes, states);
    let direct = pairs(&mesh).filter(|pair| pair.state == State::Direct).map(|pair| pair.ends);
    direct
        .filter_map(|[a, b]| Some(DirectPath { kind: kind(a, b)?, a: a.name().into(), b: b.name().into() }))
        .collect()
}

/// `None` unless both nodes confirm the path, and one of them reports its kind. If they differ, the worse one counts.
pub(super) fn kind(a: &Member<'_>, b: &Member<'_>) -> Option<Kind> {
    if [a.sees(b), b.sees(a)] != [PathState::Direct; 2] {
        return None;
    }
    let details =
        [(a, b), (b, a)].map(|(own, peer)| Some((own, *own.paths.as_ref()?.peers.get(peer.name())?)));
    let details = || details.iter().flatten();
    let kind = details().map(|(_, detail)| detail.kind).max()?;
    let unrouted =
        |reason| details().find(|(_, detail)| detail.unrouted == Some(reason)).map(|(own, _)| own.name());
    let (firewall, unanswered) = (unrouted(Unrouted::Firewall), unrouted(Unrouted::Unanswered));
    let (label, why) = match (kind, firewall, unanswered) {
        (PathKind::Routed, Some(node), _) => {
            let why = format!(
                "preserved source IPs and the clients of gateways stay in WireGuard, because the firewall of {node} drops \
                 their unencrypted packets; accept incoming and outgoing packets with the mark 0x400/0x400"
            );
            ("routed on the LAN", why)
        }
        (PathKind::Routed, ..) => (
            "routed on the LAN",
            format!("unencrypted, because both have the label {}", names::LABEL_TRUSTED_LAN),
        ),
        (PathKind::Lan, Some(node), _) => {
            let why = format!(
                "the firewall of {node} drops unencrypted connections between pods; let litek8s manage it \
                 (--manage-firewall), or accept forwarded packets from the pod networks"
            );
            ("WireGuard on the LAN", why)
        }
        (PathKind::Lan, _, Some(_)) => ("WireGuard on the LAN", format!("{UNANSWERED}; {ASK_NODES}")),
        (PathKind::Lan, ..) => ("WireGuard on the LAN", "both are on the same network".to_owned()),
        (PathKind::Udp, ..) => {
            ("WireGuard through routers", "they are on different networks, and UDP gets through".to_owned())
        }
        (PathKind::Hairpin, ..) => (
            "WireGuard through their router",
            "they share a public address, and do not reach each other's LAN address".to_owned(),
        ),
        (PathKind::Tls, ..) => {
            let why = match [a, b].into_iter().find(|end| end.nat() == NatClass::UdpBlocked) {
                Some(end) => format!(
                    "the network of {} blocks UDP; allow outgoing traffic to the WireGuard port for a faster path",
                    end.name()
                ),
                None => format!("UDP does not get through; {ASK_NODES}"),
            };
            ("WireGuard over TLS", why)
        }
        (PathKind::Unknown, ..) => return None,
    };
    let is_fallback = kind == PathKind::Tls || kind == PathKind::Lan && firewall.or(unanswered).is_some();
    Some(Kind { kind, label, why, is_fallback })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn described(state: &str, [one, other]: [Value; 2]) -> Option<String> {
        let node = |name: &str, peer: &str, detail: Value| {
            let annotations = json!({
                names::ANNOTATION_WIREGUARD_PUBLIC_KEY: name,
                names::ANNOTATION_WIREGUARD_PEERS: json!({peer: {"state": state}}).to_string(),
                names::ANNOTATION_WIREGUARD_PATHS: json!({"port": 51820, "peers": {peer: detail}}).to_string(),
            });
            let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
            Arc::new(
                serde_json::from_value(
                    json!({"metadata": {"name": name, "annotations": annotations}, "status": status}),
                )
                .unwrap(),
            )
        };
        let nodes = [node("a", "b", one), node("b", "a", other)];
        let found = direct_paths(&nodes, &NodeStates::without_leases(&nodes[..])).pop()?.kind;
        Some(format!("{}: {}", found.label, found.why))
    }

    #[test]
    fn a_working_path_has_the_worse_kind_of_its_two_ends_and_a_reason() {
        let [routed, lan, tls] = ["routed", "lan", "tls"].map(|kind| json!({"kind": kind}));
        let dropping = json!({"kind": "lan", "unrouted": "firewall"});
        for (ends, expected) in [
            ([routed.clone(), routed.clone()], "routed on the LAN: unencrypted"),
            (
                [routed.clone(), json!({"kind": "routed", "unrouted": "firewall"})],
                "routed on the LAN: preserved source IPs and the clients of gateways stay in WireGuard",
            ),
            ([routed, lan.clone()], "WireGuard on the LAN: both are on the same network"),
            ([lan, dropping], "WireGuard on the LAN: the firewall of b drops"),
            ([tls.clone(), Value::Null], "WireGuard over TLS: UDP does not get through"),
        ] {
            let found = described("direct", ends).unwrap();
            assert!(found.starts_with(expected), "{found}");
        }
        assert_eq!(described("unreachable", [tls.clone(), tls]), None);
    }
}
