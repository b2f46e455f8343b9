//! The observed kernel state: all of our own, and as much of the rest as a plan has to know.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Address, AddressKey, AllowedIp, Family, Interface, PeerKey, Route, RouteKey, Rule, Tunnel};

/// The mark and mask of the rules by which Tailscale's own packets skip its route table.
const TAILSCALE_BYPASS: (u32, u32) = (0x8_0000, 0xff_0000);

/// A rule of another program that matches on the packet mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ForeignRule {
    /// The address family of the packets.
    pub family: Family,
    /// Its priority.
    pub priority: u32,
    /// The mark that it matches.
    pub mark: u32,
    /// The bits of the mark that it compares.
    pub mask: u32,
    /// The route table that it leads to.
    pub table: u32,
}

/// The kernel state, read at one point in time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observed {
    /// All interfaces, by name.
    pub interfaces: BTreeMap<String, Interface>,
    /// The WireGuard interfaces of other programs, by name. They include the allowed IPs that we added, until
    /// [`Claims`](crate::Claims) separates those.
    pub tunnels: BTreeMap<String, Tunnel>,
    /// The allowed IPs that we added to these interfaces, each with its current peer.
    pub allowed_ips: BTreeMap<AllowedIp, PeerKey>,
    /// Addresses with our label (IPv4) or protocol number (IPv6).
    pub addresses: BTreeMap<AddressKey, Address>,
    /// Routes with our protocol number.
    pub routes: BTreeMap<RouteKey, Route>,
    /// Rules with our protocol number.
    pub rules: BTreeSet<Rule>,
    /// Rules of other programs that match on the packet mark.
    pub foreign_rules: BTreeSet<ForeignRule>,
    /// Our nftables table.
    pub nft: Option<litek8s_nft::Table>,
}

impl Observed {
    /// Rules of other programs that compare bits of `mask`. They could match our marked packets, and our rules theirs.
    pub fn mark_conflicts(&self, mask: u32) -> Vec<ForeignRule> {
        self.foreign_rules.iter().filter(|rule| rule.mask & mask != 0).copied().collect()
    }

    /// `priority`, or the last one before Tailscale's rules if that is lower. Those lead all packets to a table that has
    /// the routes of exit nodes and subnet routers, often also one to the node's own LAN.
    pub fn before_tailscale(&self, priority: u32) -> u32 {
        let theirs = self.foreign_rules.iter().filter(|rule| (rule.mark, rule.mask) == TAILSCALE_BYPASS);
        theirs.map(|rule| rule.priority.max(2) - 1).fold(priority, u32::min)
    }

    /// The WireGuard interfaces, with the allowed IPs in `ours` added to their peers.
    pub fn tunnels_with<'a>(
        &self,
        ours: impl Iterator<Item = (&'a AllowedIp, &'a PeerKey)>,
    ) -> BTreeMap<String, Tunnel> {
        let mut tunnels = self.tunnels.clone();
        for (key, peer) in ours {
            let peer = tunnels.get_mut(&key.interface).and_then(|tunnel| tunnel.peers.get_mut(peer));
            peer.map(|peer| peer.allowed_ips.insert(key.network));
        }
        tunnels
    }

    /// Whether the node has no state of ours at all.
    pub fn is_empty(&self) -> bool {
        self.addresses.is_empty()
            && self.routes.is_empty()
            && self.rules.is_empty()
            && self.allowed_ips.is_empty()
            && self.nft.is_none()
    }
}
