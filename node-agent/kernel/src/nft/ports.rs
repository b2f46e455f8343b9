//! Binds each pod's addresses to its link: in a table of family `netdev` for pods that have their own route, and in one
//! of family `bridge` for pods on the bridge. Each exists only while there are such pods.
//!
//! A pod may send only with its own IP addresses, may claim only those by ARP and neighbour discovery, and may address
//! only the node. So whatever it sends to a neighbour is routed, and meets the node's other tables. The rules are fixed
//! (`expression/fixed.rs`); pods are elements of sets.

use std::collections::BTreeSet;
use std::net::IpAddr;

use litek8s_nft::{Chain, Change, Datum, Family, Field, Hook, Set, Table, diff};
use nix::net::if_::if_nametoindex;

use super::dialect::{Dialect, INGRESS_CHAIN_PREFIX};
use super::{TableWatch, TableWriter};
use crate::{KernelError, Netns, Wiring};

/// Before `br_netfilter` (0), so that a forged packet never reaches connection tracking.
const PRIORITY: i32 = -300;

pub(super) mod chain {
    pub(in crate::nft) const PREROUTING: &str = "prerouting";
    pub(in crate::nft) const INPUT: &str = "input";
    pub(in crate::nft) const FORWARD: &str = "forward";
    pub(in crate::nft) const SOURCES: &str = "sources";
    pub(in crate::nft) const ADVERTISEMENT: &str = "advertisement";
    pub(in crate::nft) const LINK_LOCAL: &str = "link-local";
    pub(in crate::nft) const FORGED: &str = "forged";
}

pub(super) mod set {
    pub(in crate::nft) const PORTS: &str = "ports";
    pub(in crate::nft) const ROUTERS: &str = "routers";
    pub(in crate::nft) const HARDWARE: &str = "hardware";
    pub(in crate::nft) const SOURCES_IPV4: &str = "sources-ipv4";
    pub(in crate::nft) const SOURCES_IPV6: &str = "sources-ipv6";
}

/// A pod's link to its node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PodPort {
    /// The name of the node's end of the veth pair.
    pub link: String,
    /// How the node reaches it.
    pub wiring: Wiring,
    /// The hardware address of the pod's end.
    pub mac: [u8; 6],
    /// The pod's addresses.
    pub addresses: Vec<IpAddr>,
    /// Whether the pod forwards packets of others, whose source addresses are then not checked.
    pub is_router: bool,
}

/// The owner of both tables. Its calls block, and the tables stay when it is dropped.
#[derive(Debug)]
pub struct PortGuard {
    namespace: Netns,
    routed: GuardTable,
    bridged: GuardTable,
}

impl PortGuard {
    /// Opens the sockets inside `namespace`, for the tables with this name.
    ///
    /// # Errors
    /// When netlink is not allowed.
    pub fn open(namespace: &Netns, name: &str) -> Result<Self, KernelError> {
        let open = |dialect| {
            let writer = TableWriter::open_as(namespace, name, dialect)?;
            Ok::<_, KernelError>(GuardTable { writer, name: name.to_owned(), guarded: None })
        };
        Ok(Self {
            namespace: namespace.try_clone()?,
            routed: open(Dialect::RoutedPorts)?,
            bridged: open(Dialect::Ports)?,
        })
    }

    /// Guards exactly these ports, and returns what had to change.
    ///
    /// # Errors
    /// When the kernel refuses a transaction, as one without `CONFIG_NF_TABLES_NETDEV` does. The other table is still
    /// written.
    pub fn guard(&mut self, ports: &[PodPort]) -> Result<Vec<Change>, KernelError> {
        let (mut bridged, mut routed) = (BTreeSet::new(), BTreeSet::new());
        for port in ports {
            if let Wiring::Routed { index } | Wiring::Joining { index } = port.wiring {
                routed.insert(PodPort { wiring: Wiring::Routed { index }, ..port.clone() });
            }
            if let Wiring::Joining { .. } | Wiring::Bridged = port.wiring {
                bridged.insert(PodPort { wiring: Wiring::Bridged, ..port.clone() });
            }
        }
        let changes =
            [self.routed.guard(&self.namespace, routed), self.bridged.guard(&self.namespace, bridged)];
        Ok(changes.into_iter().collect::<Result<Vec<_>, _>>()?.concat())
    }

    /// Makes the next [`guard`](Self::guard) read the tables, after one of the [`watches`](Self::watches) has reported a
    /// change.
    pub fn invalidate(&mut self) {
        (self.routed.guarded, self.bridged.guarded) = (None, None);
    }

    /// The links that the kernel has as those of routers.
    ///
    /// # Errors
    /// When a set cannot be read.
    pub fn routers(&mut self) -> Result<Vec<String>, KernelError> {
        let mut routers = self.routed.writer.elements(set::ROUTERS)?;
        routers.extend(self.bridged.writer.elements(set::ROUTERS)?);
        let name = |key| if let Datum::Interface(link) = key { Some(link.to_string()) } else { None };
        Ok(routers.into_keys().flatten().filter_map(name).collect())
    }

    /// How many forged packets were dropped since the tables were made.
    ///
    /// # Errors
    /// When the rules cannot be read.
    pub fn forged_packets(&mut self) -> Result<u64, KernelError> {
        let counters = [self.routed.writer.counters()?, self.bridged.writer.counters()?];
        Ok(counters.iter().filter_map(|chains| chains.get(chain::FORGED)).map(|forged| forged.packets).sum())
    }

    /// Ways to wait for other programs' changes to the tables of the families `netdev` and `bridge`.
    pub fn watches(&self) -> [TableWatch; 2] {
        [self.routed.writer.watch(), self.bridged.writer.watch()]
    }
}

#[derive(Debug)]
struct GuardTable {
    writer: TableWriter,
    name: String,
    /// The ports that the kernel has, if that is known.
    guarded: Option<BTreeSet<PodPort>>,
}

impl GuardTable {
    fn guard(&mut self, namespace: &Netns, mut ports: BTreeSet<PodPort>) -> Result<Vec<Change>, KernelError> {
        if let Some(guarded) = self.guarded.take() {
            // Each element and each link's chain belongs to one port, so the ports that stay are left out of both tables.
            let only_in = |these: &BTreeSet<PodPort>, others: &BTreeSet<PodPort>| {
                let is_bridged = these.first()?.wiring == Wiring::Bridged;
                Some(table(&self.name, is_bridged, these.difference(others)))
            };
            let changes = diff(only_in(&ports, &guarded).as_ref(), only_in(&guarded, &ports).as_ref());
            if self.writer.apply(&changes).is_ok() {
                self.guarded = Some(ports);
                return Ok(changes);
            }
        }
        // A link ends with its pod's namespace. Before Linux 6.16 its chain would then fail the whole transaction.
        namespace.within(|| {
            ports.retain(|port| match port.wiring {
                Wiring::Routed { index } | Wiring::Joining { index } => {
                    if_nametoindex(port.link.as_str()) == Ok(index)
                }
                Wiring::Bridged => true,
            });
        })?;
        let desired = ports.first().map(|first| table(&self.name, first.wiring == Wiring::Bridged, &ports));
        let changes = self.writer.converge(desired.as_ref())?;
        self.guarded = Some(ports);
        Ok(changes)
    }
}

fn table<'a>(name: &str, is_bridged: bool, ports: impl IntoIterator<Item = &'a PodPort>) -> Table {
    let mut table = Table::new(name);
    let (mut all, mut routers) = (Set::new([Field::Interface]), Set::new([Field::Interface]));
    let mut hardware = Set::new([Field::Interface, Field::Hardware]);
    let [mut ipv4, mut ipv6] = Family::ALL.map(|family| Set::new([Field::Interface, Field::Address(family)]));
    for port in ports {
        let link = Datum::interface(&port.link);
        match port.wiring {
            Wiring::Bridged => all.insert([link]),
            // The index tells the chain from that of an earlier link with this name, which the kernel has detached.
            Wiring::Routed { index } | Wiring::Joining { index } => {
                // `NF_NETDEV_INGRESS` has the number of this hook.
                let ingress = Chain::filter(Hook::Prerouting, PRIORITY, []);
                let ipv4 = port.addresses.iter().find(|address| address.is_ipv4());
                let suffix = ipv4.map(|address| format!("/{address}")).unwrap_or_default();
                table.chains.insert(format!("{INGRESS_CHAIN_PREFIX}{}/{index}{suffix}", port.link), ingress);
            }
        }
        hardware.insert([link, Datum::Hardware(port.mac)]);
        if port.is_router {
            routers.insert([link]);
        }
        for &address in &port.addresses {
            let sources = if address.is_ipv4() { &mut ipv4 } else { &mut ipv6 };
            sources.insert([link, address.into()]);
        }
    }
    let sets = [
        (set::ROUTERS, routers),
        (set::HARDWARE, hardware),
        (set::SOURCES_IPV4, ipv4),
        (set::SOURCES_IPV6, ipv6),
    ];
    table.sets.extend(sets.map(|(name, set)| (name.to_owned(), set)));
    let regular = [chain::SOURCES, chain::ADVERTISEMENT, chain::LINK_LOCAL, chain::FORGED];
    table.chains.extend(regular.map(|name| (name.to_owned(), Chain::default())));
    if is_bridged {
        // The hooks of family `bridge` have the same numbers as those of `inet`.
        let hooks = [
            (chain::PREROUTING, Hook::Prerouting),
            (chain::INPUT, Hook::Input),
            (chain::FORWARD, Hook::Forward),
        ];
        table.chains.extend(hooks.map(|(name, hook)| (name.to_owned(), Chain::filter(hook, PRIORITY, []))));
        table.sets.insert(set::PORTS.to_owned(), all);
    }
    table
}
