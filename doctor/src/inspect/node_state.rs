//! The one reading of a node's state that `doctor`, `tree`, `vip explain` and the web UI share. Pure.
//!
//! Only the server calls a node dead or cut off. Until it does, and in a cluster whose server never does, the agents'
//! Leases show who is silent and who is still reached.

mod findings;

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, NodeCondition, Pod};
use kube::ResourceExt;
use litek8s_controllers::declared_timeouts;
use litek8s_crds::names;
use litek8s_liveness::snapshot::{self, Agent, Silence};
use litek8s_protocol::failover;
use serde::Serialize;

use super::objects::node_condition;
pub use findings::out_of_service_fix;

/// No Node stays ready with a heartbeat older than this, so such an age shows that the clocks differ.
const MAX_HEARTBEAT_AGE: SignedDuration = SignedDuration::from_secs(60);

/// How long the reports about a node's paths and pods may be outdated after it has returned.
const RETURN_TIME: SignedDuration = SignedDuration::from_secs(30);
/// A node that becomes ready within this time after its creation has joined, and not returned.
const JOIN_TIME: SignedDuration = SignedDuration::from_secs(10);

/// What is known of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum NodeState {
    /// The Node is ready, and its agent is not silent.
    Ready,
    /// Its agent is silent, and nothing suggests that its machine or its pods have stopped.
    AgentSilent,
    /// It says itself that it is not ready, or has never said anything.
    NotReady,
    /// It is silent, and no peer reports on it.
    Unknown,
    /// It is silent, and no peer reaches it. It may be running.
    Unreachable,
    /// Its whole site is silent. It may be running, and serving that site.
    CutOff,
    /// A live neighbour finds it absent.
    Dead,
}

impl NodeState {
    /// Whether the rest of the cluster is known not to reach the node.
    pub fn is_unreachable(self) -> bool {
        matches!(self, Self::Unreachable | Self::CutOff | Self::Dead)
    }

    /// Whether the node may have stopped without ending its pods.
    pub fn is_lost(self) -> bool {
        self.is_unreachable() || self == Self::Unknown
    }
}

/// Completes `NODE is`.
impl fmt::Display for NodeState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Ready => "ready",
            Self::AgentSilent => "without its agent",
            Self::NotReady => "not ready",
            Self::Unknown => "silent",
            Self::Unreachable => "unreachable",
            Self::CutOff => "cut off",
            Self::Dead => "dead",
        })
    }
}

/// One node's state, with its evidence.
#[derive(Debug, Clone)]
pub struct NodeHealth {
    /// The node.
    pub name: String,
    /// Its state.
    pub state: NodeState,
    /// What was observed; empty for a ready node.
    pub evidence: String,
    /// Its condition `Ready`, which lags behind `state`.
    pub ready_condition: bool,
    has_just_returned: bool,
    zone: Option<String>,
    lan_peers: BTreeSet<String>,
}

impl NodeHealth {
    /// What the state means for a VIP that was last placed on the node.
    pub fn effect_on_vip(&self) -> String {
        let effect = match self.state {
            NodeState::Ready | NodeState::NotReady => "",
            NodeState::AgentSilent => ": the kernel keeps the VIP, but nothing updates it",
            NodeState::Unknown | NodeState::Unreachable => ": it is not known whether the VIP answers",
            NodeState::CutOff => ": the VIP may still answer in that site",
            NodeState::Dead => ": the VIP does not answer",
        };
        format!("{self}{effect}")
    }
}

impl fmt::Display for NodeHealth {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} is {}", self.name, self.state)
    }
}

/// The states of all nodes.
#[derive(Debug, Clone, Default)]
pub struct NodeStates(BTreeMap<String, NodeHealth>);

impl NodeStates {
    /// Reads the states at `now`. Leases of other programs are ignored.
    pub fn new(nodes: &[impl Borrow<Node>], leases: &[impl Borrow<Lease>], now: Timestamp) -> Self {
        let nodes: Vec<&Node> = nodes.iter().map(Borrow::borrow).collect();
        let mut by_age: Vec<&Lease> = leases.iter().map(Borrow::borrow).collect();
        // An agent that moved to another namespace has left an older Lease behind.
        by_age.sort_by_key(|lease| renewed(lease));
        let (heartbeats, others): (Vec<&Lease>, Vec<&Lease>) = by_age
            .into_iter()
            .partition(|lease| lease.metadata.namespace.as_deref() == Some("kube-node-lease"));
        let [heartbeats, others] = [heartbeats, others]
            .map(|all| all.into_iter().map(|lease| (lease.name_any(), lease)).collect::<BTreeMap<_, _>>());
        let agent = |node: &&Node| {
            let name = node.name_any();
            let lease = *others.get(&format!("{}{name}", names::AGENT_LEASE_PREFIX))?;
            let heartbeat = heartbeats.get(&name).and_then(|lease| renewed(lease));
            let own_clock =
                heartbeat.filter(|time| is_ready(node) && now.duration_since(*time) > MAX_HEARTBEAT_AGE);
            let now = own_clock.unwrap_or(now);
            Some((name, Agent::new(lease.annotations(), renewed(lease)?, declared_timeouts(lease), now)))
        };
        let agents: BTreeMap<String, Agent> = nodes.iter().filter_map(agent).collect();
        Self(nodes.iter().map(|node| (node.name_any(), health(node, &agents, now))).collect())
    }

    /// Reads the states from the Nodes alone.
    pub fn without_leases(nodes: &[impl Borrow<Node>]) -> Self {
        Self::new(nodes, &Vec::<Lease>::new(), Timestamp::UNIX_EPOCH)
    }

    /// The state of a node; [`NodeState::Unknown`] if there is no such Node.
    pub fn of(&self, node: &str) -> NodeState {
        self.0.get(node).map_or(NodeState::Unknown, |health| health.state)
    }

    /// All nodes, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = &NodeHealth> {
        self.0.values()
    }

    /// The node, if it exists and is not ready.
    pub fn failed(&self, node: &str) -> Option<&NodeHealth> {
        self.0.get(node).filter(|health| health.state != NodeState::Ready)
    }

    /// Whether the node has been ready again for so short a time that a failed probe shows no fault.
    pub(crate) fn has_just_returned(&self, node: &str) -> bool {
        self.0.get(node).is_some_and(|health| health.has_just_returned)
    }

    /// The node of an unfinished pod, if the pod's status is outdated or the server's guess because of that node.
    pub fn failed_host(&self, pod: &Pod) -> Option<&NodeHealth> {
        let host = self.failed(pod.spec.as_ref()?.node_name.as_deref()?)?;
        let is_outdated =
            host.state.is_lost() || (host.state == NodeState::AgentSilent && !host.ready_condition);
        (is_outdated && !litek8s_podspec::is_terminal(pod)).then_some(host)
    }
}

/// The name of the pod on a dead or cut-off node in whose place `pod` runs.
pub fn stand_in_for(pod: &Pod) -> Option<&str> {
    pod.annotations().get(failover::ANNOTATION_STAND_IN_FOR).map(String::as_str)
}

fn health(node: &Node, agents: &BTreeMap<String, Agent>, now: Timestamp) -> NodeHealth {
    let name = node.name_any();
    let verdict = node_condition(node, failover::CONDITION_REACHABLE).filter(|found| found.status == "False");
    let ready = node_condition(node, "Ready");
    let reason = verdict.and_then(|verdict| verdict.reason.as_deref());
    let (state, evidence) = match (reason, ready.map(|ready| ready.status.as_str())) {
        (Some(failover::REASON_DEAD), _) => (NodeState::Dead, describe(verdict)),
        (Some(failover::REASON_CUT_OFF), _) => (NodeState::CutOff, describe(verdict)),
        (_, Some("False")) => (NodeState::NotReady, describe(ready)),
        (_, status) => match (by_leases(node, agents, status == Some("Unknown")), status) {
            (Some(found), _) => found,
            (None, Some("True")) => (NodeState::Ready, String::new()),
            (None, Some(_)) => (NodeState::Unknown, describe(ready)),
            (None, None) => (NodeState::NotReady, "the node has never reported its status".to_owned()),
        },
    };
    NodeHealth {
        state,
        evidence,
        ready_condition: is_ready(node),
        has_just_returned: state == NodeState::Ready && has_just_returned(node, now),
        zone: node.labels().get("topology.kubernetes.io/zone").cloned(),
        lan_peers: agents.get(&name).into_iter().flat_map(Agent::lan_peers).map(str::to_owned).collect(),
        name,
    }
}

/// `None` if the Leases add nothing to the Node's condition. `timed_out` says that the server misses its heartbeats.
fn by_leases(node: &Node, agents: &BTreeMap<String, Agent>, timed_out: bool) -> Option<(NodeState, String)> {
    let name = node.name_any();
    let in_mesh = node.annotations().contains_key(names::ANNOTATION_WIREGUARD_PUBLIC_KEY);
    let silence = snapshot::judge(agents, &name, in_mesh)?;
    let heard = format!("the node's agent last reported at {:.0}", agents.get(&name)?.renewed);
    match silence {
        Silence::ReachedBy(peer) => Some((
            NodeState::AgentSilent,
            format!("{heard}; {peer} still reaches the machine, and its pods keep running without the agent"),
        )),
        Silence::Unreachable => {
            Some((NodeState::Unreachable, format!("{heard}, and no other node reaches it")))
        }
        Silence::Unobserved => (!timed_out).then_some((NodeState::AgentSilent, heard)),
    }
}

fn has_just_returned(node: &Node, now: Timestamp) -> bool {
    let conditions = ["Ready", failover::CONDITION_REACHABLE].map(|kind| node_condition(node, kind));
    let changes = conditions.into_iter().filter_map(|found| Some(found?.last_transition_time.as_ref()?.0));
    changes.max().zip(node.creation_timestamp()).is_some_and(|(changed, created)| {
        changed.duration_since(created.0) > JOIN_TIME && now.duration_since(changed).abs() < RETURN_TIME
    })
}

fn is_ready(node: &Node) -> bool {
    node_condition(node, "Ready").is_some_and(|ready| ready.status == "True")
}

fn describe(condition: Option<&NodeCondition>) -> String {
    let message = condition.and_then(|found| found.message.as_deref()).unwrap_or("no reason is given");
    match condition.and_then(|found| found.last_transition_time.as_ref()) {
        Some(since) => format!("{message} (since {:.0})", since.0),
        None => message.to_owned(),
    }
}

pub(super) fn renewed(lease: &Lease) -> Option<Timestamp> {
    Some(lease.spec.as_ref()?.renew_time.as_ref()?.0)
}

#[cfg(test)]
mod tests;
