//! Monitors the nodes that advertise an anycast VIP by their own addresses: the VIP answers while any of them lives. Pure.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use ipnet::IpNet;
use litek8s_crds::VipPlacement;

use super::{Neighbours, Place};
use crate::change::Change;
use crate::vip::vips;

/// Stands in the place of an advertiser for the UID of a VipAddress, so that its record outlasts every one of them.
const ADVERTISER: &str = "advertiser";

impl Neighbours {
    /// Applies a change of VipAddresses with their successors.
    pub(crate) fn placement(&mut self, change: Change<Arc<VipPlacement>>) {
        let is_routed = |one: &Arc<VipPlacement>| {
            one.spec.virtual_cidr.parse().is_ok_and(|cidr: IpNet| cidr.prefix_len() == cidr.max_prefix_len())
        };
        match change {
            Change::Reset(all) => {
                self.routed =
                    all.into_iter().filter(is_routed).map(|one| (vips::key_of(&one), one)).collect();
            }
            Change::Apply(one) if is_routed(&one) => drop(self.routed.insert(vips::key_of(&one), one)),
            Change::Apply(one) | Change::Delete(one) => drop(self.routed.remove(&vips::key_of(&one))),
        }
    }

    /// Replaces the places of anycast VIPs with one for each of their nodes.
    pub(super) fn substitute_advertisers(&mut self) {
        self.places.retain(|_, place| place.uid != ADVERTISER);
        let routed = std::mem::take(&mut self.routed);
        for (key, placement) in &routed {
            let spec = &placement.spec;
            let bgp = self.networks.get(&spec.network).and_then(|network| network.bgp.as_ref());
            if !bgp.is_some_and(|bgp| bgp.is_anycast(spec.egress_enabled)) {
                // It may have been anycast until now.
                self.apply(placement);
                continue;
            }
            self.places.remove(key);
            for node in placement.successors.iter().map(|successor| &successor.node).chain([&spec.node]) {
                let Some(address) = self.address_of(node).filter(|_| *node != self.own) else { continue };
                let (network, uid) = (spec.network.clone(), ADVERTISER.to_owned());
                // Its address may be on another link, so silence counts only after an answer.
                let place = Place { node: node.clone(), network, address, uid, programmed: false };
                self.places.insert(format!("{}@{node}", spec.network), place);
            }
        }
        self.routed = routed;
    }

    /// Whether a probed address is a node's own.
    pub(crate) fn is_advertiser(&self, address: IpAddr) -> bool {
        self.asked.values().any(|(place, _)| place.address == address && place.uid == ADVERTISER)
    }

    pub(crate) fn own_ipv4(&self) -> Option<Ipv4Addr> {
        if let IpAddr::V4(own) = self.address_of(&self.own)? { Some(own) } else { None }
    }
}
