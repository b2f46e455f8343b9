//! `dev restart-router`, `dev disconnect` and `dev renumber`: what happens to the network of a home.

use std::net::IpAddr;

use anyhow::{Context, Result, bail, ensure};
use ipnet::IpNet;
use litek8s_kernel::{Links, Review, review_connections};

use crate::{Cable, Member, Nat, Segment, Topology, network};

/// Switches a home's router off, or on again with an empty NAT table. The home's switch keeps working.
pub(crate) async fn power(topology: &Topology, home: &Member, on: bool) -> Result<()> {
    let cables = cables(topology, home)?;
    if on {
        forget_connections(topology, home)?;
    }
    for cable in &cables {
        network::set_carrier(topology, cable, on).await?;
    }
    Ok(())
}

/// Cuts or restores the line between a home's router and its provider.
pub(crate) async fn line(topology: &Topology, home: &Member, works: bool) -> Result<()> {
    for cable in cables(topology, home)?.iter().filter(|cable| cable.device() == "eth0") {
        if works {
            network::heal(topology, cable).await?;
        } else {
            network::cut(topology, cable).await?;
        }
    }
    Ok(())
}

/// Replaces the IPv4 address of a node, or the public one of a home, and returns the new one. Each has two addresses,
/// between which it alternates.
pub(crate) async fn renumber(topology: &Topology, member: &Member) -> Result<IpAddr> {
    match member {
        Member::Home(number) => {
            let home = topology.layout().homes.get(usize::from(*number).saturating_sub(1));
            let translates = home.is_none_or(|home| home.nat != Nat::Firewall);
            ensure!(
                translates,
                "{member} has no NAT, so its router's address is not visible to other machines: \
                 renumber its nodes instead"
            );
        }
        Member::Node(_) => {}
        Member::Lan
        | Member::Server
        | Member::Peer(_)
        | Member::Witness
        | Member::Outside
        | Member::Pod(_) => {
            bail!("the address of {member} cannot be changed: specify a node or a home")
        }
    }
    let links = Links::open(&network::open(topology, member)?)?;
    let [first, second] = topology.leases(member).with_context(|| format!("{member} has no IPv4 address"))?;
    let present = links.addresses("eth0").await?;
    let (old, new) = if present.contains(&second) { (second, first) } else { (first, second) };
    if let Member::Home(_) = member {
        links.add_address("eth0", new).await?;
        links.delete_address("eth0", old).await?;
        forget_connections(topology, member)?;
        return Ok(new.addr());
    }
    // The order of Debian's dhclient-script.
    links.delete_address("eth0", old).await?;
    links.add_address("eth0", new).await?;
    // The kernel removes the routes of an interface with its last address.
    if present.iter().filter(|address| matches!(address, IpNet::V4(_))).count() == 1 {
        for route in topology.routes(member).into_iter().filter(|route| route.to.addr().is_ipv4()) {
            links.add_route(route.to, route.via, route.device).await?;
        }
    }
    Ok(new.addr())
}

/// The cables of a home's router.
fn cables(topology: &Topology, home: &Member) -> Result<Vec<Cable>> {
    ensure!(matches!(home, Member::Home(_)), "{home} is not a home: specify home-1, home-2, …");
    let cables: Vec<Cable> = topology.cables().into_iter().filter(|cable| cable.member == *home).collect();
    let has_segment = cables.iter().any(|cable| matches!(cable.segment, Segment::Home(_)));
    ensure!(has_segment, "cluster {} has no {home}: start one with --topology homes", topology.name());
    Ok(cables)
}

fn forget_connections(topology: &Topology, home: &Member) -> Result<()> {
    let router = network::open(topology, home)?;
    review_connections(&router, |_| Review::Delete)
        .with_context(|| format!("empty the NAT table of {home}"))?;
    Ok(())
}
