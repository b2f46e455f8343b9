//! `dev cut` and `dev heal`: drop all or some of the packets between two machines.
//!
//! The packets are dropped where they leave the innermost network that both machines share: at the receiving machine,
//! or at the router of its home before the router has processed them.

use std::net::IpAddr;

use anyhow::Result;
use litek8s_dev::Between;
use litek8s_kernel::Netns;

use crate::router::nft;
use crate::{Part, Topology, network};

/// The nftables table with the dropped addresses, in the receiver's namespace.
const TABLE: &str = "dev-cut";

/// Drops the packets between two machines, or only those of the first one. Repeating it has no further effect.
pub(crate) fn cut(topology: &Topology, between: &Between, only: Option<Part>) -> Result<()> {
    each(topology, between, |namespace, address| {
        // Adding the table twice would duplicate the rules in its chain.
        if nft(namespace, &format!("list table inet {TABLE}")).is_err() {
            nft(namespace, &rules())?;
        }
        nft(namespace, &format!("add element inet {TABLE} {} {{ {address} }}", set(only, address)))
    })
}

/// Undoes [`cut`] for all kinds of packets. Without a cut it does nothing.
pub(crate) fn heal(topology: &Topology, between: &Between) -> Result<()> {
    each(topology, between, |namespace, address| {
        for part in parts() {
            let element = format!("element inet {TABLE} {} {{ {address} }}", set(part, address));
            if nft(namespace, &format!("get {element}")).is_ok() {
                nft(namespace, &format!("delete {element}"))?;
            }
        }
        Ok(())
    })
}

fn parts() -> impl Iterator<Item = Option<Part>> {
    std::iter::once(None).chain(Part::ALL.map(Some))
}

/// The set of source addresses whose packets of this kind are dropped.
fn set(part: Option<Part>, address: IpAddr) -> String {
    let name = match part {
        None => "all",
        Some(Part::Udp) => "udp",
        Some(Part::Payload) => "payload",
        Some(Part::Large) => "large",
    };
    format!("{name}-from-{}", if address.is_ipv4() { "ip" } else { "ip6" })
}

fn rules() -> String {
    let (mut sets, mut rules) = (String::new(), String::new());
    for part in parts() {
        let some = part.map_or("", Part::matches);
        for (address, kind, family) in
            [(IpAddr::from([0; 4]), "ipv4_addr", "ip"), (IpAddr::from([0; 16]), "ipv6_addr", "ip6")]
        {
            let set = set(part, address);
            sets.push_str(&format!("set {set} {{ type {kind}; }}\n"));
            rules.push_str(&format!("{family} saddr @{set} {some} drop\n"));
        }
    }
    format!(
        "table inet {TABLE} {{\n{sets}chain lost {{ type filter hook prerouting priority raw;\n{rules}}}\n}}"
    )
}

/// Calls `change` for every receiving namespace, with each source address to drop.
fn each(
    topology: &Topology,
    between: &Between,
    mut change: impl FnMut(&Netns, IpAddr) -> Result<()>,
) -> Result<()> {
    let Between { from, to, one_way, .. } = between;
    let directions = [(from, to), (to, from)];
    for (from, to) in directions.into_iter().take(if *one_way { 1 } else { 2 }) {
        let (heard, deaf) = topology.meeting(from, to)?;
        let deaf = network::open(topology, &deaf)?;
        for address in topology.seen_as(&heard) {
            if network::has_ipv6() || address.is_ipv4() {
                change(&deaf, address)?;
            }
        }
    }
    Ok(())
}
