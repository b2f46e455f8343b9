//! Uses one kernel feature as the agent would. The calling thread must be in a network namespace of its own, whose end
//! removes everything that is made here.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use litek8s_nft::{Chain, Change, Hook};
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socket};
use rtnetlink::LinkVxlan;
use rtnetlink::packet_core::{NLM_F_CREATE, NLM_F_EXCL};
use rtnetlink::packet_route::rule::{RuleAction, RuleMessage};
use rtnetlink::packet_route::{self, RouteNetlinkMessage};
use rustix::io::Errno;
use rustix::mount::{FsOpenFlags, fsopen};

use super::features::Feature;
use crate::pod_links::LOOPBACK_INDEX;
use crate::rtnl::Rtnl;
use crate::wire::NetfilterSocket;
use crate::{
    FrameForwarder, InboundConnection, KernelError, LOG_CHAIN_PREFIX, Links, Netns, PodPort, PortGuard,
    PrivateKey, TableWriter, Tun, WireguardDevice, Wiring, conntrack, socket_buffer,
};

const TABLE: &str = "litek8s-probe";
/// The send buffer, in bytes, below which the tables of a cluster of moderate size may not fit into one transaction.
const SEND_BUFFER: usize = 4 << 20;
/// A locally administered hardware address.
const MAC: [u8; 6] = [2, 0, 0, 0, 0, 1];

/// How a feature is tried.
#[derive(Clone, Copy)]
pub(super) enum Trial {
    /// Creates the table that the other trials of nftables need.
    Table,
    /// Adds this chain to the table.
    Chain(fn() -> Chain),
    Log,
    PortGuard,
    FrameForwarder,
    Conntrack,
    SendBuffer,
    PacketSocket,
    Overlay,
    Bridge,
    Veth,
    Vxlan,
    WireguardOrTun,
    RoutingRule,
}

pub(super) struct Trials {
    namespace: Netns,
    /// `None` if the kernel has no nftables.
    table: Option<TableWriter>,
}

impl Trials {
    pub(super) fn new() -> Result<Self, KernelError> {
        Ok(Self { namespace: Netns::current()?, table: None })
    }

    pub(super) async fn run(&mut self, feature: &Feature) -> Result<(), KernelError> {
        let namespace = &self.namespace;
        match (feature.trial, &mut self.table) {
            (Trial::Table, table) => {
                let mut writer = TableWriter::open_logging(namespace, TABLE, 0)?;
                writer.apply(&[Change::AddTable])?;
                add_chain(&mut writer, "input", Chain::filter(Hook::Input, 0, []))?;
                *table = Some(writer);
                Ok(())
            }
            (Trial::Chain(chain), Some(table)) => add_chain(table, feature.options, chain()),
            (Trial::Log, Some(table)) => add_chain(table, LOG_CHAIN_PREFIX, Chain::default()),
            (Trial::PortGuard, Some(_)) => {
                let port = |wiring| PodPort {
                    link: "lo".to_owned(),
                    wiring,
                    mac: MAC,
                    addresses: Vec::new(),
                    is_router: false,
                };
                let mut guard = PortGuard::open(namespace, TABLE)?;
                let guarded =
                    guard.guard(&[Wiring::Routed { index: LOOPBACK_INDEX }, Wiring::Bridged].map(port));
                // The trial of frame forwarding has a table of the same family and name.
                guarded.and(guard.guard(&[])).map(drop)
            }
            (Trial::FrameForwarder, Some(_)) => forward_frames(namespace),
            (Trial::Conntrack, Some(_)) => {
                conntrack::forget(&mut NetfilterSocket::open(namespace)?, &[], &BTreeSet::new()).map(drop)
            }
            // The lack of nftables has been reported, and would be the only reason for these to fail.
            (
                Trial::Chain(_) | Trial::Log | Trial::PortGuard | Trial::FrameForwarder | Trial::Conntrack,
                None,
            ) => Ok(()),
            (Trial::SendBuffer, _) => grow_send_buffer().map_err(KernelError::Socket),
            (Trial::PacketSocket, _) => {
                socket(AddressFamily::Packet, SockType::Raw, SockFlag::SOCK_CLOEXEC, None)
                    .map(drop)
                    .map_err(|errno| KernelError::Socket(errno.into()))
            }
            (Trial::Overlay, _) => find_overlayfs(),
            (Trial::Bridge, _) => Links::open(namespace)?.add_bridge("probe-bridge").await,
            (Trial::Veth, _) => Links::open(namespace)?.add_veth("probe-a", "probe-b", namespace).await,
            (Trial::Vxlan, _) => {
                self.create(RouteNetlinkMessage::NewLink(LinkVxlan::new("probe-vxlan", 1).build())).await
            }
            (Trial::WireguardOrTun, _) => {
                match WireguardDevice::create(namespace, "probe-wg", &PrivateKey([1; 32])).await {
                    Err(error) if !super::is_temporary(&error) => Tun::open(namespace, "probe-tun").map(drop),
                    result => result.map(drop),
                }
            }
            (Trial::RoutingRule, _) => {
                let mut rule = RuleMessage::default();
                rule.header.family = packet_route::AddressFamily::Inet;
                (rule.header.action, rule.header.table) = (RuleAction::ToTable, 1);
                self.create(RouteNetlinkMessage::NewRule(rule)).await
            }
        }
    }

    async fn create(&self, message: RouteNetlinkMessage) -> Result<(), KernelError> {
        let rtnl = Rtnl::open(&self.namespace)?;
        rtnl.change(message, NLM_F_CREATE | NLM_F_EXCL, || "create a link or rule".to_owned()).await
    }
}

fn add_chain(table: &mut TableWriter, name: &str, chain: Chain) -> Result<(), KernelError> {
    let mut changes = vec![Change::AddChain(name.to_owned(), chain.base)];
    changes.extend(chain.rules.into_iter().map(|rule| Change::AddRule(name.to_owned(), rule)));
    table.apply(&changes)
}

fn forward_frames(namespace: &Netns) -> Result<(), KernelError> {
    let end = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
    let connections = BTreeMap::from([(InboundConnection::new(end, end), MAC)]);
    FrameForwarder::open(namespace, TABLE)?.forward(&BTreeSet::from(["lo".to_owned()]), &connections)
}

fn grow_send_buffer() -> io::Result<()> {
    let socket = socket(AddressFamily::Unix, SockType::Datagram, SockFlag::SOCK_CLOEXEC, None)?;
    match socket_buffer::set_send_size(&socket, SEND_BUFFER)? {
        size if size < SEND_BUFFER => Err(Errno::MSGSIZE.into()),
        _ => Ok(()),
    }
}

/// Looks the file system up without mounting it. Any other refusal, such as a seccomp filter's, is left to the container
/// runtime's own test.
fn find_overlayfs() -> Result<(), KernelError> {
    match fsopen("overlay", FsOpenFlags::FSOPEN_CLOEXEC) {
        Err(Errno::NODEV) => {
            Err(KernelError::Refused { what: "open overlayfs".to_owned(), source: Errno::NODEV.into() })
        }
        Ok(_) | Err(_) => Ok(()),
    }
}
