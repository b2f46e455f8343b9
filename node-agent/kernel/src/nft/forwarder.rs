//! A table of family `netdev` that sends the frames of listed TCP connections on to another host of the same link.
//!
//! It acts before IP does, so conntrack, routes, `rp_filter` and the host's firewall never see these packets, and
//! neither host needs an address on the link. A packet is forwarded once: it gets a TTL that no rule accepts.
//! Only a bridge with `br_netfilter` runs IP's hooks earlier, and needs a [`BridgeExemption`].

use std::collections::{BTreeMap, BTreeSet};

use litek8s_nft::{Chain, Datum, Family, Field, Hook, Set, Table};
use litek8s_plan::Mac;

use super::dialect::{Dialect, INGRESS_CHAIN_PREFIX};
use super::expression::fixed::forwarded_connections;
use super::{CachedTable, ManagedTable, TableWatch, TableWriter};
use crate::{InboundConnection, KernelError, Netns};

/// `NF_NETDEV_INGRESS` has the number of this hook.
const INGRESS: Hook = Hook::Prerouting;
/// After the chains of the host, which may drop a client.
const PRIORITY: i32 = 100;
/// Before `br_netfilter`, which has the priority 0.
const BRIDGE_PRIORITY: i32 = -300;

/// The owner of the table. Its calls block until the kernel has answered.
#[derive(Debug)]
pub struct FrameForwarder {
    table: CachedTable,
    name: &'static str,
}

impl FrameForwarder {
    /// Opens the sockets inside `namespace`, for the table with this name.
    ///
    /// # Errors
    /// When netlink is not allowed.
    pub fn open(namespace: &Netns, name: &'static str) -> Result<Self, KernelError> {
        Ok(Self {
            table: CachedTable::new(TableWriter::open_as(namespace, name, Dialect::Forwarding)?),
            name,
        })
    }

    /// Forwards exactly these connections, each to its host, where they arrive on one of `interfaces`. Without
    /// connections the table is removed.
    ///
    /// # Errors
    /// When the kernel refuses the transaction, as one without `CONFIG_NFT_FWD_NETDEV` does.
    pub fn forward(
        &mut self,
        interfaces: &BTreeSet<String>,
        connections: &BTreeMap<InboundConnection, Mac>,
    ) -> Result<(), KernelError> {
        self.table.write(Self::table(self.name, interfaces, connections)).map(drop)
    }

    /// The table that forwards these connections, for the [`ManagedTable`] of a forwarder. `None` without any.
    pub fn table(
        name: &str,
        interfaces: &BTreeSet<String>,
        connections: &BTreeMap<InboundConnection, Mac>,
    ) -> Option<Table> {
        (!connections.is_empty()).then(|| table(name, interfaces, connections))
    }

    /// Whether the kernel has the table.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn exists(&mut self) -> Result<bool, KernelError> {
        Ok(self.table.writer.read()?.is_some())
    }

    /// Makes the next [`forward`](Self::forward) read the table, after [`watch`](Self::watch) has reported a change.
    pub fn invalidate(&mut self) {
        self.table.invalidate();
    }

    /// A way to wait for other programs' changes to the table.
    pub fn watch(&self) -> TableWatch {
        self.table.writer.watch()
    }
}

impl From<FrameForwarder> for ManagedTable {
    fn from(forwarder: FrameForwarder) -> Self {
        forwarder.table.writer.into()
    }
}

/// A table of family `bridge` that exempts forwarded connections from connection tracking.
///
/// With `br_netfilter`, IP's prerouting hook sees a frame before the bridge's ingress hook does. The node would take the
/// segment for its own, and drop it or translate it to a pod. An untracked segment arrives unchanged.
#[derive(Debug)]
pub struct BridgeExemption;

impl BridgeExemption {
    /// Opens the sockets inside `namespace`, for the table with this name.
    ///
    /// # Errors
    /// When netlink is not allowed.
    pub fn open(namespace: &Netns, name: &str) -> Result<ManagedTable, KernelError> {
        TableWriter::open_as(namespace, name, Dialect::Exempting).map(ManagedTable::from)
    }

    /// The table for the connections of a [`FrameForwarder`]. `None` without any.
    pub fn table(name: &str, connections: &BTreeMap<InboundConnection, Mac>) -> Option<Table> {
        let mut table = Table::new(name);
        for family in Family::ALL {
            let mut set = Set::new(key_fields(family));
            keys(connections, family).for_each(|(key, _)| set.insert(key));
            table.sets.insert(forwarded_connections(family).to_owned(), set);
        }
        table.chains.insert("prerouting".to_owned(), Chain::filter(Hook::Prerouting, BRIDGE_PRIORITY, []));
        (!connections.is_empty()).then_some(table)
    }
}

fn key_fields(family: Family) -> [Field; 4] {
    [Field::Address(family), Field::Port, Field::Address(family), Field::Port]
}

/// The keys of the connections of one family, each with the host that has the connection.
fn keys(
    connections: &BTreeMap<InboundConnection, Mac>,
    family: Family,
) -> impl Iterator<Item = (Vec<Datum>, Mac)> {
    connections.iter().filter(move |(one, _)| Family::of(one.service.ip()) == family).map(|(one, host)| {
        let ends = [one.client, one.service].map(|end| [Datum::from(end.ip()), Datum::port(end.port())]);
        (ends.concat(), *host)
    })
}

fn table(name: &str, interfaces: &BTreeSet<String>, connections: &BTreeMap<InboundConnection, Mac>) -> Table {
    let mut table = Table::new(name);
    for family in Family::ALL {
        let mut map = Set::map(key_fields(family), [Field::Hardware]);
        keys(connections, family).for_each(|(key, host)| map.put(key, [Datum::Hardware(host)]));
        table.sets.insert(forwarded_connections(family).to_owned(), map);
    }
    for interface in interfaces {
        table
            .chains
            .insert(format!("{INGRESS_CHAIN_PREFIX}{interface}"), Chain::filter(INGRESS, PRIORITY, []));
    }
    table
}
