//! The state of all nodes, kept between decisions of the node lifecycle controller: last heartbeat, readiness,
//! `NoExecute` taints, the agents' reports and the health of each zone. Times are taken from this server's clock,
//! because the nodes' clocks may differ.

mod health;
mod reports;

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use litek8s_liveness::heartbeat::{Heartbeat, StoredHeartbeat};
use litek8s_liveness::{Evidence, Observer, RENEW_INTERVAL, Verdict};
use litek8s_machinery::time;
use litek8s_store::Object;

use crate::placement;
use crate::read::{self, text};
use crate::service::ZONE;
pub(crate) use health::{Health, NOT_READY, NoExecute, UNREACHABLE};
pub(crate) use reports::{lease_of_agent, node_of_lease};

/// The namespace of the nodes' heartbeat Leases.
pub(crate) const LEASES: &str = "kube-node-lease";
/// The interval between two nodes of a zone that are tainted, normally and when most nodes of a large zone have failed.
const PACE: SignedDuration = SignedDuration::from_secs(10);
const SLOW_PACE: SignedDuration = SignedDuration::from_secs(100);
/// The interval of a kubelet's heartbeats.
const HEARTBEAT_INTERVAL: SignedDuration = SignedDuration::from_secs(10);
/// A zone with more nodes than this is a large one.
const LARGE: usize = 50;

/// What a change of a Node has changed. All but the last hold for one that was created or deleted.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct NodeChange {
    /// Its labels or its taints.
    pub(crate) placement: bool,
    /// Its readiness, its verdict or its taints.
    pub(crate) health: bool,
    /// Its verdict, or its readiness while it has one.
    pub(crate) verdict: bool,
    /// Its zone.
    pub(crate) zone: bool,
    /// The rate at which the nodes of a zone may be tainted.
    pub(crate) eviction_rate: bool,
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
    /// When its agent was due to renew its own Lease.
    agent_due: Option<Timestamp>,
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
    observer: Observer,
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
                self.heard
                    .insert(name.clone(), Heard { at: now, agent_due: None, beat, renewed: String::new() });
            }
        }
        let has_zone = health.placement.label(ZONE).is_some_and(|zone| !zone.is_empty());
        self.observer.set_node(name, has_zone.then(|| health.zone.clone()), health.verdict, now);
        self.missing.remove(name);
        self.put(name, Some(health))
    }

    /// Removes a deleted Node. `used` tells whether pods are still bound to it.
    pub(crate) fn remove(&mut self, name: &Arc<str>, used: bool, now: Timestamp) -> NodeChange {
        self.heard.remove(name);
        self.observer.remove_node(name);
        if used {
            self.missing.insert(name.clone(), now);
        }
        self.put(name, None)
    }

    fn put(&mut self, name: &Arc<str>, health: Option<Health>) -> NodeChange {
        let states = self.states();
        let both = self.nodes.get(name).zip(health.as_ref());
        let verdict = both.is_none_or(|(old, new)| {
            old.verdict != new.verdict || (new.verdict.is_some() && old.ready != new.ready)
        });
        let change = NodeChange {
            verdict,
            placement: both.is_none_or(|(old, new)| old.placement != new.placement),
            health: verdict || both.is_none_or(|(old, new)| old.eviction_inputs() != new.eviction_inputs()),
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

    /// Processes a change of a node's Lease; a new `renewTime` counts as a heartbeat, unless a leader has written it.
    pub(crate) fn hear(&mut self, lease: &Object, now: Timestamp) {
        let Some(heard) = self.heard.get_mut(&lease.key.name) else { return };
        let value = read::value(lease).unwrap_or_default();
        let renewed = text(&value["spec"]["renewTime"]);
        let stored = StoredHeartbeat::decode(|name| value["metadata"]["annotations"][name].as_str());
        if stored.renew_time.as_deref() == Some(renewed) {
            renewed.clone_into(&mut heard.renewed);
        } else if heard.renewed != renewed {
            if !heard.renewed.is_empty() {
                self.observer.record_kubelet_renewal(&lease.key.name, now);
            }
            (heard.at, heard.renewed) = (now, renewed.to_owned());
        }
    }

    /// Processes a change of an agent's Lease. Returns the nodes whose verdict may follow: none for a mere renewal.
    pub(crate) fn receive_report(
        &mut self,
        name: &str,
        lease: Option<&Object>,
        now: Timestamp,
    ) -> Vec<Arc<str>> {
        let concerned =
            self.observer.record_agent_lease(name, lease.map(reports::decode).unwrap_or_default(), now);
        if let Some((heard, renewed)) = self.heard.get_mut(name).zip(self.observer.agent_renewed(name)) {
            heard.agent_due = Some(time::after(renewed, RENEW_INTERVAL));
        }
        concerned
    }

    /// Processes a renewal that is not stored. Returns whether the node's verdict may follow.
    pub(crate) fn receive_heartbeat(&mut self, heartbeat: &Heartbeat, now: Timestamp) -> bool {
        let Some(heard) = self.heard.get_mut(&heartbeat.node) else { return false };
        heard.agent_due = Some(time::after(now, RENEW_INTERVAL));
        if heartbeat.node_lease {
            heard.at = now;
        }
        self.observer.record_heartbeat(&heartbeat.node, now)
    }

    /// Restarts the grace periods of all nodes, after this process missed heartbeats because it did not run.
    pub(crate) fn restart_grace_periods(&mut self, now: Timestamp) {
        for heard in self.heard.values_mut() {
            heard.at = now;
        }
        self.observer.restart(now);
    }

    /// Takes a time out of all grace periods in which no heartbeat could be stored. They do not restart, so that they end
    /// on a server that stalls often.
    pub(crate) fn discount(&mut self, stall: SignedDuration, now: Timestamp) {
        let shift = |at: Timestamp| time::after(at, stall).min(now);
        for heard in self.heard.values_mut() {
            (heard.at, heard.agent_due) = (shift(heard.at), heard.agent_due.map(shift));
        }
        self.observer.restart(now);
    }

    /// Whether some node is ready, and so has something to lose by its silence.
    pub(crate) fn any_ready(&self) -> bool {
        self.nodes.values().any(Health::is_ready)
    }

    /// What the agents' reports say about a node; `None` if it does not exist.
    pub(crate) fn evidence<'a>(&'a self, name: &'a str, now: Timestamp) -> Option<Evidence<'a>> {
        Evidence::about(&self.observer, name, now)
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

    /// The stored verdict on a node.
    pub(crate) fn verdict(&self, name: &str) -> Option<Verdict> {
        Some(self.get(name)?.verdict?.0)
    }

    /// The names of the nodes that are dead or cut off.
    pub(crate) fn unreachable(&self) -> impl Iterator<Item = &Arc<str>> {
        self.nodes.iter().filter(|(_, node)| node.is_unreachable()).map(|(name, _)| name)
    }

    /// When the grace period of a node begins. Its last heartbeat may be ten seconds older than its silence, which the
    /// Lease of its agent shows. That does not keep a node ready whose kubelet has stopped.
    pub(crate) fn heard(&self, name: &str) -> Option<Timestamp> {
        let Heard { at, agent_due, .. } = self.heard.get(name)?;
        Some(agent_due.map_or(*at, |due| due.clamp(*at, time::after(*at, HEARTBEAT_INTERVAL))))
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
