//! Gives the BGP speakers the routes of the VIPs that a pass has put in place. It changes nothing in the kernel.

use std::collections::BTreeSet;
use std::net::IpAddr;

use litek8s_plan::{Observed, Plan};
use litek8s_protocol::reachability::PeerState;
use tokio::time::Instant;

use super::Owner;

impl Owner {
    pub(super) fn advertise(&mut self, plan: &Plan, observed: &Observed) {
        if self.state.index.synced() {
            self.bgp.source.update(&self.state.index);
        }
        self.bgp.source.use_key();
        self.bgp.source.choose_sources(observed);
        let is_up = |name: &String| observed.interfaces.get(name).is_some_and(|link| link.up && link.carrier);
        let usable = plan.desired.addresses.keys().filter(|key| is_up(&key.interface));
        let held: BTreeSet<IpAddr> = usable.map(|key| key.address.addr()).collect();
        let is_configured =
            |address: &IpAddr| plan.desired.addresses.keys().any(|key| key.address.addr() == *address);
        let has_just_left =
            |address: &IpAddr| self.state.last_present.contains_key(address) && !is_configured(address);
        // The route of a VIP that moves stays until the next holder's has replaced it. Without any, routers would reject
        // its clients and tell their own peers.
        self.bgp
            .routes
            .retain(|address, route| held.contains(address) || (!route.is_anycast && has_just_left(address)));
        let candidates = self.state.election.candidates().filter(|one| held.contains(&one.vip.address()));
        for candidate in candidates {
            if let Some(route) = &candidate.advertisement {
                let others =
                    candidate.other_nodes().filter_map(|node| self.state.peers.view.peer(&node.name));
                let absent = others.filter(|peer| peer.state == PeerState::Absent).count();
                self.bgp.routes.insert(candidate.vip.address(), route.outranking(absent));
            } else if !candidate.vip.is_routed() {
                self.bgp.routes.remove(&candidate.vip.address());
            }
        }
        self.bgp.apply(Instant::now());
    }
}
