//! What this node has observed about endpoints, which may be newer than their conditions in the API. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use litek8s_protocol::reachability::{PeerState, Reachability};

use crate::inputs::{OwnPods, Protocol};

/// How likely an endpoint is to answer; the best comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// Nothing speaks against it.
    Good,
    /// It or its node has yet to answer a probe.
    Unproven,
    /// Its node is reachable, but its pod has not started, has ended or does not listen.
    Failing,
    /// Its node is unreachable.
    Unreachable,
}

impl Rank {
    /// Whether even a terminating endpoint is better, and flows are moved away.
    pub(crate) fn is_last_resort(self) -> bool {
        self >= Self::Failing
    }
}

/// One port of an endpoint.
pub(crate) type Target = (Protocol, SocketAddr);

/// The endpoints of a Service whose pod may have ended, or whose node may have booted, since the API last heard of them.
/// Each has at best this rank until it passes a probe.
pub(crate) type Suspects = BTreeMap<Target, Rank>;

/// The observations that hold for all Services.
#[derive(Debug, Clone, Default)]
pub(crate) struct Observations {
    pub(crate) reachability: Reachability,
    pub(crate) own_pods: Option<OwnPods>,
    pub(crate) own_addresses: Vec<IpAddr>,
    /// Whether an empty `reachability` only means that the mesh has not started.
    pub(crate) awaits_peers: bool,
    /// The endpoints in the table of the previous agent; `None` after a boot.
    pub(crate) inherited: Option<BTreeSet<IpAddr>>,
    /// Whether the EndpointSlices come from the checkpoint.
    pub(crate) slices_are_saved: bool,
    /// Whether those are compiled for the first time, which makes all endpoints suspects.
    pub(crate) suspects_all: bool,
    /// The endpoints that become suspects with the next compilation, because they have not answered a connection.
    pub(crate) unanswered: BTreeSet<Target>,
    /// The addresses that do so because they have left `own_pods`.
    pub(crate) disconnected: BTreeSet<IpAddr>,
}

/// Who has the address of a saved endpoint in this node's pod network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Holder {
    SamePod,
    OtherPod,
    Nobody,
}

impl Observations {
    /// The state of another node; `None` if it is not probed.
    pub(crate) fn peer_state(&self, node: &str) -> Option<PeerState> {
        let state = self.reachability.peer(node).map(|peer| peer.state);
        state.or(self.awaits_peers.then_some(PeerState::Unknown))
    }

    /// Whether the previous agent sent connections to this address.
    pub(crate) fn is_inherited(&self, ip: IpAddr) -> bool {
        self.inherited.as_ref().is_some_and(|endpoints| endpoints.contains(&ip))
    }

    /// The rank of an endpoint until its first probe ends. A restarted agent keeps the choice of the previous one.
    pub(crate) fn initial_rank(&self, ip: IpAddr) -> Rank {
        if self.is_inherited(ip) { Rank::Good } else { Rank::Unproven }
    }

    pub(crate) fn holder(&self, ip: IpAddr, uid: Option<&str>) -> Holder {
        match self.own_pods.as_ref().map(|pods| pods.get(&ip)) {
            Some(Some(own)) if own.is_empty() || uid.is_none_or(|uid| uid == own) => Holder::SamePod,
            Some(Some(_)) => Holder::OtherPod,
            None if self.is_inherited(ip) => Holder::SamePod,
            None | Some(None) => Holder::Nobody,
        }
    }

    /// Takes a new view, and returns the nodes whose endpoints may rank or be reached differently in it.
    pub(crate) fn set_reachability(&mut self, new: Reachability) -> BTreeSet<String> {
        let old = std::mem::replace(&mut self.reachability, new);
        let of = |view: &Reachability, node: &str| view.peer(node).map(|peer| (peer.state, peer.on_link));
        let nodes = old.peers().chain(self.reachability.peers()).map(|(node, _)| node);
        nodes.filter(|node| of(&old, node) != of(&self.reachability, node)).map(str::to_owned).collect()
    }
}
