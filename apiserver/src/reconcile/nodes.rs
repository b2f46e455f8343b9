//! The state of all nodes, kept between decisions of the node lifecycle controller: last heartbeat, readiness,
//! `NoExecute` taints and the health of each zone. Times are taken from this server's clock, because the nodes' clocks
//! may differ.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use litek8s_machinery::time;
use litek8s_store::Object;
use serde_json::Value;

use super::condition;
use super::read::{self, list, text};
use super::service::ZONE;

/// The namespace of the nodes' heartbeat Leases.
pub(super) const LEASES: &str = "kube-node-lease";
/// The taint of a node whose condition `Ready` is `False`.
pub(super) const NOT_READY: &str = "node.kubernetes.io/not-ready";
/// The taint of a node that has stopped sending heartbeats (`Ready` is `Unknown`).
pub(super) const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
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
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Driving {
    pub(super) key: String,
    pub(super) value: String,
    /// When it was added: by its `timeAdded` or, without a valid one, when it was first seen.
    pub(super) since: Timestamp,
}

/// The state of one node.
#[derive(Debug, Clone)]
pub(super) struct Health {
    /// The status of the condition `Ready`: `True`, `False`, `Unknown`, or empty before the first report.
    pub(super) ready: String,
    /// When that status began.
    pub(super) since: Option<Timestamp>,
    /// The node's `NoExecute` taints.
    pub(super) driving: Vec<Driving>,
    /// Whether an administrator has declared it out of service.
    pub(super) out_of_service: bool,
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
        let driving = taints.iter().filter(|taint| taint["effect"] == "NoExecute").map(|taint| {
            let (key, value) = (text(&taint["key"]).to_owned(), text(&taint["value"]).to_owned());
            let same = |known: &&Driving| known.key == key && known.value == value;
            let seen = before.and_then(|before| before.driving.iter().find(same)).map(|known| known.since);
            // A time in the future is ignored.
            let added = read::time(&taint["timeAdded"]).filter(|added| *added <= now);
            let since = added.or(seen).unwrap_or(now);
            Driving { key, value, since }
        });
        let health = Self {
            ready: text(&ready["status"]).to_owned(),
            since: read::time(&ready["lastTransitionTime"]),
            driving: driving.collect(),
            out_of_service: taints.iter().any(|taint| taint["key"] == OUT_OF_SERVICE),
            zone: format!("{}/{}", label("topology.kubernetes.io/region"), label(ZONE)).into(),
            counts: !object.meta.labels.contains_key(EXCLUDED),
        };
        (health, text(&ready["lastHeartbeatTime"]).to_owned())
    }

    /// Whether the condition `Ready` is `True`.
    pub(super) fn is_ready(&self) -> bool {
        self.ready == "True"
    }

    /// When the node got a `NoExecute` taint for not being ready; `None` if it has none.
    fn marked(&self) -> Option<Timestamp> {
        let marks = self.driving.iter().filter(|taint| taint.key == NOT_READY || taint.key == UNREACHABLE);
        marks.map(|taint| taint.since).max()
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
pub(super) struct Nodes {
    nodes: BTreeMap<Arc<str>, Health>,
    zones: BTreeMap<Arc<str>, Census>,
    heard: BTreeMap<Arc<str>, Heard>,
    /// Nodes that do not exist although pods are bound to them, and since when.
    missing: BTreeMap<Arc<str>, Timestamp>,
}

impl Nodes {
    /// Records a Node's present state. Returns whether nodes of a zone may now be tainted at another rate.
    pub(super) fn note(&mut self, object: &Object, now: Timestamp) -> bool {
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

    /// Removes a deleted Node. `used` tells whether pods are still bound to it. Returns the same as
    /// [`note`](Self::note).
    pub(super) fn forget(&mut self, name: &Arc<str>, used: bool, now: Timestamp) -> bool {
        self.heard.remove(name);
        if used {
            self.missing.insert(name.clone(), now);
        }
        self.put(name, None)
    }

    fn put(&mut self, name: &Arc<str>, health: Option<Health>) -> bool {
        let states = self.states();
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
        states != self.states()
    }

    /// Processes a change of a node's Lease; a new `renewTime` counts as a heartbeat.
    pub(super) fn hear(&mut self, lease: &Object, now: Timestamp) {
        let Some(heard) = self.heard.get_mut(&lease.key.name) else { return };
        let value = read::value(lease).unwrap_or_default();
        let renewed = text(&value["spec"]["renewTime"]);
        if heard.renewed != renewed {
            (heard.at, heard.renewed) = (now, renewed.to_owned());
        }
    }

    /// Restarts the grace periods of all nodes, after this process missed heartbeats because it did not run.
    pub(super) fn listen_anew(&mut self, now: Timestamp) {
        for heard in self.heard.values_mut() {
            heard.at = now;
        }
    }

    /// Records that a pod is bound to a node.
    pub(super) fn used(&mut self, name: &Arc<str>, now: Timestamp) {
        if !self.nodes.contains_key(name) {
            self.missing.entry(name.clone()).or_insert(now);
        }
    }

    /// Records that no pod is bound to a node any more.
    pub(super) fn unused(&mut self, name: &Arc<str>) {
        self.missing.remove(name);
    }

    /// The state of a node.
    pub(super) fn get(&self, name: &str) -> Option<&Health> {
        self.nodes.get(name)
    }

    /// When the last heartbeat of a node arrived.
    pub(super) fn heard(&self, name: &str) -> Option<Timestamp> {
        self.heard.get(name).map(|heard| heard.at)
    }

    /// Since when a node to which pods are bound has not existed.
    pub(super) fn missing(&self, name: &str) -> Option<Timestamp> {
        self.missing.get(name).copied()
    }

    /// The names of all nodes.
    pub(super) fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.nodes.keys()
    }

    /// The health of each zone.
    fn states(&self) -> BTreeMap<Arc<str>, State> {
        self.zones.iter().map(|(zone, census)| (zone.clone(), census.state())).collect()
    }

    /// Whether no node of any zone is ready. The problem is then more likely on the server's side, so nothing is
    /// evicted.
    pub(super) fn all_failed(&self) -> bool {
        !self.zones.is_empty() && self.zones.values().all(|census| census.state() == State::Full)
    }

    /// When a node that is not ready may get its `NoExecute` taint; the nodes of a zone take turns. `None` while too
    /// many nodes of a small zone have failed.
    pub(super) fn turn(&self, name: &str, now: Timestamp) -> Option<Timestamp> {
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

/// Whether a toleration matches a `NoExecute` taint.
pub(super) fn tolerates(toleration: &Value, taint: &Driving) -> bool {
    let effect = text(&toleration["effect"]);
    let key = text(&toleration["key"]);
    if !matches!(effect, "" | "NoExecute") || (!key.is_empty() && key != taint.key) {
        return false;
    }
    match text(&toleration["operator"]) {
        "Exists" => true,
        "" | "Equal" => key == taint.key && text(&toleration["value"]) == taint.value,
        _ => false,
    }
}
