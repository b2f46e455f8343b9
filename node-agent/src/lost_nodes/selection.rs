//! Chooses the tracked connections that depend on a lost node. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_kernel::{InboundConnection, OpenConnection, Segment};

use super::gateways::Gateway;
use crate::client_gateways::THROUGH;

/// How many connections are ended, and how many are probed, at a time. That bounds the memory.
pub(super) const MAX_CONNECTIONS: usize = 16_384;

/// What was reached through a node that has been given up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LostNode {
    /// The addresses of its pods.
    pub(super) networks: Vec<IpNet>,
    /// The gateways that had a pod there.
    pub(super) gateways: Vec<Gateway>,
}

/// The connections of one reading of conntrack.
#[derive(Debug)]
pub(super) struct Selection {
    /// Each lost node, and whether all connections to it have been ended once.
    lost: Vec<(String, LostNode, bool)>,
    /// The connections that lead nowhere, and the nodes that they led to.
    pub(super) ended: Vec<OpenConnection>,
    pub(super) nodes: BTreeSet<String>,
    /// The connections that take another gateway pod by now, or may never have taken the lost one. Only their servers know
    /// whether they can go on.
    pub(super) rerouted: BTreeMap<InboundConnection, Option<Segment>>,
}

impl Selection {
    pub(super) fn new(lost: &BTreeMap<String, LostNode>, swept: &BTreeSet<String>) -> Self {
        let lost = lost.iter().map(|(name, node)| (name.clone(), node.clone(), swept.contains(name)));
        Self { lost: lost.collect(), ended: Vec::new(), nodes: BTreeSet::new(), rerouted: BTreeMap::new() }
    }

    /// Takes the connection if it depends on a lost node. `is_closed` tells whether a gateway has no way to an address.
    pub(super) fn add(&mut self, connection: &OpenConnection, is_closed: impl Fn(IpAddr) -> bool) {
        let (server, has_room) = (connection.translated.service.ip(), !self.is_full());
        // A connection that has been answered since the first sweep is a new one. Its node is back, and the probes have
        // yet to confirm that.
        for (name, node, is_swept) in
            self.lost.iter().filter(|(.., is_swept)| !(*is_swept && connection.is_answered))
        {
            let gateway = node.gateways.iter().find(|gateway| {
                gateway.destination.contains(&server)
                    && gateway.has_clients == (connection.mark & THROUGH != 0)
            });
            // A gateway with clients refuses their segments while it is closed, so a probe is enough.
            let is_ended = has_room
                && (node.networks.iter().any(|network| network.contains(&server))
                    || gateway.is_some_and(|gateway| !gateway.has_clients && is_closed(server)));
            if is_ended {
                self.ended.push(*connection);
                self.nodes.insert(name.clone());
                return;
            }
            if gateway.is_some() && !is_swept && self.rerouted.len() < MAX_CONNECTIONS {
                self.rerouted.insert(connection.original, None);
            }
        }
    }

    /// Whether connections may have been left out that have to be ended.
    pub(super) fn is_full(&self) -> bool {
        self.ended.len() >= MAX_CONNECTIONS
    }
}
