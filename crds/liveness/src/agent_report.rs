//! Everything that an agent reports in its Lease, and the annotations that carry it. Agents, servers and controllers
//! of different releases run together, so the annotations' names and formats never change.

use std::collections::{BTreeMap, BTreeSet};

use litek8s_crds::attachment::{self, AttachmentReports};
use litek8s_crds::{BgpSession, Finding, GatewayOnNode, Takeovers, names};
use litek8s_protocol::failover;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::report;

/// The report of one agent. A field is `None` if the agent has not determined it yet, or is too old to report it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AgentReport {
    /// Whether the agent has configured its node as the API demands.
    pub is_ready: bool,
    /// The nodes whose VIPs it monitors, and which have failed.
    pub monitored: MonitorReport,
    /// Its peers in the mesh.
    pub peers: PeerReport,
    /// The VIPs that its node holds as a successor.
    pub takeovers: Option<Takeovers>,
    /// The VipNetworks that its node cannot serve, each with the reason.
    pub unavailable_networks: Option<BTreeMap<String, Finding>>,
    /// What it observes on the interface of each VipNetwork.
    pub attachments: Option<AttachmentReports>,
    /// The state of each VipGateway on its node.
    pub gateways: Option<BTreeMap<String, GatewayOnNode>>,
    /// Its session with each BgpPeer.
    pub bgp_sessions: Option<BTreeMap<String, BgpSession>>,
    /// The problems on its node that an administrator should look at.
    pub findings: Option<Vec<Finding>>,
}

/// The result of an agent's ARP and NDP probes for the VIPs of other nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MonitorReport {
    /// The nodes whose VIPs do not answer, including the absent nodes.
    pub unreachable: BTreeSet<String>,
    /// The nodes that have just stopped answering for any address while the router answered.
    pub absent: BTreeSet<String>,
}

/// An agent's view of its peers in the mesh. A missing list is no evidence.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerReport {
    /// The peers that its node does not reach, including the absent peers.
    pub unreachable: Option<BTreeSet<String>>,
    /// The peers that are silent on a shared LAN on which another host answers.
    pub absent: Option<BTreeSet<String>>,
    /// The peers that were last seen on a LAN of its node, whether or not they answer now.
    pub on_lan: Option<BTreeSet<String>>,
}

impl AgentReport {
    /// Reads the annotations of a Lease. A malformed annotation counts as missing, and does not affect the others.
    pub fn decode(annotations: &BTreeMap<String, String>) -> Self {
        let text = |name: &str| annotations.get(name).map(String::as_str);
        let nodes = |name: &str| -> Option<BTreeSet<String>> {
            Some(report::names(text(name)?).map(str::to_owned).collect())
        };
        let unreachable = nodes(names::ANNOTATION_UNREACHABLE).unwrap_or_default();
        // After a downgrade, an agent that does not know this annotation leaves an outdated value in the Lease.
        let absent = &nodes(names::ANNOTATION_ABSENT).unwrap_or_default() & &unreachable;
        Self {
            is_ready: annotations.contains_key(names::ANNOTATION_AGENT_READY),
            monitored: MonitorReport { unreachable, absent },
            peers: PeerReport {
                unreachable: nodes(failover::ANNOTATION_UNREACHABLE_PEERS),
                absent: nodes(failover::ANNOTATION_ABSENT_PEERS),
                on_lan: nodes(failover::ANNOTATION_LAN_PEERS),
            },
            takeovers: text(names::ANNOTATION_TAKEN_OVER).map(Takeovers::parse),
            unavailable_networks: text(names::ANNOTATION_NETWORKS).and_then(from_json),
            attachments: text(attachment::ANNOTATION).and_then(from_json),
            gateways: text(names::ANNOTATION_GATEWAYS).and_then(from_json),
            bgp_sessions: text(names::ANNOTATION_BGP_SESSIONS).and_then(from_json),
            findings: text(names::ANNOTATION_FINDINGS).and_then(from_json),
        }
    }

    /// The annotations as a merge patch, in which `None` removes an annotation.
    ///
    /// An agent that has just started removes what its predecessor reported about readiness and failed peers. It
    /// leaves the other annotations until it knows better: without its gateways, for example, the controller would
    /// delete their routes.
    pub fn encode(&self) -> BTreeMap<&'static str, Option<String>> {
        let replaced = [
            (names::ANNOTATION_AGENT_READY, self.is_ready.then(|| "true".to_owned())),
            (names::ANNOTATION_UNREACHABLE, Some(join(&self.monitored.unreachable))),
            (names::ANNOTATION_ABSENT, Some(join(&self.monitored.absent))),
            (failover::ANNOTATION_UNREACHABLE_PEERS, self.peers.unreachable.as_ref().map(join)),
            (failover::ANNOTATION_ABSENT_PEERS, self.peers.absent.as_ref().map(join)),
        ];
        let kept_until_known = [
            (failover::ANNOTATION_LAN_PEERS, self.peers.on_lan.as_ref().map(join)),
            (names::ANNOTATION_TAKEN_OVER, self.takeovers.as_ref().map(Takeovers::to_string)),
            (names::ANNOTATION_NETWORKS, self.unavailable_networks.as_ref().and_then(to_json)),
            (attachment::ANNOTATION, self.attachments.as_ref().and_then(to_json)),
            (names::ANNOTATION_GATEWAYS, self.gateways.as_ref().and_then(to_json)),
            (names::ANNOTATION_BGP_SESSIONS, self.bgp_sessions.as_ref().and_then(to_json)),
            (names::ANNOTATION_FINDINGS, self.findings.as_ref().and_then(to_json)),
        ];
        replaced.into_iter().chain(kept_until_known.into_iter().filter(|(_, text)| text.is_some())).collect()
    }
}

fn join(nodes: &BTreeSet<String>) -> String {
    nodes.iter().map(String::as_str).collect::<Vec<_>>().join(",")
}

fn from_json<T: DeserializeOwned>(text: &str) -> Option<T> {
    serde_json::from_str(text).ok()
}

fn to_json<T: Serialize>(value: &T) -> Option<String> {
    serde_json::to_string(value).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All annotations, in the format of release 0.4.0.
    const RELEASED: [(&str, &str); 12] = [
        ("litek8s.dev/absent-peers", "b"),
        ("litek8s.dev/lan-peers", "b,c"),
        ("litek8s.dev/unreachable-peers", "b,d"),
        ("netwrangler.dev/absent", "b"),
        ("netwrangler.dev/agent-ready", "true"),
        (
            "netwrangler.dev/attachments",
            r#"{"home":{"interface":"eth0","gateway":"192.0.2.1","addressing":"InNetwork","router":"Silent","forwards":true}}"#,
        ),
        ("netwrangler.dev/bgp-sessions", r#"{"tor":{"established":true,"restartTimeSeconds":120}}"#),
        ("netwrangler.dev/findings", r#"[{"reason":"Undone","message":"why"}]"#),
        ("netwrangler.dev/gateways", r#"{"vpn":{"applied":"172.30.0.0/16"}}"#),
        ("netwrangler.dev/networks", r#"{"dmz":{"reason":"NoCarrier","message":"why"}}"#),
        ("netwrangler.dev/taken-over", "192.0.2.10=uid-1,192.0.2.11=uid-2"),
        ("netwrangler.dev/unreachable", "b,c"),
    ];

    fn decode(pairs: &[(&str, &str)]) -> AgentReport {
        AgentReport::decode(&pairs.iter().map(|&(name, text)| (name.to_owned(), text.to_owned())).collect())
    }

    #[test]
    fn a_released_report_is_encoded_to_the_same_bytes() {
        let report = decode(&RELEASED);
        assert_eq!(report.encode(), RELEASED.map(|(name, text)| (name, Some(text.to_owned()))).into());
        assert_eq!(Vec::from_iter(&report.monitored.unreachable), ["b", "c"]);
        assert_eq!(Vec::from_iter(&report.peers.unreachable.unwrap()), ["b", "d"]);
    }

    #[test]
    fn a_new_agent_removes_only_the_readiness_and_failures_that_its_predecessor_reported() {
        let expected = [
            ("litek8s.dev/absent-peers", None),
            ("litek8s.dev/unreachable-peers", None),
            ("netwrangler.dev/absent", Some(String::new())),
            ("netwrangler.dev/agent-ready", None),
            ("netwrangler.dev/unreachable", Some(String::new())),
        ];
        assert_eq!(AgentReport::default().encode(), expected.into());
    }

    #[test]
    fn a_malformed_annotation_counts_as_missing() {
        let report = decode(&[&RELEASED[..], &[("netwrangler.dev/gateways", "nonsense")]].concat());
        assert_eq!(report, AgentReport { gateways: None, ..decode(&RELEASED) });
    }

    #[test]
    fn a_node_is_absent_only_if_it_is_also_unreachable() {
        let report = decode(&[("netwrangler.dev/absent", "b,c"), ("netwrangler.dev/unreachable", "c")]);
        assert_eq!(Vec::from_iter(&report.monitored.absent), ["c"]);
    }
}
