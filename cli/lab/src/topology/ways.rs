//! Determines the path of packets between two members, and the source addresses that they have on it.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Context, Result, bail, ensure};
use ipnet::IpNet;

use super::Topology;
use crate::{Member, Segment};

/// What `dev renumber` adds to the last byte of a home's address and of a node's. The results collide with no other.
const SECOND_LEASE: (u8, u8) = (40, 175);

impl Topology {
    /// The IPv4 address that a node or a home starts with, and the one that `dev renumber` gives it.
    pub(crate) fn leases(&self, member: &Member) -> Option<[IpNet; 2]> {
        let offset = match member {
            Member::Home(_) => SECOND_LEASE.0,
            Member::Node(_) => SECOND_LEASE.1,
            Member::Lan
            | Member::Server
            | Member::Peer(_)
            | Member::Witness
            | Member::Outside
            | Member::Pod(_) => return None,
        };
        let IpNet::V4(first) = self.addresses(member).first()?.address else { return None };
        let second = Ipv4Addr::from(u32::from(first.addr()) + u32::from(offset));
        Some([first.into(), IpNet::new(second.into(), first.prefix_len()).ok()?])
    }

    /// The addresses that a member has or may get.
    fn ever_reached_at(&self, member: &Member) -> Vec<IpAddr> {
        let second = self.leases(member).map(|[_, second]| second.addr());
        self.reached_at(member).into_iter().chain(second).collect()
    }

    /// The address of a node behind a home's router; without `node`, of the first one.
    pub(crate) fn behind(&self, home: &Member, node: Option<&Member>) -> Result<Ipv4Addr> {
        let Member::Home(number) = home else { bail!("{home} is not a home") };
        let inside = |node: &Member| self.segment(node) == Some(Segment::Home(*number));
        let node = match node {
            Some(node) if inside(node) => node.clone(),
            Some(node) => bail!("{node} is not in {home}"),
            None => self
                .nodes()
                .chain(self.servers())
                .find(inside)
                .with_context(|| format!("no node is in {home}"))?,
        };
        let four = |address: IpAddr| if let IpAddr::V4(four) = address { Some(four) } else { None };
        self.reached_at(&node)
            .into_iter()
            .find_map(four)
            .with_context(|| format!("{node} has no IPv4 address"))
    }

    /// The source addresses that packets of a member, or of the nodes behind it, have outside.
    pub(crate) fn seen_as(&self, member: &Member) -> Vec<IpAddr> {
        let mut addresses = self.ever_reached_at(member);
        if let Member::Home(number) = member
            && let Some(home) = self.home(*number)
        {
            addresses.retain(|address| home.translates(*address));
            let inside = |node: &Member| self.segment(node) == Some(Segment::Home(*number));
            let inside = self
                .nodes()
                .chain(self.servers())
                .filter(inside)
                .flat_map(|node| self.ever_reached_at(&node));
            addresses.extend(inside.filter(|address| !home.translates(*address)));
        }
        addresses
    }

    /// The two ends on the innermost segment that packets between two members cross: the members themselves, or the
    /// routers that they are behind.
    pub(crate) fn meeting(&self, one: &Member, other: &Member) -> Result<(Member, Member)> {
        ensure!(one != other, "both ends are {one}: name two different machines");
        let (ones, others) = (self.way_out(one), self.way_out(other));
        ensure!(!ones.is_empty() && !others.is_empty(), "{one} and {other} do not send each other packets");
        let meet = ones.iter().find_map(|(near, segment)| {
            let far = others.iter().find(|(_, other)| other == segment)?;
            Some((near.clone(), far.0.clone()))
        });
        let (near, far) = meet.with_context(|| format!("{one} and {other} have no network in common"))?;
        ensure!(near != far, "one of {one} and {other} is behind the other: name the machine at the far end");
        Ok((near, far))
    }

    /// A member and the routers that it is behind, each with the segment that it sends to.
    fn way_out(&self, member: &Member) -> Vec<(Member, Segment)> {
        let mut way = Vec::new();
        let mut at = Some(member.clone());
        while let Some(member) = at {
            let Some(segment) = self.segment(&member) else { break };
            at = if let Segment::Home(home) = segment { Some(Member::Home(home)) } else { None };
            way.push((member, segment));
        }
        way
    }
}
