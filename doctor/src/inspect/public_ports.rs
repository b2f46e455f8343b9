//! What a cluster offers on each public address, and which object asks for it, for `doctor` and the web UI. Pure.
//!
//! The list follows from the objects and the nodes' reports. It does not know the firewalls on the way, nor the
//! machines' other programs.

mod addresses;
mod offers;
#[cfg(test)]
mod tests;

use std::fmt;
use std::net::IpAddr;

use litek8s_command::output::printable;
use litek8s_crds::Port;
use serde::Serialize;

use super::snapshot::{Snapshot, describe_gaps};
pub use addresses::is_public;

/// The most groups of addresses, addresses of one group, and ports of one group that are printed.
const MAX_GROUPS: usize = 20;
const MAX_ADDRESSES: usize = 5;
const MAX_PORTS: usize = 50;

/// A cluster's public addresses, with their ports.
#[derive(Debug, Clone, Serialize)]
pub struct PublicPorts {
    addresses: Vec<PublicAddress>,
    /// Why some addresses or ports may be missing.
    unread: Vec<String>,
}

#[derive(Debug, Clone, Serialize)]
struct PublicAddress {
    address: IpAddr,
    kind: Holder,
    /// Whose address it is, in words.
    description: String,
    ports: Vec<Offer>,
}

/// What has an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
enum Holder {
    /// A node, or the NAT that passes connections on to it.
    Node,
    /// A server or witness that is not also a node.
    Server,
    #[serde(rename = "VIP")]
    Vip,
    /// Only a Service names it.
    External,
    /// The router that nodes are behind.
    Router,
}

/// One port of an address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
struct Offer {
    /// `None` for all ports on which a machine listens.
    #[serde(skip_serializing_if = "Option::is_none")]
    port: Option<Port>,
    /// How it is offered, such as `NodePort`.
    kind: &'static str,
    /// What asks for it.
    object: String,
    /// The only networks that may connect, if there is such a limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    source_ranges: Option<Vec<String>>,
    /// What else decides whether it answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<String>,
}

impl PublicPorts {
    /// Lists them from a snapshot that has the pods.
    pub fn of(cluster: &Snapshot) -> Self {
        // Only the servers of litek8s name their members.
        let members = cluster.members.as_ref().and_then(|members| members.as_ref().err());
        let members = members.filter(|failure| failure.code != Some(404));
        let unread = describe_gaps([
            cluster.nodes.gap(),
            cluster.services.gap(),
            cluster.pods.gap(),
            cluster.addresses.gap(),
            members.map(|failure| ("servers".to_owned(), failure.clone())),
        ]);
        let offers = offers::Offers::new(cluster);
        let places = addresses::places(cluster, offers.named_addresses());
        let listed = places.into_iter().map(|place| PublicAddress {
            ports: offers.at(&place),
            address: place.ip,
            kind: place.holder,
            description: place.description,
        });
        Self { addresses: listed.collect(), unread }
    }

    /// The addresses with the same ports are together.
    fn groups(&self) -> Vec<Vec<&PublicAddress>> {
        let mut groups: Vec<Vec<&PublicAddress>> = Vec::new();
        for address in &self.addresses {
            match groups.iter_mut().find(|group| group[0].ports == address.ports) {
                Some(group) => group.push(address),
                None => groups.push(vec![address]),
            }
        }
        // A heading without ports would seem to belong to the next group.
        groups.sort_by_key(|group| group[0].ports.is_empty());
        groups
    }
}

impl Offer {
    fn cells(&self) -> [String; 4] {
        let port = self.port.map_or_else(|| "all".to_owned(), |port| port.to_string());
        let ranges = self.source_ranges.as_ref().map(|ranges| match &ranges[..] {
            [] => "for no client".to_owned(),
            ranges => format!("only for {}", ranges.join(", ")),
        });
        let limits = Vec::from_iter(ranges.into_iter().chain(self.note.clone())).join("; ");
        [port, self.kind.to_owned(), printable(&self.object).to_string(), printable(&limits).to_string()]
    }
}

/// Begins with an empty line. It is empty for a cluster that is known to have no public address.
impl fmt::Display for PublicPorts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.addresses.is_empty() && self.unread.is_empty() {
            return Ok(());
        }
        writeln!(formatter, "\nPorts on public addresses:")?;
        let groups = self.groups();
        for group in groups.iter().take(MAX_GROUPS) {
            for PublicAddress { address, description, .. } in group.iter().take(MAX_ADDRESSES) {
                writeln!(formatter, "{address}: {}", printable(description))?;
            }
            print_rest(
                formatter,
                "",
                group.len().saturating_sub(MAX_ADDRESSES),
                "addresses with these ports",
            )?;
            print_ports(formatter, &group[0].ports)?;
        }
        print_rest(formatter, "", groups.iter().skip(MAX_GROUPS).map(Vec::len).sum(), "addresses")?;
        self.unread
            .iter()
            .try_for_each(|why| writeln!(formatter, "This list is incomplete: {}", printable(why)))
    }
}

fn print_ports(formatter: &mut fmt::Formatter<'_>, ports: &[Offer]) -> fmt::Result {
    let rows = Vec::from_iter(ports.iter().take(MAX_PORTS).map(Offer::cells));
    let [first, second, third] = [0, 1, 2].map(|at| rows.iter().map(|row| row[at].len()).max().unwrap_or(0));
    for [port, kind, object, limits] in rows {
        let line = format!("  {port:first$}  {kind:second$}  {object:third$}  {limits}");
        writeln!(formatter, "{}", line.trim_end())?;
    }
    print_rest(formatter, "  ", ports.len().saturating_sub(MAX_PORTS), "ports")
}

fn print_rest(formatter: &mut fmt::Formatter<'_>, indent: &str, count: usize, what: &str) -> fmt::Result {
    match count {
        0 => Ok(()),
        _ => writeln!(formatter, "{indent}and {count} more {what} (see -o json)"),
    }
}
