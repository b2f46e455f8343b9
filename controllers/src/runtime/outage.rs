//! Tells a dead node from one that is cut off or only silent, by the agents' Leases and by the verdict that a litek8s
//! server writes on the Node. Other clusters have no such verdict. Pure: times are arguments.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use litek8s_crds::names;
use litek8s_liveness::Verdict;
use litek8s_liveness::monitors::{self, Diagnosis, Failure};
use litek8s_protocol::failover;

use super::liveness::LeaseFact;

/// How long a site that is back has for all of its nodes to reconnect and to report their pods.
const GRACE_PERIOD: SignedDuration = SignedDuration::from_secs(30);

/// Why a node's last reports may no longer be true. The greatest is the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outage {
    /// Its agent does not renew its Lease, and nothing more is known.
    Silent,
    /// Its whole site is silent.
    CutOff,
    /// It does not answer its neighbours.
    Dead,
}

/// The nodes that have an outage.
pub(crate) type Outages = BTreeMap<String, Outage>;

impl Outage {
    /// The reason of a condition that depends on the node.
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Self::Silent => names::REASON_NODE_SILENT,
            Self::CutOff => names::REASON_NODE_CUT_OFF,
            Self::Dead => names::REASON_NODE_DEAD,
        }
    }

    pub(crate) fn from_reason(reason: &str) -> Option<Self> {
        [Self::Silent, Self::CutOff, Self::Dead].into_iter().find(|outage| outage.reason() == reason)
    }

    pub(crate) fn describe(self, node: &str) -> String {
        match self {
            Self::Silent => format!("the agent of Node {node} has stopped reporting"),
            Self::CutOff => format!("Node {node} is cut off, and may still serve its own site"),
            Self::Dead => format!("Node {node} does not answer probes from neighbouring nodes"),
        }
    }

    /// What the conditions of a Node say.
    pub(crate) fn of_node(node: &Node) -> Option<Self> {
        recorded_failure(node).map(Self::of_failure)
    }

    fn of_failure(failure: Failure) -> Self {
        match failure {
            Failure::Dead => Self::Dead,
            Failure::CutOff => Self::CutOff,
            Failure::Silent => Self::Silent,
        }
    }
}

/// The worst failure that the conditions of a Node show.
fn recorded_failure(node: &Node) -> Option<Failure> {
    let conditions = node.status.as_ref()?.conditions.iter().flatten();
    let failures = conditions.filter_map(|condition| {
        let verdict =
            Verdict::of_condition(&condition.status, condition.reason.as_deref().unwrap_or_default());
        match (condition.type_.as_str(), verdict) {
            (failover::CONDITION_REACHABLE, Verdict::Dead) => Some(Failure::Dead),
            (failover::CONDITION_REACHABLE, Verdict::CutOff) => Some(Failure::CutOff),
            ("Ready", _) if condition.status == "Unknown" => Some(Failure::Silent),
            _ => None,
        }
    });
    failures.max_by_key(|failure| Outage::of_failure(*failure))
}

/// The verdicts on the failed nodes that have an agent, and the time at which they may change although no event
/// arrives.
pub(crate) fn diagnose(
    nodes: &[Arc<Node>],
    leases: &[LeaseFact],
    now: Timestamp,
) -> (BTreeMap<String, Diagnosis>, Option<Timestamp>) {
    let recorded =
        nodes.iter().filter_map(|node| recorded_failure(node).map(|failure| (node.name_any(), failure)));
    monitors::diagnose(leases, &recorded.collect(), now)
}

/// Like [`diagnose`], without the evidence.
pub(crate) fn judge(
    nodes: &[Arc<Node>],
    leases: &[LeaseFact],
    now: Timestamp,
) -> (Outages, Option<Timestamp>) {
    let (diagnoses, wake) = diagnose(nodes, leases, now);
    (outages(&diagnoses), wake)
}

pub(crate) fn outages(diagnoses: &BTreeMap<String, Diagnosis>) -> Outages {
    diagnoses.iter().map(|(node, diagnosis)| (node.clone(), Outage::of_failure(diagnosis.failure))).collect()
}

/// How long what a cut-off site has is left as it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Grace {
    /// The site is still cut off.
    Open,
    /// The site is back.
    Until(Timestamp),
}

impl Grace {
    /// The state that follows `before`; `None` when there is no grace period, or it is over.
    pub(crate) fn next(before: Option<Self>, is_cut_off: bool, now: Timestamp) -> Option<Self> {
        if is_cut_off {
            return Some(Self::Open);
        }
        let end = before?.end().or_else(|| now.checked_add(GRACE_PERIOD).ok())?;
        // An end that is too far ahead is from before the clock was set back.
        (now < end && end.duration_since(now) <= GRACE_PERIOD).then_some(Self::Until(end))
    }

    pub(crate) fn end(self) -> Option<Timestamp> {
        match self {
            Self::Open => None,
            Self::Until(end) => Some(end),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::vip::fixture::at;

    #[test]
    fn the_servers_verdict_counts_until_the_agent_renews_or_a_neighbour_knows_better() {
        let verdict = json!({"type": failover::CONDITION_REACHABLE, "status": "False", "reason": "CutOff"});
        let node = json!({"metadata": {"name": "a"}, "status": {"conditions": [verdict]}});
        let nodes = [Arc::new(serde_json::from_value(node).unwrap())];
        let lease = |node: &str, heard, was_renewed| LeaseFact {
            node: node.into(),
            heard: at(heard),
            was_renewed,
            ..LeaseFact::default()
        };
        let of = |nodes: &[Arc<Node>], leases: &[LeaseFact]| judge(nodes, leases, at(60)).0.get("a").copied();
        let mut leases = [lease("a", 0, true), lease("b", 60, true)];
        assert_eq!(of(&[], &leases), Some(Outage::Silent));
        assert_eq!(of(&nodes, &leases), Some(Outage::CutOff));
        assert_eq!(of(&nodes, &[lease("a", 60, false)]), Some(Outage::CutOff), "the Lease was only listed");
        assert_eq!(of(&nodes, &[lease("a", 60, true)]), None);
        leases[1].unreachable.insert("a".into());
        assert_eq!(of(&nodes, &leases), Some(Outage::Dead));
    }

    #[test]
    fn a_diagnosis_says_who_reported_what() {
        let lease =
            |node: &str, heard| LeaseFact { node: node.into(), heard: at(heard), ..LeaseFact::default() };
        let unreachable = |node| LeaseFact { unreachable: ["a".into()].into(), ..lease(node, 60) };
        let absent = |node| LeaseFact { absent: [("a".into(), at(60))].into(), ..unreachable(node) };
        let in_mesh = |fact| LeaseFact { unreachable_peers: Some(["a".into()].into()), ..fact };
        let describe =
            |nodes: &[Arc<Node>], leases: &[LeaseFact]| diagnose(nodes, leases, at(60)).0["a"].to_string();
        assert_eq!(
            describe(&[], &[lease("a", 59), absent("b"), absent("c"), unreachable("d")]),
            "b and c report it absent, d reports it unreachable, and it has not renewed its Lease since"
        );
        assert_eq!(
            describe(&[], &[lease("a", 57), in_mesh(absent("b")), in_mesh(lease("c", 60))]),
            "b reports it absent, no peer reaches it in the mesh, and its Lease is overdue"
        );
        let verdict = json!({"type": failover::CONDITION_REACHABLE, "status": "False", "reason": "Dead"});
        let node = json!({"metadata": {"name": "a"}, "status": {"conditions": [verdict]}});
        assert_eq!(
            describe(&[Arc::new(serde_json::from_value(node).unwrap())], &[lease("a", 0), lease("b", 60)]),
            "the server has recorded its failure, and its Lease has expired"
        );
    }
}
