//! Keeps a Node's condition `litek8s.dev/Reachable` equal to the verdict, with an Event for each change.
//!
//! # Reasons: Nodes
//!
//! - `NodeDead`, `NodeCutOff`, `NodeReachable`, `NodeReachabilityUnknown`: Events for each change of
//!   `litek8s.dev/Reachable`.

use litek8s_liveness::Verdict;
use litek8s_machinery::object::{condition, metadata};
use litek8s_protocol::failover::CONDITION_REACHABLE;
use serde_json::Value;

use crate::action::{Action, Decision, Event};
use crate::facts::Facts;
use crate::kind::Kind;

/// The write of a changed verdict, or else the time at which to examine the node again.
pub(super) fn decide(facts: &Facts<'_>, name: &str, node: &Value) -> Decision {
    let evidence = facts.evidence(name).filter(|_| facts.index.failover.uses_reports);
    let verdict = evidence.as_ref().and_then(|evidence| evidence.verdict(facts.node_grace));
    if verdict == facts.index.nodes().verdict(name) {
        let requeue_at = evidence.and_then(|evidence| evidence.next_check(facts.node_grace));
        return Decision { actions: Vec::new(), requeue_at };
    }
    let mut changed = node.clone();
    let status = metadata::object(&mut changed, "status");
    let Some(verdict) = verdict else {
        condition::remove(status, CONDITION_REACHABLE);
        return vec![Action::status(Kind::Node, changed)].into();
    };
    let (truth, reason, message) = verdict.condition();
    let wanted = condition::Condition { ty: CONDITION_REACHABLE, status: truth, reason, message };
    condition::set(status, &wanted, facts.now);
    let event = match verdict {
        Verdict::Reachable => Event::new("NodeReachable", wanted.message),
        Verdict::Dead => Event::warning("NodeDead", wanted.message),
        Verdict::CutOff => Event::warning("NodeCutOff", wanted.message),
        Verdict::Unknown => Event::warning("NodeReachabilityUnknown", wanted.message),
    };
    vec![Action::status(Kind::Node, changed).with_event(event)].into()
}
