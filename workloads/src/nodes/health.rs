//! What the controllers need of one Node object: readiness, verdict, taints and zone.

use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Taint;
use litek8s_liveness::Verdict;
use litek8s_machinery::object::condition;
use litek8s_protocol::failover::CONDITION_REACHABLE;
use litek8s_store::Object;

use crate::placement;
use crate::read::{self, list, text};
use crate::service::ZONE;

/// The taint of a node whose condition `Ready` is `False`.
pub(crate) const NOT_READY: &str = "node.kubernetes.io/not-ready";
/// The taint of a node that has stopped sending heartbeats (`Ready` is `Unknown`).
pub(crate) const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
/// The taint with which an administrator declares that a node is shut down.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// The label that excludes a node from the health of its zone.
const EXCLUDED: &str = "node.kubernetes.io/exclude-disruption";

/// A `NoExecute` taint.
#[derive(Debug)]
pub(crate) struct NoExecute {
    pub(crate) taint: Taint,
    /// When it was added: by its `timeAdded` or, without a valid one, when it was first seen.
    pub(crate) since: Timestamp,
}

/// The state of one node.
#[derive(Debug)]
pub(crate) struct Health {
    /// The status of the condition `Ready`: `True`, `False`, `Unknown`, or empty before the first report.
    pub(crate) ready: String,
    /// When that status began.
    pub(crate) since: Option<Timestamp>,
    /// The stored verdict, and when the status of its condition began.
    pub(crate) verdict: Option<(Verdict, Timestamp)>,
    /// The node's `NoExecute` taints.
    pub(crate) no_execute: Vec<NoExecute>,
    pub(crate) placement: placement::Node,
    /// Whether an administrator has declared it out of service.
    pub(crate) out_of_service: bool,
    /// Region and zone, separated by a slash.
    pub(super) zone: Arc<str>,
    pub(super) counts: bool,
}

impl Health {
    /// The state and the latest heartbeat in a Node object.
    pub(super) fn read(object: &Object, before: Option<&Self>, now: Timestamp) -> (Self, String) {
        let value = read::value(object).unwrap_or_default();
        let ready = condition::find(&value["status"], "Ready").cloned().unwrap_or_default();
        let label = |name: &str| object.meta.labels.get(name).cloned().unwrap_or_default();
        let taints = list(&value["spec"]["taints"]);
        let no_execute = taints.iter().filter(|taint| taint["effect"] == "NoExecute").map(|value| {
            let taint = placement::taint(value);
            let known = before.and_then(|before| before.no_execute.iter().find(|known| known.taint == taint));
            // A time in the future is ignored.
            let added = read::time(&value["timeAdded"]).filter(|added| *added <= now);
            NoExecute { taint, since: added.or(known.map(|known| known.since)).unwrap_or(now) }
        });
        let verdict = condition::find(&value["status"], CONDITION_REACHABLE).map(|stored| {
            let verdict = Verdict::of_condition(text(&stored["status"]), text(&stored["reason"]));
            let since = read::time(&stored["lastTransitionTime"]);
            let known = before.and_then(|before| before.verdict_since(verdict));
            (verdict, known.or(since.filter(|since| *since <= now)).unwrap_or(now))
        });
        let health = Self {
            verdict,
            ready: text(&ready["status"]).to_owned(),
            since: read::time(&ready["lastTransitionTime"]),
            no_execute: no_execute.collect(),
            placement: placement::Node::new(object, taints),
            out_of_service: taints.iter().any(|taint| taint["key"] == OUT_OF_SERVICE),
            zone: format!("{}/{}", label("topology.kubernetes.io/region"), label(ZONE)).into(),
            counts: !object.meta.labels.contains_key(EXCLUDED),
        };
        (health, text(&ready["lastHeartbeatTime"]).to_owned())
    }

    /// Whether the condition `Ready` is `True`.
    pub(crate) fn is_ready(&self) -> bool {
        self.ready == "True"
    }

    /// If it has this verdict, since when.
    pub(crate) fn verdict_since(&self, wanted: Verdict) -> Option<Timestamp> {
        self.verdict.filter(|(verdict, _)| *verdict == wanted).map(|(_, since)| since)
    }

    /// Whether it is dead or cut off.
    pub(crate) fn is_unreachable(&self) -> bool {
        self.verdict.is_some_and(|(verdict, _)| verdict.is_unreachable())
    }

    /// Whether it is dead and no longer ready, so that its return is not waited for.
    pub(crate) fn is_lost(&self) -> bool {
        self.verdict_since(Verdict::Dead).is_some() && !self.is_ready()
    }

    /// Whether its pods stay, however long it is not ready.
    pub(crate) fn keeps_pods(&self) -> bool {
        self.verdict_since(Verdict::CutOff).is_some() && !self.out_of_service
    }

    /// When the node got a `NoExecute` taint for not being ready; `None` if it has none.
    pub(super) fn marked(&self) -> Option<Timestamp> {
        let marks =
            self.no_execute.iter().filter(|it| it.taint.key == NOT_READY || it.taint.key == UNREACHABLE);
        marks.map(|taint| taint.since).max()
    }

    /// What tells the eviction of its pods from that under another state.
    pub(super) fn eviction_inputs(&self) -> (&str, &[Taint], Vec<Timestamp>) {
        (&self.ready, self.placement.taints(), self.no_execute.iter().map(|taint| taint.since).collect())
    }

    pub(super) fn waits(&self) -> bool {
        matches!(self.ready.as_str(), "False" | "Unknown") && self.marked().is_none() && !self.keeps_pods()
    }
}
