//! One endpoint as this node sees it: at which address it is reached, whether it takes connections, and its rank.

use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::discovery::v1::{self, EndpointHints};
use litek8s_protocol::reachability::PeerState;

use super::NodeFacts;
use crate::ranking::{Holder, Observations, Rank};
use crate::topology::{DeviceWay, Place};

/// Whether an endpoint takes connections; the best comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum State {
    Ready,
    /// It still serves, and is used while none is ready.
    Terminating,
    Down,
}

/// Whether a probe of an endpoint can tell anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Probing {
    /// It is on no node that this one observes.
    Never,
    /// Its node has to answer first, or its pod has to be attached.
    Later,
    Now,
}

#[derive(Debug)]
pub(super) struct Endpoint<'a> {
    pub(super) address: SocketAddr,
    pub(super) state: State,
    pub(super) rank: Rank,
    pub(super) probing: Probing,
    pub(super) place: Place,
    pub(super) is_node: bool,
    /// Whether it has a `targetRef`, unlike one that is written by hand.
    pub(super) is_pod: bool,
    /// Whether it is a pod on this node's own network, which other sites reach through the mesh.
    pub(super) is_host_pod: bool,
    /// Whether it is another machine on the LAN of the node that it names.
    pub(super) is_device: bool,
    pub(super) hints: Option<&'a EndpointHints>,
}

impl<'a> Endpoint<'a> {
    /// A ready endpoint with this address and `nodeName`.
    pub(super) fn ready(mut address: SocketAddr, node: Option<&str>, facts: &NodeFacts) -> Self {
        let NodeFacts { topology, observations, .. } = facts;
        if let Some(ip) = node.and_then(|node| mesh_address(address.ip(), node, facts)) {
            address.set_ip(ip);
        }
        let (ip, place) = (address.ip(), topology.place(address.ip(), node));
        let peer = topology.node_of(ip, node).filter(|node| *node != topology.node);
        let (rank, probing) = match peer.and_then(|peer| observations.peer_state(peer)) {
            None if place == Place::Here => (Rank::Good, Probing::Now),
            None => (Rank::Good, Probing::Never),
            Some(PeerState::Reachable) => (Rank::Good, Probing::Now),
            Some(PeerState::Unreachable | PeerState::Absent) => (Rank::Unreachable, Probing::Later),
            Some(_) => (observations.initial_rank(ip), Probing::Later),
        };
        let is_node = topology.is_node(ip, node);
        Self {
            address,
            state: State::Ready,
            rank,
            probing,
            place,
            is_node,
            is_pod: false,
            is_host_pod: false,
            is_device: false,
            hints: None,
        }
    }

    /// An endpoint of a slice. It `is_cut_off` if it is not ready only because the servers do not hear from its node.
    pub(super) fn of(
        listed: &'a v1::Endpoint,
        address: SocketAddr,
        is_cut_off: bool,
        facts: &NodeFacts,
    ) -> Self {
        let NodeFacts { topology, observations, .. } = facts;
        let node = listed.node_name.as_deref();
        let mut endpoint =
            Self { state: state(listed), hints: listed.hints.as_ref(), ..Self::ready(address, node, facts) };
        endpoint.is_pod = listed.target_ref.is_some();
        if is_cut_off && endpoint.state == State::Down && !is_terminating(listed) {
            endpoint.state = State::Ready;
            if endpoint.probing == Probing::Never {
                endpoint.rank = Rank::Unreachable;
            }
        }
        if let Some(node) = node.filter(|node| !endpoint.is_pod && topology.is_device(address.ip(), node)) {
            endpoint.is_device = true;
            let on_link = observations.reachability.peer(node).is_some_and(|peer| peer.on_link);
            match topology.device_way(address.ip(), node, on_link) {
                DeviceWay::Direct => {}
                // A probe of the bare address would not take the tunnel.
                DeviceWay::Tunnel(mark) => {
                    (endpoint.place, endpoint.probing) = (Place::Device(mark), Probing::Never)
                }
                DeviceWay::None => endpoint.state = State::Down,
            }
        }
        if endpoint.place == Place::Here {
            endpoint.is_host_pod =
                endpoint.is_pod && topology.mesh_address(&topology.node, address.ip()).is_some();
            if observations.slices_are_saved {
                endpoint.verify_saved(listed, observations);
            }
        }
        endpoint
    }

    /// Compares a saved endpoint of this node with what the node has now.
    fn verify_saved(&mut self, listed: &v1::Endpoint, observations: &Observations) {
        let ip = self.address.ip();
        if self.is_host_pod {
            // DHCP may have given the node's former address to another machine.
            let own = observations.own_addresses.iter().find(|own| own.is_ipv4() == ip.is_ipv4());
            self.address.set_ip(own.copied().unwrap_or(ip));
        }
        let uid = listed.target_ref.as_ref().and_then(|pod| pod.uid.as_deref());
        match if self.is_node { Holder::SamePod } else { observations.holder(ip, uid) } {
            Holder::OtherPod => self.state = State::Down,
            Holder::Nobody => (self.rank, self.probing) = (Rank::Failing, Probing::Later),
            Holder::SamePod => {
                // The machine's shutdown may have made it unready, and no server can take that back.
                let has_restarted =
                    observations.inherited.is_none() || observations.is_inherited(self.address.ip());
                if has_restarted && uid.is_some() && self.state == State::Down && !is_terminating(listed) {
                    (self.state, self.rank, self.probing) = (State::Ready, Rank::Failing, Probing::Never);
                }
            }
        }
    }

    /// Only the endpoints with the least value get new connections.
    pub(super) fn preference(&self) -> (bool, bool, State, Rank) {
        (self.state == State::Down, self.rank.is_last_resort(), self.state, self.rank)
    }
}

/// The address in the mesh that stands for the own address `ip` of a node in another site. From here `ip` itself may
/// have no route, or be that of another machine.
fn mesh_address(ip: IpAddr, node: &str, facts: &NodeFacts) -> Option<IpAddr> {
    let NodeFacts { topology, observations, .. } = facts;
    let in_mesh = topology.mesh_address(node, ip).filter(|_| node != topology.node)?;
    let was_direct = observations.peer_state(node)? == PeerState::Unknown
        && observations.is_inherited(ip)
        && topology.node_of(ip, None) == Some(node);
    let on_link = observations.reachability.peer(node).is_some_and(|peer| peer.on_link);
    (!(on_link || was_direct || topology.shares_zone(node, ip))).then_some(in_mesh)
}

fn state(endpoint: &v1::Endpoint) -> State {
    match &endpoint.conditions {
        Some(conditions) if conditions.ready == Some(false) => {
            let draining = conditions.serving != Some(false) && is_terminating(endpoint);
            if draining { State::Terminating } else { State::Down }
        }
        _ => State::Ready,
    }
}

fn is_terminating(endpoint: &v1::Endpoint) -> bool {
    endpoint.conditions.as_ref().is_some_and(|conditions| conditions.terminating == Some(true))
}
