//! Merges the EndpointSlices of a Service's port, and chooses the endpoints for each traffic policy.

use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::discovery::v1::{self, EndpointHints, EndpointSlice};
use litek8s_nft::Family;

use super::{is_unicast, port_number};
use crate::inputs::Protocol;
use crate::topology::{Place, Topology};

/// Whether an endpoint takes connections; the best comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Ready,
    /// It still serves, and is used while none is ready.
    Terminating,
    Down,
}

#[derive(Debug)]
struct Endpoint<'a> {
    address: SocketAddr,
    state: State,
    place: Place,
    is_node: bool,
    hints: Option<&'a EndpointHints>,
}

/// The endpoints of one port of a Service in one family, sorted and without duplicates.
#[derive(Debug)]
pub(super) struct Endpoints<'a> {
    all: Vec<Endpoint<'a>>,
    topology: &'a Topology,
}

impl<'a> Endpoints<'a> {
    /// Ports are matched by name and protocol; the number may differ from slice to slice. An endpoint that is in
    /// several slices, as while it moves between them, counts once and with its best state. What cannot be an endpoint
    /// is skipped.
    pub(super) fn merge(
        slices: &[&'a EndpointSlice],
        (name, protocol): (&str, Protocol),
        family: Family,
        topology: &'a Topology,
    ) -> Self {
        let mut all = Vec::new();
        for slice in slices.iter().filter(|slice| slice.address_type != "FQDN") {
            let port = slice.ports.iter().flatten().find(|port| {
                port.name.as_deref().unwrap_or_default() == name
                    && Protocol::parse(port.protocol.as_deref()) == Some(protocol)
            });
            let Some(port) = port.and_then(|port| port_number(port.port?)) else { continue };
            for endpoint in slice.endpoints.iter().flatten() {
                // Further addresses have no defined meaning.
                let ip = endpoint.addresses.first().and_then(|text| text.parse::<IpAddr>().ok());
                let Some(ip) = ip.filter(|ip| Family::of(*ip) == family && is_unicast(*ip)) else { continue };
                let node = endpoint.node_name.as_deref();
                all.push(Endpoint {
                    address: SocketAddr::new(ip, port),
                    state: state(endpoint),
                    place: topology.place(ip, node),
                    is_node: topology.is_node(ip, node),
                    hints: endpoint.hints.as_ref(),
                });
            }
        }
        Self::sorted(all, topology)
    }

    /// These addresses as ready endpoints.
    pub(super) fn given(addresses: impl Iterator<Item = SocketAddr>, topology: &'a Topology) -> Self {
        let endpoint = |address: SocketAddr| {
            let place = topology.place(address.ip(), None);
            Endpoint { address, state: State::Ready, place, is_node: false, hints: None }
        };
        Self::sorted(addresses.map(endpoint).collect(), topology)
    }

    fn sorted(mut all: Vec<Endpoint<'a>>, topology: &'a Topology) -> Self {
        all.sort_by_key(|endpoint| (endpoint.address, endpoint.state, endpoint.place));
        all.dedup_by_key(|endpoint| endpoint.address);
        Self { all, topology }
    }

    /// The endpoints of the traffic policy `Cluster`: the ready ones that are closest by their hints (KEP-4444,
    /// KEP-3015), else the terminating ones.
    pub(super) fn cluster(&self) -> Vec<(SocketAddr, Place)> {
        let Topology { node, zone, .. } = self.topology;
        let for_node = self.hinted(|hints| {
            let nodes = hints.for_nodes.as_ref().filter(|nodes| !nodes.is_empty())?;
            Some(nodes.iter().any(|hint| hint.name == *node))
        });
        let for_zone = || {
            self.hinted(|hints| {
                let zones = hints.for_zones.as_ref().filter(|zones| !zones.is_empty())?;
                Some(zones.iter().any(|hint| Some(&hint.name) == zone.as_ref()))
            })
        };
        for_node.or_else(for_zone).unwrap_or_else(|| self.best(|_| true))
    }

    /// The endpoints of the traffic policy `Local`: the ready ones on this node, else its terminating ones (KEP-1669).
    pub(super) fn local(&self) -> Vec<(SocketAddr, Place)> {
        self.best(|endpoint| endpoint.place == Place::Here)
    }

    /// The endpoints that answer, ready or not.
    pub(super) fn serving(&self) -> impl Iterator<Item = SocketAddr> {
        self.all.iter().filter(|endpoint| endpoint.state != State::Down).map(|endpoint| endpoint.address)
    }

    /// The addresses of the ready endpoints on this node.
    pub(super) fn ready_here(&self) -> impl Iterator<Item = IpAddr> {
        self.in_state(State::Ready).filter(|one| one.place == Place::Here).map(|one| one.address.ip())
    }

    /// Whether the endpoints are the nodes themselves, and listen on `port`.
    pub(super) fn are_nodes_at(&self, port: u16) -> bool {
        !self.all.is_empty() && self.all.iter().all(|one| one.is_node && one.address.port() == port)
    }

    fn in_state(&self, state: State) -> impl Iterator<Item = &Endpoint<'a>> {
        self.all.iter().filter(move |endpoint| endpoint.state == state)
    }

    fn best(&self, wanted: impl Fn(&Endpoint<'_>) -> bool) -> Vec<(SocketAddr, Place)> {
        let select = |state| -> Vec<_> {
            self.in_state(state).filter(|one| wanted(one)).map(|one| (one.address, one.place)).collect()
        };
        let ready = select(State::Ready);
        if ready.is_empty() { select(State::Terminating) } else { ready }
    }

    /// The ready endpoints whose hint is for us. Hints count only if all ready endpoints have one, and one is for us.
    fn hinted(&self, is_for_us: impl Fn(&EndpointHints) -> Option<bool>) -> Option<Vec<(SocketAddr, Place)>> {
        let mut chosen = Vec::new();
        for endpoint in self.in_state(State::Ready) {
            if is_for_us(endpoint.hints?)? {
                chosen.push((endpoint.address, endpoint.place));
            }
        }
        (!chosen.is_empty()).then_some(chosen)
    }
}

fn state(endpoint: &v1::Endpoint) -> State {
    match &endpoint.conditions {
        Some(conditions) if conditions.ready == Some(false) => {
            let draining = conditions.serving != Some(false) && conditions.terminating == Some(true);
            if draining { State::Terminating } else { State::Down }
        }
        _ => State::Ready,
    }
}
