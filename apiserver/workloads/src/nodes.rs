//! The state of all nodes, kept between decisions of the node lifecycle controller: last heartbeat, readiness,
//! `NoExecute` taints and the health of each zone. Times are taken from this server's clock, because the nodes' clocks
//! may differ.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Taint;
use litek8s_machinery::object::condition;
use litek8s_machinery::time;
use litek8s_store::Object;

use crate::placement;
use crate::read::{self, list, text};
use crate::service::ZONE;

/// The namespace of the nodes' heartbeat Leases.
pub(crate) const LEASES: &str = "kube-node-lease";
/// The taint of a node whose condition `Ready` is `False`.
pub(crate) const NOT_READY: &str = "node.kubernetes.io/not-ready";
/// The taint of a node that has stopped sending heartbeats (`Ready` is `Unknown`).
pub(crate) const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
/// The taint with which an administrator declares that a node is shut down.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// The label that excludes a node from the health of its zone.
const EXCLUDED: &str = "node.kubernetes.io/exclude-disruption";
/// The interval between two nodes of a zone that are tainted, normally and when most nodes of a large zone have failed.
const PACE: SignedDuration = SignedDuration::from_secs(10);
const SLOW_PACE: SignedDuration = SignedDuration::from_secs(100);
/// A zone with more nodes than this is a large one.
const LARGE: usize = 50;

/// A `NoExecute` taint.
#[derive(Debug)]
pub(crate) struct NoExecute {
    pub(crate) taint: Taint,
    /// When it was added: by its `timeAdded` or, without a valid one, when it was first seen.
    pub(crate) since: Timestamp,
}

/// What a change of a Node has changed. All but the last hold for one that was created or deleted.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct NodeChange {
    /// Its labels or its taints.
    pub(crate) placement: bool,
    /// Its readiness or its taints.
    pub(crate) health: bool,
    /// Its zone.
    pub(crate) zone: bool,
    /// The rate at which the nodes of a zone may be tainted.
    pub(crate) eviction_rate: bool,
}

/// The state of one node.
#[derive(Debug)]
pub(crate) struct Health {
    /// The status of the condition `Ready`: `True`, `False`, `Unknown`, or empty before the first report.
    pub(crate) ready: String,
    /// When that status began.
    pub(crate) since: Option<Timestamp>,
    /// The node's `NoExecute` taints.
    pub(crate) no_execute: Vec<NoExecute>,
    pub(crate) placement: placement::Node,
    /// Whether an administrator has declared it out of service.
    pub(crate) out_of_service: bool,
    /// Region and zone, separated by a slash.
    zone: Arc<str>,
    counts: bool,
}

impl Health {
    /// The state and the latest heartbeat in a Node object.
    fn read(object: &Object, before: Option<&Self>, now: Timestamp) -> (Self, String) {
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
        let health = Self {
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

    /// When the node got a `NoExecute` taint for not being ready; `None` if it has none.
    fn marked(&self) -> Option<Timestamp> {
        let marks =
            self.no_execute.iter().filter(|it| it.taint.key == NOT_READY || it.taint.key == UNREACHABLE);
        marks.map(|taint| taint.since).max()
    }

    /// What tells the eviction of its pods from that under another state.
    fn eviction_inputs(&self) -> (&str, &[Taint], Vec<Timestamp>) {
        (&self.ready, self.placement.taints(), self.no_execute.iter().map(|taint| taint.since).collect())
    }

    fn waits(&self) -> bool {
        matches!(self.ready.as_str(), "False" | "Unknown") && self.marked().is_none()
    }
}

/// The health of a zone, which determines how fast its nodes are tainted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Normal,
    Partial { large: bool },
    Full,
}

/// The nodes of a zone, without excluded ones.
#[derive(Debug, Default)]
struct Census {
    ready: usize,
    all: usize,
}

impl Census {
    fn state(&self) -> State {
        let failed = self.all - self.ready;
        match self.ready {
            0 => State::Full,
            // At least 55 % of the nodes have failed, and more than two.
            _ if failed > 2 && failed * 100 >= self.all * 55 => State::Partial { large: self.all > LARGE },
            _ => State::Normal,
        }
    }
}

/// The last heartbeats of a node.
#[derive(Debug)]
struct Heard {
    at: Timestamp,
    /// `lastHeartbeatTime` of its condition `Ready`.
    beat: String,
    /// `renewTime` of its Lease.
    renewed: String,
}

/// The state of all nodes and zones.
#[derive(Debug, Default)]
pub(crate) struct Nodes {
    nodes: BTreeMap<Arc<str>, Health>,
    zones: BTreeMap<Arc<str>, Census>,
    heard: BTreeMap<Arc<str>, Heard>,
    /// Nodes that do not exist although pods are bound to them, and since when.
    missing: BTreeMap<Arc<str>, Timestamp>,
}

impl Nodes {
    /// Records a Node's present state.
    pub(crate) fn update(&mut self, object: &Object, now: Timestamp) -> NodeChange {
        let name = &object.key.name;
        let (health, beat) = Health::read(object, self.nodes.get(name), now);
        match self.heard.get_mut(name) {
            Some(heard) if heard.beat == beat => {}
            Some(heard) => (heard.at, heard.beat) = (now, beat),
            None => {
                self.heard.insert(name.clone(), Heard { at: now, beat, renewed: String::new() });
            }
        }
        self.missing.remove(name);
        self.put(name, Some(health))
    }

    /// Removes a deleted Node. `used` tells whether pods are still bound to it.
    pub(crate) fn remove(&mut self, name: &Arc<str>, used: bool, now: Timestamp) -> NodeChange {
        self.heard.remove(name);
        if used {
            self.missing.insert(name.clone(), now);
        }
        self.put(name, None)
    }

    fn put(&mut self, name: &Arc<str>, health: Option<Health>) -> NodeChange {
        let states = self.states();
        let both = self.nodes.get(name).zip(health.as_ref());
        let change = NodeChange {
            placement: both.is_none_or(|(old, new)| old.placement != new.placement),
            health: both.is_none_or(|(old, new)| old.eviction_inputs() != new.eviction_inputs()),
            zone: both.is_none_or(|(old, new)| old.placement.label(ZONE) != new.placement.label(ZONE)),
            eviction_rate: false,
        };
        if let Some(after) = health.as_ref().filter(|after| after.counts) {
            let census = self.zones.entry(after.zone.clone()).or_default();
            census.all += 1;
            census.ready += usize::from(after.is_ready());
        }
        let before = match health {
            Some(after) => self.nodes.insert(name.clone(), after),
            None => self.nodes.remove(name),
        };
        if let Some(before) = before.filter(|before| before.counts)
            && let Some(census) = self.zones.get_mut(&before.zone)
        {
            census.all -= 1;
            census.ready -= usize::from(before.is_ready());
        }
        self.zones.retain(|_, census| census.all > 0);
        NodeChange { eviction_rate: states != self.states(), ..change }
    }

    /// Processes a change of a node's Lease; a new `renewTime` counts as a heartbeat.
    pub(crate) fn hear(&mut self, lease: &Object, now: Timestamp) {
        let Some(heard) = self.heard.get_mut(&lease.key.name) else { return };
        let value = read::value(lease).unwrap_or_default();
        let renewed = text(&value["spec"]["renewTime"]);
        if heard.renewed != renewed {
            (heard.at, heard.renewed) = (now, renewed.to_owned());
        }
    }

    /// Restarts the grace periods of all nodes, after this process missed heartbeats because it did not run.
    pub(crate) fn restart_grace_periods(&mut self, now: Timestamp) {
        for heard in self.heard.values_mut() {
            heard.at = now;
        }
    }

    /// Records that a pod is bound to a node.
    pub(crate) fn used(&mut self, name: &str, now: Timestamp) {
        if !self.nodes.contains_key(name) {
            self.missing.entry(name.into()).or_insert(now);
        }
    }

    /// Records that no pod is bound to a node any more.
    pub(crate) fn unused(&mut self, name: &str) {
        self.missing.remove(name);
    }

    /// The state of a node.
    pub(crate) fn get(&self, name: &str) -> Option<&Health> {
        self.nodes.get(name)
    }

    /// When the last heartbeat of a node arrived.
    pub(crate) fn heard(&self, name: &str) -> Option<Timestamp> {
        self.heard.get(name).map(|heard| heard.at)
    }

    /// Since when a node to which pods are bound has not existed.
    pub(crate) fn missing(&self, name: &str) -> Option<Timestamp> {
        self.missing.get(name).copied()
    }

    /// The names of all nodes.
    pub(crate) fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.nodes.keys()
    }

    /// All nodes, by name.
    pub(crate) fn placements(&self) -> impl Iterator<Item = &placement::Node> {
        self.nodes.values().map(|node| &node.placement)
    }

    /// The health of each zone.
    fn states(&self) -> BTreeMap<Arc<str>, State> {
        self.zones.iter().map(|(zone, census)| (zone.clone(), census.state())).collect()
    }

    /// Whether no node of any zone is ready. The problem is then more likely on the server's side, so nothing is
    /// evicted.
    pub(crate) fn all_failed(&self) -> bool {
        !self.zones.is_empty() && self.zones.values().all(|census| census.state() == State::Full)
    }

    /// When a node that is not ready may get its `NoExecute` taint; the nodes of a zone take turns. `None` while too
    /// many nodes of a small zone have failed.
    pub(crate) fn turn(&self, name: &str, now: Timestamp) -> Option<Timestamp> {
        let node = self.nodes.get(name)?;
        let pace = match self.zones.get(&node.zone).map(Census::state) {
            Some(State::Partial { large: false }) => return None,
            Some(State::Partial { large: true }) => SLOW_PACE,
            Some(State::Normal | State::Full) | None => PACE,
        };
        let neighbours = || self.nodes.iter().filter(|(_, other)| other.zone == node.zone);
        let last = neighbours().filter_map(|(_, other)| other.marked()).max();
        let first = last.map_or(now, |last| time::after(last, pace).max(now));
        let place = (node.since, name);
        let before =
            neighbours().filter(|(other, health)| health.waits() && (health.since, &***other) < place);
        let before = i32::try_from(before.count()).unwrap_or(i32::MAX);
        first.checked_add(pace.saturating_mul(before)).ok()
    }
}
