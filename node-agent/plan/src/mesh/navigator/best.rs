//! The navigator's search for the best kind of path to each peer, and its report about them.
//!
//! The order is: plain routing on a trusted LAN, WireGuard on the LAN, WireGuard through routers, a relay over UDP, and a
//! relay over TLS. A peer that reports nothing about its paths is of an earlier release, and is left on the path it has.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use litek8s_crds::{PathDetail, PathKind, PathReport, PathState};

use super::Navigator;
use super::tls::Tls;
use crate::PeerKey;
use crate::mesh::cost::{self, Cost};
use crate::mesh::diff::ObservedDevice;
use crate::mesh::lane::{FirewallDrops, ProbedLane};
use crate::mesh::path::ProbeWay;
use crate::mesh::upgrade::{Upgrade, UpgradeEffect, UpgradeFacts};

/// How many endpoints of a peer are asked at a time.
const MAX_ASKED: usize = 4;
/// With more peers than this, ordinary WireGuard paths are left out of the report, which keeps the Node small.
const MAX_REPORTED: usize = 32;
/// For how many milliseconds after each look at a trial no other endpoint is tried.
const PINNED: u64 = 1000;

/// What the Nodes say that matters for the choice of paths.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PathFacts {
    /// The reports of all nodes that have one, including this node's.
    pub reports: BTreeMap<String, PathReport>,
    /// The nodes with an API server to which this agent can open a TLS connection.
    pub servers: BTreeSet<String>,
    /// The nodes on a trusted LAN. This node is among them only if it can route without WireGuard.
    pub trusted: BTreeSet<String>,
    /// The nodes whose lanes admit only packets to pods, because their agent is of 0.4.0.
    pub pods_only: BTreeSet<String>,
}

/// Something to do for a better path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathTask {
    /// Ask a peer at this endpoint, outside the tunnel and from WireGuard's port. An answer from there is passed to
    /// [`Navigator::answered_outside`].
    Ask(PeerKey, SocketAddr),
    /// Set a peer's endpoint, and keep its session.
    Move(PeerKey, SocketAddr),
    /// Send an unencrypted probe. Its answer is passed to [`Navigator::answered`] if it arrives on the same interface.
    LanProbe {
        /// The neighbour's address on the LAN, which determines the interface.
        via: IpAddr,
        /// The source address.
        from: IpAddr,
        /// The destination address.
        to: IpAddr,
        /// The number that the answer repeats.
        number: u64,
        /// The size in bytes, limited by the MTU of the WireGuard device.
        size: u32,
    },
}

/// The state of the search that concerns all peers.
#[derive(Debug, Clone, Default)]
pub(super) struct Best {
    pub(super) facts: PathFacts,
    pub(super) tasks: Vec<PathTask>,
    pub(super) tls: Tls,
    pub(super) firewall_drops: FirewallDrops,
    /// The published costs of the relays.
    costs: BTreeMap<String, u32>,
}

/// The state of the search for one peer.
#[derive(Debug, Clone, Default)]
pub(super) struct Choice {
    /// The kind of the WireGuard path that worked last.
    pub(super) kind: Option<PathKind>,
    /// The peer's endpoint at the latest reading of the device.
    pub(super) endpoint: Option<SocketAddr>,
    pub(super) upgrade: Upgrade,
    pub(super) lanes: Vec<ProbedLane>,
    cost: Cost,
}

impl Choice {
    pub(super) fn wakes(&self) -> impl Iterator<Item = u64> {
        self.lanes.iter().map(ProbedLane::wake).chain(self.upgrade.wake())
    }

    pub(super) fn lane_answered(&mut self, now: u64, from: IpAddr, sequence: u64) {
        if let Some(probed) = self.lanes.iter_mut().find(|probed| probed.lane.pods.contains(&from)) {
            probed.answered(now, sequence);
        }
    }
}

impl Navigator {
    /// Updates what the Nodes say about paths.
    pub fn set_path_facts(&mut self, facts: PathFacts) {
        self.best.facts = facts;
    }

    /// Records that a peer has answered a [`PathTask::Ask`] from the endpoint that was asked.
    pub fn answered_outside(&mut self, peer: &str, at: SocketAddr) {
        if let Some(pair) = self.pairs.get_mut(peer) {
            pair.choice.upgrade.answered(at);
        }
    }

    /// Returns what [`poll`](Self::poll) has decided to do for better paths. It is to be done before that call's own tasks.
    pub fn take_path_tasks(&mut self) -> Vec<PathTask> {
        std::mem::take(&mut self.best.tasks)
    }

    /// The kind and cost of the path to each peer, for the annotation of the own Node.
    pub fn path_details(&self) -> BTreeMap<String, PathDetail> {
        let mut details = BTreeMap::new();
        for (name, pair) in &self.pairs {
            let is_routed = pair.choice.lanes.iter().any(|probed| probed.lane.is_routed);
            let Some(kind) = is_routed.then_some(PathKind::Routed).or(pair.choice.kind) else { continue };
            let mut detail = PathDetail::new(kind);
            detail.cost = self.best.costs.get(name).copied();
            detail.unrouted = self.why_unrouted(name, kind);
            let is_ordinary = [PathKind::Lan, PathKind::Udp].map(PathDetail::new).contains(&detail);
            if !is_ordinary || self.pairs.len() <= MAX_REPORTED {
                details.insert(name.clone(), detail);
            }
        }
        details
    }

    /// Whether any peer is outside this node's LAN. One whose LAN has the same addresses shows that by its path.
    pub fn has_remote_peer(&self) -> bool {
        self.members.values().any(|member| self.around.is_elsewhere(&member.node.candidates))
            || self.pairs.values().any(|pair| pair.choice.kind == Some(PathKind::Tls))
    }

    /// The kind of path to `peer` in the report of `node`.
    pub(super) fn reported_kind(&self, node: &str, peer: &str) -> Option<PathKind> {
        Some(self.best.facts.reports.get(node)?.peers.get(peer)?.kind)
    }

    pub(super) fn seek_better_paths(&mut self, now: u64, device: &ObservedDevice) {
        self.best.tasks.clear();
        self.probe_lanes(now);
        for (pair, (name, member)) in self.pairs.values_mut().zip(&self.members) {
            let (path, choice) = (&mut pair.path, &mut pair.choice);
            let kind_of = |at: SocketAddr| self.around.kind(at, &member.node.candidates);
            choice.endpoint = device.peers.get(&member.node.key).and_then(|found| found.endpoint);
            if path.is_proven() {
                choice.kind = choice.endpoint.map(kind_of).or(choice.kind);
            }
            let current = choice.endpoint.map(kind_of);
            let may_move = self.best.facts.reports.contains_key(name)
                && !pair.hushed
                && (path.state() == PathState::Direct || current == Some(PathKind::Tls));
            let is_better = |at: &SocketAddr| may_move && Some(kind_of(*at)) < current;
            let better: Vec<_> = path.aims().iter().copied().filter(is_better).take(MAX_ASKED).collect();
            if better.is_empty() && path.is_proven() {
                choice.upgrade.settled(now);
            }
            if !choice.upgrade.is_due(now) {
                continue;
            }
            let (is_proven, losses, rtt) = (path.is_proven(), path.direct().losses(), path.line_rtt());
            let facts = UpgradeFacts { endpoint: choice.endpoint, better, is_proven, losses, rtt };
            let was_on_trial = choice.upgrade.is_on_trial();
            self.best.tasks.extend(choice.upgrade.poll(now, &facts).into_iter().map(|effect| match effect {
                UpgradeEffect::Ask(at) => PathTask::Ask(member.node.key, at),
                UpgradeEffect::Move(at) => PathTask::Move(member.node.key, at),
            }));
            if choice.upgrade.is_on_trial() {
                path.pin_endpoint(now + PINNED);
                if !was_on_trial {
                    path.check_mtu(ProbeWay::Direct);
                }
            }
        }
        self.measure_relays(now);
        self.steer_tls(now);
    }

    fn measure_relays(&mut self, now: u64) {
        let has_choice = self.relays.iter().filter(|relay| self.pairs.contains_key(*relay)).count() > 1;
        let mut measured = BTreeMap::new();
        for relay in self.relays.iter().filter(|_| has_choice) {
            let Some(pair) = self.pairs.get_mut(relay) else { continue };
            let cost = pair.choice.cost.sample(now, &pair.path, pair.choice.kind);
            measured.extend(cost.map(|cost| (relay.clone(), cost)));
        }
        if cost::is_outdated(&self.best.costs, &measured) {
            self.best.costs = measured;
        }
    }
}
