//! The kernel state of one network namespace: reads it, and applies the plan's ops in order.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

use litek8s_nft::{Change, Table};
use litek8s_plan::nft::TABLE;
use litek8s_plan::{AddressKey, Desired, Flow, Mac, NextHop, NoNextHop, Observed, Op, Route, Tunnel};
use rtnetlink::packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use rtnetlink::packet_route::RouteNetlinkMessage;

use crate::announce::Announcer;
use crate::error::tolerate;
use crate::links::{list_links, promote_secondaries};
use crate::master::{Master, master_of};
use crate::monitor::{Ignored, Monitor};
use crate::policy_routing::{PolicyRouting, src_valid_mark};
use crate::routing::{address_message, on_link, route_message, rule_message};
use crate::rtnl::Rtnl;
use crate::uplinks::{self, Uplinks};
use crate::wire::NetfilterSocket;
use crate::wireguard::Wireguard;
use crate::{
    KernelError, Netns, Prober, TableWriter, conntrack, host_addresses, neighbour, observe, resolve, untagged,
};

/// The kernel as seen from one network namespace.
pub struct Kernel {
    netns: Arc<Netns>,
    rtnl: Arc<Rtnl>,
    wireguard: Wireguard,
    netfilter: Arc<Mutex<Netfilter>>,
    /// The netlink address of the table's writer.
    netfilter_port: u32,
    announcer: Announcer,
}

/// The writer of the VIPs' nftables table, and the table as it was last read.
struct Netfilter {
    writer: TableWriter,
    /// `None` after a write: only a read tells whether a later notification has changed anything.
    table: Option<Option<Table>>,
}

/// The result of applying a list of ops.
#[derive(Debug, Default)]
pub struct Applied {
    /// How many ops succeeded.
    pub done: usize,
    /// The op that failed. The ops after it were not tried, and every prefix of a plan leaves a safe state.
    pub failed: Option<(Op, KernelError)>,
    /// Failed ops that no other op depends on: the ops after them were still applied.
    pub warnings: Vec<(Op, KernelError)>,
}

impl Kernel {
    /// Opens the sockets inside `netns`. Needs a tokio runtime.
    ///
    /// # Errors
    /// When netlink or raw sockets are not allowed.
    pub fn open(netns: Netns) -> Result<Self, KernelError> {
        let rtnl = Arc::new(Rtnl::open(&netns)?);
        let wireguard = Wireguard::open(&netns)?;
        let writer = TableWriter::open(&netns, TABLE)?;
        let announcer = Announcer::open(&netns, rtnl.clone())?;
        let (netfilter_port, netfilter) = (writer.port(), Netfilter { writer, table: Some(None) });
        let (netns, netfilter) = (Arc::new(netns), Arc::new(Mutex::new(netfilter)));
        Ok(Self { netns, rtnl, wireguard, netfilter, netfilter_port, announcer })
    }

    /// Reads all state that a plan is compared with.
    ///
    /// # Errors
    /// When any part cannot be read completely: an unread part must not look like an empty one.
    pub async fn observe(&self) -> Result<Observed, KernelError> {
        let mut observed = observe::observe(&self.netns, &self.rtnl, &self.wireguard).await?;
        observed.nft =
            self.netfilter(|netfilter| Ok(netfilter.table.insert(netfilter.writer.read()?).clone())).await?;
        Ok(observed)
    }

    /// The link that the link with this index is a port of, if any.
    ///
    /// # Errors
    /// When there is no such link.
    pub async fn master(&self, index: u32) -> Result<Option<Master>, KernelError> {
        master_of(&self.rtnl, index).await
    }

    /// Reads the machine's advertised prefixes and its routers.
    ///
    /// # Errors
    /// When any part cannot be read completely.
    pub async fn uplinks(&self) -> Result<Uplinks, KernelError> {
        uplinks::read(&self.rtnl).await
    }

    /// Reads the WireGuard interfaces and their peers. The kernel sends no notification when these change, so they have
    /// to be polled.
    ///
    /// # Errors
    /// When any part cannot be read completely.
    pub async fn tunnels(&self) -> Result<BTreeMap<String, Tunnel>, KernelError> {
        observe::tunnels(&self.wireguard, &list_links(&self.rtnl).await?).await
    }

    /// Resolves the route to each of these addresses for a packet with the fwmark `mark`, or the reason why there is
    /// none. Routes in `tables` and default routes do not count.
    ///
    /// # Errors
    /// When the kernel cannot be queried at all.
    pub async fn resolve(
        &self,
        addresses: &BTreeSet<IpAddr>,
        mark: u32,
        tables: &BTreeSet<u32>,
    ) -> Result<BTreeMap<IpAddr, Result<NextHop, NoNextHop>>, KernelError> {
        resolve::resolve(&self.rtnl, addresses, mark, tables).await
    }

    /// The hardware addresses of these neighbours, each given with its interface. Neighbours that do not answer are
    /// left out.
    ///
    /// # Errors
    /// When the kernel cannot be queried.
    pub async fn hardware_addresses(
        &self,
        neighbours: &BTreeMap<IpAddr, String>,
    ) -> Result<BTreeMap<IpAddr, Mac>, KernelError> {
        neighbour::hardware_addresses(&self.rtnl, neighbours).await
    }

    /// Removes rules and routes that an older agent created without protocol 110, where they are equal to desired ones,
    /// and returns how many there were.
    ///
    /// # Errors
    /// When they cannot be read completely, or the kernel refuses a removal.
    pub async fn take_over(&self, desired: &Desired) -> Result<usize, KernelError> {
        untagged::take_over(&self.rtnl, desired).await
    }

    /// The ops that put VIPs behind the node's own address of their subnet, where the kernel would otherwise use a VIP
    /// as the node's source address. Empty if there is no such VIP.
    ///
    /// # Errors
    /// When the addresses cannot be read completely.
    pub async fn demotions(&self) -> Result<Vec<Op>, KernelError> {
        Ok(host_addresses::demotions(&host_addresses::list(&self.rtnl).await?))
    }

    /// Turns on `src_valid_mark` for the `wanted` links, and off for the others where we had turned it on. Records both
    /// in `observed`.
    ///
    /// # Errors
    /// The first change that the kernel refuses.
    pub async fn sync_src_valid_mark(
        &self,
        wanted: &BTreeSet<String>,
        observed: &mut Observed,
    ) -> Result<(), KernelError> {
        src_valid_mark::sync(&self.rtnl, wanted, &mut observed.interfaces).await
    }

    /// Subscribes to the kernel's notifications about all changes but those made through this value and `routings`.
    ///
    /// # Errors
    /// When the sockets cannot be opened.
    pub fn monitor(&self, routings: &[&PolicyRouting]) -> Result<Monitor, KernelError> {
        let rtnetlink = routings.iter().map(|routing| routing.port()).chain([self.rtnl.port]).collect();
        Monitor::ignoring(&self.netns, Ignored::Own { rtnetlink, netfilter: self.netfilter_port })
    }

    /// Opens a prober, which asks the neighbours who holds an address and hears their claims.
    ///
    /// # Errors
    /// When the sockets cannot be opened.
    pub fn prober(&self) -> Result<Prober, KernelError> {
        Prober::open(&self.netns)
    }

    /// Announces addresses to the neighbours now, and again after 1, 2 and 5 seconds for as long as they are present.
    ///
    /// # Errors
    /// When the interface does not exist or is down.
    pub async fn announce(&self, interface: &str, addresses: &[IpAddr]) -> Result<(), KernelError> {
        self.announcer.announce(interface, addresses).await
    }

    /// Applies the ops in order, and stops at the first failure that later ops may depend on.
    pub async fn apply(&self, ops: &[Op]) -> Applied {
        let mut applied = Applied::default();
        let mut indexes = None;
        let mut unprotected: Vec<&String> = Vec::new();
        let mut rest = ops;
        while let Some(op) = rest.first() {
            let flows: Vec<Flow> = rest.iter().map_while(flow_of).cloned().collect();
            rest = &rest[flows.len().max(1)..];
            let result = if let Op::AddAddress(key, _) | Op::RenewAddress(key, _) | Op::DeleteAddress(key) =
                op
                && unprotected.contains(&&key.interface)
            {
                // Without `promote_secondaries`, deleting a subnet's primary address would delete its secondary
                // addresses as well.
                let source = std::io::Error::other("promote_secondaries could not be set");
                Err(KernelError::Refused { what: op.to_string(), source })
            } else if flows.is_empty() {
                self.apply_one(op, &mut indexes).await
            } else {
                // Consecutive `Forget` ops share one dump of the conntrack table.
                self.forget(flows.clone()).await
            };
            match (op, result) {
                (_, Ok(())) => applied.done += flows.len().max(1),
                (Op::PromoteSecondaries(interface), Err(error)) => {
                    unprotected.push(interface);
                    applied.warnings.push((op.clone(), error));
                }
                (
                    Op::Forget(_) | Op::Announce { .. } | Op::RenewAddress(..) | Op::RemoveAllowedIp(..),
                    Err(error),
                ) => applied.warnings.push((op.clone(), error)),
                (_, Err(error)) => {
                    applied.failed = Some((op.clone(), error));
                    return applied;
                }
            }
        }
        applied
    }

    async fn apply_one(
        &self,
        op: &Op,
        indexes: &mut Option<BTreeMap<String, u32>>,
    ) -> Result<(), KernelError> {
        match op {
            Op::PromoteSecondaries(interface) => promote_secondaries(&self.rtnl, interface).await,
            Op::Nft(changes) => self.commit(changes).await,
            Op::Forget(flow) => self.forget(vec![flow.clone()]).await,
            Op::Announce { interface, addresses } => self.announce(interface, addresses).await,
            Op::AddAllowedIp(key, peer) => self.wireguard.add(key, *peer, || op.to_string()).await,
            Op::RemoveAllowedIp(key, peer) => {
                let removed = self.wireguard.remove(key, *peer, || op.to_string()).await;
                // The interface was deleted meanwhile, and its peers with it.
                tolerate(removed, libc::ENODEV)
            }
            Op::AddRule(rule) => {
                let message = RouteNetlinkMessage::NewRule(rule_message(rule));
                let added = self.rtnl.change(message, NLM_F_CREATE | NLM_F_EXCL, || op.to_string()).await;
                tolerate(added, libc::EEXIST)
            }
            Op::DeleteRule(rule) => {
                let message = RouteNetlinkMessage::DelRule(rule_message(rule));
                tolerate(self.rtnl.change(message, 0, || op.to_string()).await, libc::ENOENT)
            }
            Op::AddAddress(..)
            | Op::RenewAddress(..)
            | Op::DeleteAddress(_)
            | Op::AddRoute(..)
            | Op::ReplaceRoute(..)
            | Op::DeleteRoute(..) => {
                let indexes = match indexes {
                    Some(indexes) => indexes,
                    None => indexes.insert(self.indexes().await?),
                };
                self.apply_on_link(op, indexes).await
            }
        }
    }

    async fn apply_on_link(&self, op: &Op, indexes: &BTreeMap<String, u32>) -> Result<(), KernelError> {
        let index = |key: &AddressKey| indexes.get(&key.interface).copied();
        let missing = |name: Option<&str>| KernelError::NoLink(name.unwrap_or_default().to_owned());
        let gone = |route: &Route| missing(route.interfaces().find(|name| !indexes.contains_key(*name)));
        let what = || op.to_string();
        match op {
            Op::AddAddress(key, address) => {
                let index = index(key).ok_or_else(|| missing(Some(&key.interface)))?;
                let message = RouteNetlinkMessage::NewAddress(address_message(index, key, Some(address)));
                self.rtnl.change(message, NLM_F_CREATE | NLM_F_EXCL, what).await
            }
            Op::RenewAddress(key, address) => {
                let index = index(key).ok_or_else(|| missing(Some(&key.interface)))?;
                let message = RouteNetlinkMessage::NewAddress(address_message(index, key, Some(address)));
                self.rtnl.change(message, NLM_F_REPLACE, what).await
            }
            Op::DeleteAddress(key) => {
                self.announcer.release(&key.interface, key.address.addr());
                // The interface was deleted meanwhile, and its addresses with it.
                let Some(index) = index(key) else { return Ok(()) };
                let message = RouteNetlinkMessage::DelAddress(address_message(index, key, None));
                tolerate(self.rtnl.change(message, 0, what).await, libc::EADDRNOTAVAIL)
            }
            Op::AddRoute(key, route) | Op::ReplaceRoute(key, route) => {
                let message = route_message(key, route, indexes).ok_or_else(|| gone(route))?;
                let exclusive = matches!(op, Op::AddRoute(..));
                let flags = NLM_F_CREATE | if exclusive { NLM_F_EXCL } else { NLM_F_REPLACE };
                let add = |message| self.rtnl.change(RouteNetlinkMessage::NewRoute(message), flags, what);
                match add(message.clone()).await {
                    // No route leads to the next hops of an overlay, such as flannel's or Calico's.
                    Err(error)
                        if matches!(error.raw_os_error(), Some(libc::ENETUNREACH | libc::EHOSTUNREACH)) =>
                    {
                        add(on_link(message)).await
                    }
                    added => added,
                }
            }
            Op::DeleteRoute(key, route) => {
                let Some(message) = route_message(key, route, indexes) else { return Ok(()) };
                let deleted = self.rtnl.change(RouteNetlinkMessage::DelRoute(message), 0, what).await;
                tolerate(deleted, libc::ESRCH)
            }
            Op::PromoteSecondaries(_)
            | Op::Nft(_)
            | Op::Forget(_)
            | Op::AddRule(_)
            | Op::DeleteRule(_)
            | Op::AddAllowedIp(..)
            | Op::RemoveAllowedIp(..)
            | Op::Announce { .. } => Ok(()),
        }
    }

    async fn indexes(&self) -> Result<BTreeMap<String, u32>, KernelError> {
        let links = list_links(&self.rtnl).await?;
        Ok(links.into_iter().map(|link| (link.name, link.index)).collect())
    }

    /// Deletes conntrack entries. That can take long in a large table, so other requests to the kernel do not wait for
    /// it.
    ///
    /// # Errors
    /// When the connections cannot be listed, or the kernel refuses a deletion.
    pub fn forget(&self, flows: Vec<Flow>) -> impl Future<Output = Result<(), KernelError>> + Send + use<> {
        self.forget_except(flows, BTreeSet::new())
    }

    /// Like [`forget`](Self::forget), but keeps each [`InboundConnection`](crate::InboundConnection) to one of `spared`.
    ///
    /// # Errors
    /// When the connections cannot be listed, or the kernel refuses a deletion.
    pub fn forget_except(
        &self,
        flows: Vec<Flow>,
        spared: BTreeSet<IpAddr>,
    ) -> impl Future<Output = Result<(), KernelError>> + Send + use<> {
        let netns = self.netns.clone();
        let run = move || conntrack::forget(&mut NetfilterSocket::open(&netns)?, &flows, &spared);
        async move {
            let count = tokio::task::spawn_blocking(run).await.map_err(|_| KernelError::Closed)??;
            tracing::debug!(count, "connections forgotten");
            Ok(())
        }
    }

    /// Commits the changes unless another program has changed our table since it was last read.
    async fn commit(&self, changes: &[Change]) -> Result<(), KernelError> {
        let changes = changes.to_vec();
        self.netfilter(move |netfilter| {
            if netfilter.writer.is_outdated() && Some(netfilter.writer.read()?) != netfilter.table {
                netfilter.table = None;
                return Err(KernelError::Changed);
            }
            match netfilter.writer.apply(&changes) {
                Err(_) if netfilter.writer.is_outdated() => return Err(KernelError::Changed),
                applied => applied?,
            }
            netfilter.table = None;
            Ok(())
        })
        .await
    }

    /// Runs blocking netlink calls outside the async runtime's worker threads.
    async fn netfilter<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Netfilter) -> Result<T, KernelError> + Send + 'static,
    ) -> Result<T, KernelError> {
        let netfilter = self.netfilter.clone();
        let run = move || work(&mut netfilter.lock().unwrap_or_else(PoisonError::into_inner));
        tokio::task::spawn_blocking(run).await.map_err(|_| KernelError::Closed)?
    }
}

fn flow_of(op: &Op) -> Option<&Flow> {
    if let Op::Forget(flow) = op { Some(flow) } else { None }
}
