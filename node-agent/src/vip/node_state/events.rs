//! The events that change the state of a node, and how soon each of them needs a pass. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use litek8s_crds::{VipAddress, VipConfig, VipGateway, VipGuard, VipNetwork, VipRoute};
use litek8s_plan::Mac;
use litek8s_protocol::reachability::Reachability;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::NodeState;
use super::lingering::LINGER;
use crate::change::Change;
use crate::client_gateways::Reports;
use crate::probe_results::{Round, RouterStates, VipProbes};
use crate::vip::contest::Place;
use crate::vip::index::Seen;
use crate::vip::{egress, vips};

/// The interval of full comparisons, for changes that no event reported. The addresses' lifetime is three times as
/// long.
pub(crate) const FULL_PASS: Duration = Duration::from_secs(20);
/// How long to wait for further changes of objects before a pass.
const SETTLE_OBJECTS: Duration = Duration::from_millis(60);
/// The same for a VipAddress that is new, or that another node waits for: the VIP is interrupted in the meantime.
pub(crate) const SETTLE_MOVES: Duration = Duration::from_millis(5);
/// The same for a change of the VIPs that this node may take over, which is only saved.
const SETTLE_STANDBY: Duration = Duration::from_millis(250);

/// The events that the owner task receives.
#[derive(Debug)]
pub(crate) enum Event {
    /// A change of any VipAddresses, and the part of it that concerns this node's own.
    Address {
        all: Change<Arc<VipAddress>>,
        own: Option<Box<Change<VipAddress>>>,
    },
    Network(Box<Change<VipNetwork>>),
    Config(Change<VipConfig>),
    Node(Change<Seen>),
    Gateway(Change<VipGateway>),
    Route(Change<VipRoute>),
    /// The state of the gateways that select their clients.
    ClientReports(Reports),
    Guard(Change<VipGuard>),
    /// A change of the pods that the node guards on its own, and who waits until the kernel has it.
    Egress(egress::Update, Option<oneshot::Sender<()>>),
    /// The addresses of the API server.
    ApiServers(BTreeSet<IpAddr>),
    /// The API has not answered since that time.
    Silent(Instant),
    /// Neither the API nor any monitored host answers: other nodes may have taken over our addresses.
    CutOff,
    /// Another node is releasing an address, or is about to. `mac` is its hardware address, and `comes` names the
    /// VipNetwork if the address moves to this node.
    Leaves {
        address: IpAddr,
        mac: Option<Mac>,
        comes: Option<String>,
    },
    /// The first question for these addresses was sent at that time, or failed.
    Asked(BTreeSet<IpAddr>, Instant),
    /// Another host claims an address of this node.
    Claimed(Place, Mac),
    /// A round of the election's probes has ended.
    Round(Round),
    Reachability(Reachability),
    /// The results of the probes for other nodes' VIPs have changed.
    Probes(VipProbes),
    /// The node's own addresses have changed.
    OwnAddresses(Vec<IpAddr>),
    /// Which routers of VipNetworks answer.
    Routers(RouterStates),
    /// The status patch of this VIP failed.
    Unpatched(String),
}

impl NodeState {
    /// Applies an event, and returns how long to wait for further ones before the next pass.
    pub(crate) fn update(&mut self, event: Event, now: Instant) -> Duration {
        match event {
            Event::Address { all, own } => return self.update_addresses(all, own.map(|own| *own), now),
            Event::Network(change) => {
                return if self.index.network(*change) { SETTLE_OBJECTS } else { FULL_PASS };
            }
            Event::Config(change) => self.index.config(change),
            Event::Node(change) => self.index.node(change),
            Event::Gateway(change) => self.index.gateway(change),
            Event::Route(change) => self.index.route(change),
            Event::ClientReports(reports) => self.reports.clients = reports,
            Event::Guard(change) => {
                self.index.guard(change);
                // The pod may already be sending.
                return SETTLE_MOVES;
            }
            Event::Egress(update, admission) => {
                let has_changed = self.index.starting(update);
                if let Some(admission) = admission {
                    self.admissions.retain(|waiting| !waiting.is_closed());
                    self.admissions.push(admission);
                    return SETTLE_MOVES;
                }
                if !has_changed {
                    return FULL_PASS;
                }
            }
            Event::ApiServers(found) => self.index.api_servers(found),
            Event::Silent(since) => self.api.silent_since = Some(since),
            Event::CutOff => self.api.may_be_cut_off = true,
            Event::Leaves { address, mac, comes } => {
                let soon = comes.is_some();
                self.conflicts.contests.leaves(address, mac, comes, now);
                // The network is asked about the address while the other node still serves it.
                if soon {
                    return SETTLE_MOVES;
                }
            }
            // The result of a pool's probe takes no pass.
            Event::Asked(addresses, _) if !self.conflicts.contests.has_asked(&addresses) => return FULL_PASS,
            Event::Asked(addresses, at) => {
                return self.conflicts.contests.sent(&addresses, at).saturating_duration_since(now);
            }
            Event::Claimed(place, mac) => {
                self.pool_probes.claimed(place);
                self.conflicts.contests.claimed(place, mac, now);
                self.yield_claimed(place.1, mac);
                return SETTLE_MOVES;
            }
            Event::Round(round) => {
                return if self.receive_round(&round) { Duration::ZERO } else { FULL_PASS };
            }
            Event::Reachability(view) => self.receive_reachability(view, now),
            Event::Probes(probes) => {
                self.peers.record_probes(&probes, now);
                return FULL_PASS;
            }
            Event::OwnAddresses(own) => self.index.set_own(own),
            Event::Routers(states) => self.routers = states,
            Event::Unpatched(vip) => return self.reports.failed(&vip, now),
        }
        SETTLE_OBJECTS
    }

    fn update_addresses(
        &mut self,
        all: Change<Arc<VipAddress>>,
        own: Option<Change<VipAddress>>,
        now: Instant,
    ) -> Duration {
        self.record_placements(&all, now);
        let has_moved = self.lingering.end_if_moved(&all, now);
        let is_successor = self.index.placement(all);
        let Some(change) = own else {
            let is_urgent = has_moved || self.has_ipvs || self.election.takeovers().next().is_some();
            return match (is_urgent, is_successor) {
                (true, _) => SETTLE_MOVES,
                (false, true) => SETTLE_STANDBY,
                (false, false) => FULL_PASS,
            };
        };
        let is_move = matches!(&change, Change::Apply(one) if vips::waits(one) || !self.index.knows(&vips::key_of(one)));
        let is_echo = matches!(&change, Change::Apply(one) if self.is_echo(one));
        if matches!(change, Change::Reset(_)) {
            self.listed();
        }
        if self.lingering.holds_back(&change, &mut self.index, &mut self.election, now) {
            return LINGER;
        }
        self.index.address(change);
        match (is_move, is_echo) {
            (true, _) => SETTLE_MOVES,
            (false, true) => FULL_PASS,
            (false, false) => SETTLE_OBJECTS,
        }
    }
}
