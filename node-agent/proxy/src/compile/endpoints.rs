//! Merges the EndpointSlices of a Service's port, and chooses the endpoints for each traffic policy.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::discovery::v1::{EndpointHints, EndpointSlice};
use kube::ResourceExt;
use litek8s_nft::Family;
use litek8s_protocol::failover::ANNOTATION_CUT_OFF_ENDPOINTS;

use super::endpoint::{Endpoint, Probing, State};
use super::{NodeFacts, is_unicast, port_number};
use crate::frontend::Compiled;
use crate::inputs::Protocol;
use crate::ranking::{Rank, Suspects};
use crate::topology::Place;

/// The endpoints of one port of a Service in one family, sorted and without duplicates.
#[derive(Debug)]
pub(super) struct Endpoints<'a> {
    all: Vec<Endpoint<'a>>,
    facts: &'a NodeFacts,
}

impl<'a> Endpoints<'a> {
    /// Ports are matched by name and protocol; the number may differ from slice to slice. An endpoint that is in
    /// several slices, as while it moves between them, counts once and with its best state. What cannot be an endpoint
    /// is skipped. `by_tunnel` leads to pods with `hostNetwork` through the mesh even on this node's LAN.
    pub(super) fn merge(
        slices: &[&'a EndpointSlice],
        (name, protocol): (&str, Protocol),
        family: Family,
        by_tunnel: bool,
        facts: &'a NodeFacts,
    ) -> Self {
        let mut all = Vec::new();
        for slice in slices.iter().filter(|slice| slice.address_type != "FQDN") {
            let port = slice.ports.iter().flatten().find(|port| {
                port.name.as_deref().unwrap_or_default() == name
                    && Protocol::parse(port.protocol.as_deref()) == Some(protocol)
            });
            let Some(port) = port.and_then(|port| port_number(port.port?)) else { continue };
            let cut_off = slice.annotations().get(ANNOTATION_CUT_OFF_ENDPOINTS).map_or("", String::as_str);
            let cut_off: BTreeSet<IpAddr> = cut_off.split(',').filter_map(|text| text.parse().ok()).collect();
            for endpoint in slice.endpoints.iter().flatten() {
                // Further addresses have no defined meaning.
                let ip = endpoint.addresses.first().and_then(|text| text.parse::<IpAddr>().ok());
                let Some(ip) = ip.filter(|ip| Family::of(*ip) == family && is_unicast(*ip)) else { continue };
                let node =
                    endpoint.node_name.as_deref().filter(|_| by_tunnel && endpoint.target_ref.is_some());
                let reached_at = node.and_then(|node| facts.topology.tunnel_address(node, ip)).unwrap_or(ip);
                all.push(Endpoint::of(
                    endpoint,
                    SocketAddr::new(reached_at, port),
                    cut_off.contains(&ip),
                    facts,
                ));
            }
        }
        Self::sorted(all, facts)
    }

    /// These addresses as ready endpoints.
    pub(super) fn given(addresses: impl Iterator<Item = SocketAddr>, facts: &'a NodeFacts) -> Self {
        Self::sorted(addresses.map(|address| Endpoint::ready(address, None, facts)).collect(), facts)
    }

    fn sorted(mut all: Vec<Endpoint<'a>>, facts: &'a NodeFacts) -> Self {
        all.sort_by_key(|endpoint| (endpoint.address, endpoint.preference(), endpoint.place));
        all.dedup_by_key(|endpoint| endpoint.address);
        Self { all, facts }
    }

    /// Lowers the rank of the `earlier` suspects, and lists the present ones in `compiled`. An endpoint becomes one
    /// while its node or pod is away, or by an unanswered connection. The only endpoint of a port is used anyway, and so
    /// is not probed.
    pub(super) fn rank_suspects(&mut self, protocol: Protocol, earlier: &Suspects, compiled: &mut Compiled) {
        let (has_choice, observations) = (self.up().nth(1).is_some(), &self.facts.observations);
        for endpoint in
            self.all.iter_mut().filter(|one| one.state != State::Down && one.probing != Probing::Never)
        {
            let target = (protocol, endpoint.address);
            // A terminating pod ends in every rollout, and is avoided anyway.
            let has_ended =
                endpoint.state == State::Ready && observations.disconnected.contains(&endpoint.address.ip());
            // A host's firewall may reject the probe of a UDP port that never answers, such as syslog's.
            let may_reject = endpoint.is_node
                || (protocol != Protocol::Tcp && self.facts.topology.is_node_address(endpoint.address.ip()));
            let is_unanswered = !may_reject && observations.unanswered.contains(&target);
            let rank = match earlier.get(&target) {
                _ if endpoint.rank.is_last_resort() => Rank::Unproven,
                _ if has_choice && has_ended => Rank::Failing,
                Some(rank) if has_choice => *rank,
                None if has_choice && observations.suspects_all => {
                    observations.initial_rank(endpoint.address.ip())
                }
                // A policy or a lossy line may have dropped the connection, so only a failed probe lowers the rank.
                None if has_choice && is_unanswered => Rank::Good,
                Some(_) | None => continue,
            };
            endpoint.rank = endpoint.rank.max(rank);
            compiled.suspects.insert(target, rank);
            compiled.probes.extend((endpoint.probing == Probing::Now).then_some(target));
        }
    }

    /// The endpoints of the traffic policy `Cluster`: of the preferred ones, those that are closest by their hints
    /// (KEP-4444, KEP-3015).
    pub(super) fn cluster(&self) -> Vec<(SocketAddr, Place)> {
        let node = &self.facts.topology.node;
        let zone = self.facts.topology.zone(node);
        let for_node = self.hinted(|hints| {
            let nodes = hints.for_nodes.as_ref().filter(|nodes| !nodes.is_empty())?;
            Some(nodes.iter().any(|hint| hint.name == *node))
        });
        let for_zone = || {
            self.hinted(|hints| {
                let zones = hints.for_zones.as_ref().filter(|zones| !zones.is_empty())?;
                Some(zones.iter().any(|hint| Some(hint.name.as_str()) == zone))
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
        self.up().filter(|one| !one.rank.is_last_resort()).map(|one| one.address)
    }

    /// Whether an endpoint does not answer although its slice says so.
    pub(super) fn is_degraded(&self) -> bool {
        self.up().any(|one| one.rank.is_last_resort())
    }

    /// The addresses of the ready endpoints on this node.
    pub(super) fn ready_here(&self) -> impl Iterator<Item = IpAddr> {
        let here = self.ready().filter(|one| one.place == Place::Here && !one.rank.is_last_resort());
        here.map(|one| one.address.ip())
    }

    /// The pods on this node's own network, in any state: another node may hear of a change first.
    pub(super) fn host_pods(&self) -> impl Iterator<Item = SocketAddr> {
        self.all.iter().filter(|one| one.is_host_pod).map(|one| one.address)
    }

    pub(super) fn has_devices(&self) -> bool {
        self.all.iter().any(|one| one.is_device)
    }

    /// The devices on this node's LAN, in any state: another node may hear of a change first.
    pub(super) fn own_devices(&self) -> impl Iterator<Item = SocketAddr> {
        self.all.iter().filter(|one| one.is_device && one.place == Place::Here).map(|one| one.address)
    }

    /// The saved endpoints on this node whose pods are known not to be attached.
    pub(super) fn detached_pods(&self) -> impl Iterator<Item = IpAddr> {
        let detached = self.all.iter().filter(|one| {
            one.place == Place::Here && one.rank == Rank::Failing && one.probing == Probing::Later
        });
        detached.filter(|_| self.facts.observations.own_pods.is_some()).map(|one| one.address.ip())
    }

    /// Whether the endpoints are the nodes themselves, listen on `port`, and are not only to be had in other sites.
    pub(super) fn are_nodes_at(&self, port: u16) -> bool {
        let is_remote = |chosen: Vec<(SocketAddr, Place)>| {
            !chosen.is_empty() && chosen.iter().all(|(_, place)| *place == Place::Mesh)
        };
        !self.all.is_empty()
            && self.all.iter().all(|one| one.is_node && !one.is_device && one.address.port() == port)
            && !is_remote(self.cluster())
    }

    /// Whether none is written by hand.
    pub(super) fn are_pods(&self) -> bool {
        self.all.iter().all(|one| one.is_pod)
    }

    fn up(&self) -> impl Iterator<Item = &Endpoint<'a>> {
        self.all.iter().filter(|endpoint| endpoint.state != State::Down)
    }

    fn ready(&self) -> impl Iterator<Item = &Endpoint<'a>> {
        self.all.iter().filter(|endpoint| endpoint.state == State::Ready)
    }

    fn best(&self, wanted: impl Fn(&Endpoint<'_>) -> bool) -> Vec<(SocketAddr, Place)> {
        let best = self.up().filter(|one| wanted(one)).map(Endpoint::preference).min();
        let chosen = self.up().filter(|one| wanted(one) && Some(one.preference()) == best);
        chosen.map(|one| (one.address, one.place)).collect()
    }

    /// The preferred endpoints whose hint is for us. Hints count only if those are ready, all have one, and one is for us.
    fn hinted(&self, is_for_us: impl Fn(&EndpointHints) -> Option<bool>) -> Option<Vec<(SocketAddr, Place)>> {
        let (best, mut chosen) = (self.up().map(Endpoint::preference).min()?, Vec::new());
        for endpoint in self.ready().filter(|one| one.preference() == best) {
            if is_for_us(endpoint.hints?)? {
                chosen.push((endpoint.address, endpoint.place));
            }
        }
        (!chosen.is_empty()).then_some(chosen)
    }
}
