//! The way from a node's pods, and from the node itself, to the network namespace that has the DNS sockets.
//!
//! ```text
//! 53: from all lookup 5353        table 5353: 10.43.0.10 dev litek8s-dns ── veth ── eth0 10.43.0.10/32
//! ```
//!
//! The address is not one of the node's, so the node answers no ARP request for it and never uses it as a source.
//! A routing rule cannot name the links of all pods, so an nftables table drops the queries that arrive on other links than
//! the cluster's.

use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use litek8s_nft::{Chain, CtState, Hook, Match, Rule, Statement, Table, Test, Verdict};
use litek8s_plan::mesh::LINK_PREFIX;
use litek8s_plan::pods::FIRST_NAT_PRIORITY;
use rtnetlink::packet_core::{NLM_F_CREATE, NLM_F_EXCL};
use rtnetlink::packet_route::link::{InfoData, InfoVeth, LinkFlags, LinkMessage};
use rtnetlink::packet_route::route::{RouteAttribute, RouteMessage, RouteProtocol, RouteScope, RouteType};
use rtnetlink::packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage};
use rtnetlink::{LinkMessageBuilder, LinkUnspec, LinkVeth};

use crate::links::{allow_forwarding, delete_link};
use crate::rtnl::Rtnl;
use crate::{KernelError, Link, Links, Netns, TableWatch, TableWriter};

/// The node's end of the veth pair, and the name of the nftables table.
pub const DNS_DEVICE: &str = "litek8s-dns";
const PEER: &str = "eth0";
/// Of both ends. A link without ARP sends to its own hardware address, so neither end has to find the other.
const MAC: [u8; 6] = [0x0a, 0x53, 0, 0, 0, 0x53];
/// Marks the rules and routes as ours; 110 is that of VIPs, 111 that of the mesh.
const PROTOCOL: RouteProtocol = RouteProtocol::Other(112);
const TABLE: u32 = 5353;
/// Before the rules of gateways and VIPs.
const PRIORITY: u32 = 53;
const CREATE: u16 = NLM_F_CREATE | NLM_F_EXCL;

/// The veth pair, its addresses, routes, rules and filter.
#[derive(Debug)]
pub struct DnsLink {
    rtnl: Rtnl,
    node: Links,
    namespace: Netns,
    inside: Links,
    filter: Mutex<TableWriter>,
}

impl DnsLink {
    /// For queries from `node` itself and from its pods. Changes nothing.
    ///
    /// # Errors
    /// When a namespace cannot be entered.
    pub fn open(node: &Netns, namespace: Netns) -> Result<Self, KernelError> {
        let inside = Links::open(&namespace)?;
        let filter = Mutex::new(TableWriter::open(node, DNS_DEVICE)?);
        Ok(Self { rtnl: Rtnl::open(node)?, node: Links::open(node)?, namespace, inside, filter })
    }

    /// A way to wait for other programs' changes to the filter, which [`sync`](Self::sync) undoes.
    pub fn watch(&self) -> TableWatch {
        self.filter().watch()
    }

    fn filter(&self) -> MutexGuard<'_, TableWriter> {
        self.filter.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Leads exactly these addresses to the namespace. What is right already is not touched.
    ///
    /// # Errors
    /// The first change that the kernel refuses. A failure of one address does not affect the other.
    pub async fn sync(&self, addresses: &[IpAddr]) -> Result<(), KernelError> {
        let index = self.sync_pair().await?.index;
        self.filter().sync(&filter())?;
        let present = self.inside.addresses(PEER).await?;
        let mut result = Ok(());
        for &address in addresses {
            result = result.and(self.add(address, index, present.contains(&address.into())).await);
        }
        for stale in present.into_iter().filter(|present| !addresses.contains(&present.addr())) {
            let message = RouteNetlinkMessage::DelRoute(route(stale.addr(), index));
            let deleted = self.rtnl.change(message, 0, || format!("route del {stale} table {TABLE}")).await;
            tolerate(deleted, &[libc::ESRCH])?;
            self.inside.delete_address(PEER, stale).await?;
        }
        result
    }

    /// Removes the rules, the filter and the veth pair, and with that the routes.
    ///
    /// # Errors
    /// When the kernel refuses. What is not there is no error.
    pub async fn remove(node: &Netns) -> Result<(), KernelError> {
        let rtnl = Rtnl::open(node)?;
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            // Each request deletes one rule, also one of 0.4.0, which names a link.
            let delete = || {
                let what = || format!("rule del priority {PRIORITY} table {TABLE}");
                rtnl.change(RouteNetlinkMessage::DelRule(rule(family)), 0, what)
            };
            let end = loop {
                if let Err(error) = delete().await {
                    break error;
                }
            };
            tolerate(Err(end), &[libc::ENOENT, libc::EAFNOSUPPORT, libc::EOPNOTSUPP])?;
        }
        // The veth pair ends with its agent, but the table does not.
        TableWriter::open(node, DNS_DEVICE)?.converge(None)?;
        delete_device(&rtnl).await
    }

    /// Returns the node's end.
    async fn sync_pair(&self) -> Result<Link, KernelError> {
        if let Err(KernelError::NoLink(_)) = self.inside.get(PEER).await {
            // If there is one, it leads to the namespace of an earlier agent.
            delete_device(&self.rtnl).await?;
            let peer =
                LinkMessageBuilder::<LinkUnspec>::new().name(PEER).setns_by_fd(self.namespace.raw_fd());
            let peer = InfoData::Veth(vec![InfoVeth::Peer(without_arp(peer.address(MAC.to_vec()).build()))]);
            let pair = LinkVeth::new(DNS_DEVICE, PEER).set_info_data(peer).address(MAC.to_vec()).build();
            let what = || format!("link add {DNS_DEVICE} type veth");
            self.rtnl.change(RouteNetlinkMessage::NewLink(without_arp(pair)), CREATE, what).await?;
        }
        let link = self.node.get(DNS_DEVICE).await?;
        if !link.up {
            self.inside.set_up("lo").await?;
            self.inside.set_up(PEER).await?;
            allow_forwarding(&self.rtnl, DNS_DEVICE).await?;
            self.node.set_up(DNS_DEVICE).await?;
        }
        Ok(link)
    }

    /// The way back comes first, so that no query arrives that cannot be answered.
    async fn add(&self, address: IpAddr, index: u32, is_assigned: bool) -> Result<(), KernelError> {
        let everywhere: IpNet =
            if address.is_ipv4() { Ipv4Net::default().into() } else { Ipv6Net::default().into() };
        if !is_assigned {
            self.inside.add_address(PEER, address.into()).await?;
        }
        self.inside.add_route(everywhere, None, PEER).await?;
        let what = || format!("route add {address} dev {DNS_DEVICE} table {TABLE}");
        let added =
            self.rtnl.change(RouteNetlinkMessage::NewRoute(route(address, index)), CREATE, what).await;
        tolerate(added, &[libc::EEXIST])?;
        let message = RouteNetlinkMessage::NewRule(rule(family(address)));
        let what = || format!("rule add priority {PRIORITY} table {TABLE}");
        tolerate(self.rtnl.change(message, CREATE, what).await, &[libc::EEXIST])
    }
}

/// The chain is of type `nat`, so only the first packet of a connection passes it.
fn filter() -> Table {
    let of_neighbour = [
        Match::output(DNS_DEVICE),
        !Match::input_prefix(LINK_PREFIX),
        !Match::from(Test::LocalSource),
        // This turns on connection tracking, without which the chain sees no packet.
        Test::CtState(CtState::NEW).into(),
    ];
    let rule = Rule::new(of_neighbour, [Statement::Counter, Verdict::Drop.into()]);
    let mut table = Table::new(DNS_DEVICE);
    table.chains.insert("queries".to_owned(), Chain::nat(Hook::Postrouting, FIRST_NAT_PRIORITY, [rule]));
    table
}

async fn delete_device(rtnl: &Rtnl) -> Result<(), KernelError> {
    match delete_link(rtnl, DNS_DEVICE).await {
        Err(KernelError::NoLink(_)) => Ok(()),
        other => other,
    }
}

fn tolerate(result: Result<(), KernelError>, errnos: &[i32]) -> Result<(), KernelError> {
    match result {
        Err(error) if error.raw_os_error().is_some_and(|errno| errnos.contains(&errno)) => Ok(()),
        other => other,
    }
}

fn without_arp(mut link: LinkMessage) -> LinkMessage {
    link.header.flags = LinkFlags::NoArp;
    link.header.change_mask = LinkFlags::NoArp | LinkFlags::Up;
    link
}

fn family(address: IpAddr) -> AddressFamily {
    if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 }
}

fn route(address: IpAddr, index: u32) -> RouteMessage {
    let mut message = RouteMessage::default();
    message.header.address_family = family(address);
    message.header.destination_prefix_length = IpNet::from(address).prefix_len();
    message.header.protocol = PROTOCOL;
    message.header.kind = RouteType::Unicast;
    message.header.scope = RouteScope::Link;
    message.attributes = vec![
        RouteAttribute::Table(TABLE),
        RouteAttribute::Destination(address.into()),
        RouteAttribute::Oif(index),
    ];
    message
}

fn rule(family: AddressFamily) -> RuleMessage {
    let mut message = RuleMessage::default();
    message.header.family = family;
    message.header.action = RuleAction::ToTable;
    message.attributes = vec![
        RuleAttribute::Table(TABLE),
        RuleAttribute::Priority(PRIORITY),
        RuleAttribute::Protocol(PROTOCOL),
    ];
    message
}
