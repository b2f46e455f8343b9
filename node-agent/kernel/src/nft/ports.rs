//! Binds each pod's addresses to its port of the bridge, in a table of family `bridge`.
//!
//! A pod may send only with its own hardware and IP addresses, may claim only those by ARP and neighbour discovery, and
//! may address only the node. So whatever it sends to a neighbour is routed, and meets the node's other tables. The rules
//! are fixed (`expression/fixed.rs`); pods are elements of sets.

use std::collections::BTreeSet;
use std::net::IpAddr;

use litek8s_nft::{Chain, Change, Datum, Family, Field, Hook, Set, Table, diff};

use super::dialect::Dialect;
use super::{TableWatch, TableWriter};
use crate::{KernelError, Netns};

/// Before `br_netfilter` (0), so that a forged packet never reaches connection tracking.
const PRIORITY: i32 = -300;

pub(super) mod chain {
    pub(in crate::nft) const PREROUTING: &str = "prerouting";
    pub(in crate::nft) const INPUT: &str = "input";
    pub(in crate::nft) const FORWARD: &str = "forward";
    pub(in crate::nft) const FROM_POD: &str = "from-pod";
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

/// A pod's port of the bridge.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PodPort {
    /// The name of the node's end of the veth pair.
    pub link: String,
    /// The hardware address of the pod's end.
    pub mac: [u8; 6],
    /// The pod's addresses.
    pub addresses: Vec<IpAddr>,
    /// Whether the pod forwards packets of others, whose source addresses are then not checked.
    pub is_router: bool,
}

/// The owner of the table. Its calls block, and the table stays when it is dropped.
#[derive(Debug)]
pub struct PortGuard {
    writer: TableWriter,
    name: String,
    /// The ports that the kernel has, if that is known.
    guarded: Option<BTreeSet<PodPort>>,
}

impl PortGuard {
    /// Opens the sockets inside `namespace`, for the table with this name.
    ///
    /// # Errors
    /// When netlink is not allowed.
    pub fn open(namespace: &Netns, name: &str) -> Result<Self, KernelError> {
        let writer = TableWriter::open_as(namespace, name, Dialect::Ports)?;
        Ok(Self { writer, name: name.to_owned(), guarded: None })
    }

    /// Guards exactly these ports, and returns what had to change. Without ports the table is removed.
    ///
    /// # Errors
    /// When the kernel refuses the transaction, as one without `CONFIG_NF_TABLES_BRIDGE` does.
    pub fn guard(&mut self, ports: &[PodPort]) -> Result<Vec<Change>, KernelError> {
        let table_of = |exists: bool, ports: &[PodPort]| exists.then(|| table(&self.name, ports));
        if let Some(mut guarded) = self.guarded.take() {
            // Each element belongs to one port, so the ports that stay are left out of both tables.
            let (had_table, wanted) = (!guarded.is_empty(), BTreeSet::from_iter(ports));
            let removed: Vec<_> = guarded.extract_if(.., |port| !wanted.contains(port)).collect();
            let added: Vec<_> = ports.iter().filter(|port| !guarded.contains(port)).cloned().collect();
            let changes =
                diff(table_of(!ports.is_empty(), &added).as_ref(), table_of(had_table, &removed).as_ref());
            if self.writer.apply(&changes).is_ok() {
                guarded.extend(added);
                self.guarded = Some(guarded);
                return Ok(changes);
            }
        }
        let changes = self.writer.converge(table_of(!ports.is_empty(), ports).as_ref())?;
        self.guarded = Some(ports.iter().cloned().collect());
        Ok(changes)
    }

    /// Makes the next [`guard`](Self::guard) read the table, after [`watch`](Self::watch) has reported a change.
    pub fn invalidate(&mut self) {
        self.guarded = None;
    }

    /// The links that the kernel has as those of routers.
    ///
    /// # Errors
    /// When the set cannot be read.
    pub fn routers(&mut self) -> Result<Vec<String>, KernelError> {
        let keys = self.writer.elements(set::ROUTERS)?.into_keys().flatten();
        Ok(keys
            .filter_map(|key| if let Datum::Interface(link) = key { Some(link.to_string()) } else { None })
            .collect())
    }

    /// How many forged packets were dropped since the table was made.
    ///
    /// # Errors
    /// When the rules cannot be read.
    pub fn forged_packets(&mut self) -> Result<u64, KernelError> {
        Ok(self.writer.counters()?.get(chain::FORGED).map_or(0, |counters| counters.packets))
    }

    /// A way to wait for other programs' changes to the table.
    pub fn watch(&self) -> TableWatch {
        self.writer.watch()
    }
}

fn table(name: &str, ports: &[PodPort]) -> Table {
    let (mut all, mut routers) = (Set::new([Field::Interface]), Set::new([Field::Interface]));
    let mut hardware = Set::new([Field::Interface, Field::Hardware]);
    let [mut ipv4, mut ipv6] = Family::ALL.map(|family| Set::new([Field::Interface, Field::Address(family)]));
    for port in ports {
        let link = Datum::interface(&port.link);
        all.insert([link]);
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
        (set::PORTS, all),
        (set::ROUTERS, routers),
        (set::HARDWARE, hardware),
        (set::SOURCES_IPV4, ipv4),
        (set::SOURCES_IPV6, ipv6),
    ];
    // The hooks of family `bridge` have the same numbers as those of `inet`.
    let hooks =
        [(chain::PREROUTING, Hook::Prerouting), (chain::INPUT, Hook::Input), (chain::FORWARD, Hook::Forward)];
    let regular = [chain::FROM_POD, chain::ADVERTISEMENT, chain::LINK_LOCAL, chain::FORGED];
    let mut table = Table::new(name);
    table.sets.extend(sets.map(|(name, set)| (name.to_owned(), set)));
    table.chains.extend(hooks.map(|(name, hook)| (name.to_owned(), Chain::filter(hook, PRIORITY, []))));
    table.chains.extend(regular.map(|name| (name.to_owned(), Chain::default())));
    table
}
