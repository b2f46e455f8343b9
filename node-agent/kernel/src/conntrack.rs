//! Deletes conntrack entries by their addresses, or by their UDP port.
//!
//! The kernel cannot filter a conntrack dump by the addresses that are needed here. So the whole table is dumped, and
//! each matching connection is deleted by its tuple.

mod inbound;
mod review;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use litek8s_plan::Flow;

use crate::wire::{
    Answer, Attributes, HEADER, NLM_F_DUMP, NLM_F_REQUEST, NetfilterSocket, Writer, messages, read_address,
};
use crate::{KernelError, Netns};
pub use inbound::{InboundConnection, OpenConnection};
use inbound::{read_inbound, read_open};
pub use review::{Connection, Conntrack, Review, review_connections};

/// `NFNL_SUBSYS_CTNETLINK`
const SUBSYSTEM: u16 = 1;
const NEW: u16 = 0;
const GET: u16 = 1;
const DELETE: u16 = 2;
/// `AF_UNSPEC`: connections of both address families.
const ANY: u8 = 0;
/// `CTA_TUPLE_ORIG`, `CTA_TUPLE_REPLY`, `CTA_ID`, `CTA_ZONE`
const ORIGINAL: u16 = 1;
const REPLY: u16 = 2;
const ID: u16 = 12;
const ZONE: u16 = 18;
/// `CTA_STATUS` with its bit `IPS_SEEN_REPLY`, and `CTA_MARK`
const STATUS: u16 = 3;
const SEEN_REPLY: u32 = 2;
const MARK: u16 = 8;
const UDP: u8 = 17;
const NESTED: u16 = 0x8000;
/// About how many bytes of deletions are sent to the kernel at once. A system call costs more than a deletion, and an
/// address may have hundreds of thousands of connections.
const AT_ONCE: usize = 32 << 10;

/// The addresses of one connection, from its original and its reply tuple.
struct Tuple {
    original_source: IpAddr,
    original_destination: IpAddr,
    /// The source address of replies. It differs from the destination where that was translated (DNAT).
    reply_source: IpAddr,
    reply_destination: IpAddr,
}

/// Deletes every connection that one of `flows` selects, except the inbound ones to an address in `spared`, and returns
/// how many there were.
pub(crate) fn forget(
    socket: &mut NetfilterSocket,
    flows: &[Flow],
    spared: &BTreeSet<IpAddr>,
) -> Result<usize, KernelError> {
    let mut by_address: BTreeMap<IpAddr, Vec<&Flow>> = BTreeMap::new();
    for flow in flows {
        let (Flow::Address(address) | Flow::PodSource { pod: address, .. } | Flow::Pod { pod: address, .. }) =
            flow;
        by_address.entry(*address).or_default().push(flow);
    }
    let selected = |tuple: &Tuple| {
        [tuple.original_source, tuple.original_destination, tuple.reply_destination]
            .iter()
            .filter_map(|address| by_address.get(address))
            .flatten()
            .any(|flow| selects(flow, tuple))
    };
    delete_where(socket, |connection| {
        read_tuple(connection).is_some_and(|tuple| selected(&tuple))
            && !read_inbound(connection).is_some_and(|inbound| spared.contains(&inbound.service.ip()))
    })
}

/// A UDP flow that conntrack knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UdpFlow {
    /// Where its client sends to.
    pub destination: SocketAddr,
    /// Whether that is an address of this node.
    pub is_local: bool,
    /// Where the packets go: the destination after DNAT.
    pub replier: SocketAddr,
}

/// Deletes the UDP flows that began towards one of `ports` of this node, so that their next packets are translated
/// again.
///
/// # Errors
/// When the kernel refuses.
pub fn forget_udp_flows(namespace: &Netns, ports: &[u16]) -> Result<(), KernelError> {
    forget_udp_flows_where(namespace, |flow| flow.is_local && ports.contains(&flow.destination.port()))
        .map(drop)
}

/// Deletes the UDP flows that are `stale`, and returns how many there were. Reads the whole table, and blocks.
///
/// # Errors
/// When the kernel refuses.
pub fn forget_udp_flows_where(
    namespace: &Netns,
    stale: impl Fn(&UdpFlow) -> bool,
) -> Result<usize, KernelError> {
    let local = namespace.run(local_addresses)??;
    let selected =
        |connection: Attributes<'_>| read_udp_flow(connection, &local).is_some_and(|flow| stale(&flow));
    delete_where(&mut NetfilterSocket::open(namespace)?, selected)
}

fn local_addresses() -> Result<BTreeSet<IpAddr>, KernelError> {
    let interfaces = nix::ifaddrs::getifaddrs().map_err(|errno| KernelError::Socket(errno.into()))?;
    let ips = interfaces.filter_map(|interface| {
        let address = interface.address?;
        let four = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
        four.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))
    });
    Ok(ips.collect())
}

fn read_udp_flow(connection: Attributes<'_>, local: &BTreeSet<IpAddr>) -> Option<UdpFlow> {
    // `CTA_TUPLE_PROTO` is 2; in it `CTA_PROTO_NUM` is 1, `CTA_PROTO_SRC_PORT` 2 and `CTA_PROTO_DST_PORT` 3.
    let port = |tuple: u16, which: u16| {
        let protocol = connection.nest(tuple)?.nest(2).filter(|protocol| protocol.get(1) == Some(&[UDP]))?;
        Some(u16::from_be_bytes(protocol.get(which)?.try_into().ok()?))
    };
    let (destination_port, reply_port) = (port(ORIGINAL, 3)?, port(REPLY, 2)?);
    let Tuple { original_destination: ip, reply_source, .. } = read_tuple(connection)?;
    Some(UdpFlow {
        destination: SocketAddr::new(ip, destination_port),
        is_local: ip.is_loopback() || local.contains(&ip),
        replier: SocketAddr::new(reply_source, reply_port),
    })
}

fn delete_where(
    socket: &mut NetfilterSocket,
    selected: impl Fn(Attributes<'_>) -> bool,
) -> Result<usize, KernelError> {
    change_each(socket, |requests, family, connection| {
        if selected(connection) {
            write_deletion(requests, family, connection);
        }
    })
}

/// Sends the requests that `change` writes for the connections of a dump, and returns for how many it wrote one.
fn change_each(
    socket: &mut NetfilterSocket,
    mut change: impl FnMut(&mut Writer, u8, Attributes<'_>),
) -> Result<usize, KernelError> {
    let (mut parts, mut part) = (Vec::new(), Writer::default());
    let mut count = 0;
    // A dump that the kernel calls inconsistent is good enough: the connections it misses are new ones, which the
    // current rules have already judged.
    socket.dump(&dump_request(), "connections", |message| {
        let before = part.bytes.len();
        change(&mut part, message.bytes[HEADER], message.attributes());
        count += usize::from(part.bytes.len() > before);
        if part.bytes.len() >= AT_ONCE {
            parts.push(std::mem::take(&mut part));
        }
    })?;
    let mut refused = None;
    for part in parts.into_iter().chain([part]).filter(|part| !part.bytes.is_empty()) {
        socket.send(&part.bytes)?;
        // The kernel handles the messages within `send`, and answers only those that failed.
        while let Some(answers) = socket.receive(false)? {
            let answers = messages(answers).filter_map(|message| Answer::of(&message));
            let mut failures = answers.filter(|answer| ![0, libc::ENOENT].contains(&answer.errno));
            refused = refused.or(failures.next());
        }
    }
    match refused {
        Some(answer) => {
            Err(KernelError::Refused { what: "change a conntrack entry".to_owned(), source: answer.error() })
        }
        None => Ok(count),
    }
}

/// The clients of `size` connections, or of all if there are fewer. The kernel lists connections in the order of their
/// hashes, so this is a random sample.
///
/// # Errors
/// When the kernel refuses.
pub fn sample_clients(namespace: &Netns, size: usize) -> Result<Vec<IpAddr>, KernelError> {
    let mut clients = Vec::with_capacity(size);
    NetfilterSocket::open(namespace)?.dump_at_most(size, &dump_request(), "connections", |message| {
        clients.extend(read_tuple(message.attributes()).map(|tuple| tuple.original_source));
    })?;
    Ok(clients)
}

fn dump_request() -> Writer {
    let mut request = Writer::default();
    request.message(SUBSYSTEM << 8 | GET, NLM_F_REQUEST | NLM_F_DUMP, 1, (ANY, 0), |_| {});
    request
}

/// `CTA_ID` protects a new connection that reuses the same tuple from being deleted in place of its predecessor.
fn write_deletion(doomed: &mut Writer, family: u8, connection: Attributes<'_>) {
    doomed.message(SUBSYSTEM << 8 | DELETE, NLM_F_REQUEST, 2, (family, 0), |writer| {
        for (kind, written) in [(ORIGINAL, ORIGINAL | NESTED), (ID, ID), (ZONE, ZONE)] {
            if let Some(value) = connection.get(kind) {
                writer.put(written, value);
            }
        }
    });
}

fn read_tuple(attributes: Attributes<'_>) -> Option<Tuple> {
    // `CTA_IP_V4_SRC` and `CTA_IP_V4_DST` are 1 and 2, `CTA_IP_V6_SRC` and `CTA_IP_V6_DST` are 3 and 4.
    let address = |tuple: u16, four: u16| -> Option<IpAddr> {
        let addresses = attributes.nest(tuple)?.nest(1)?;
        read_address(addresses.get(four).or_else(|| addresses.get(four + 2))?)
    };
    Some(Tuple {
        original_source: address(ORIGINAL, 1)?,
        original_destination: address(ORIGINAL, 2)?,
        reply_source: address(REPLY, 1)?,
        reply_destination: address(REPLY, 2)?,
    })
}

fn selects(flow: &Flow, tuple: &Tuple) -> bool {
    match flow {
        Flow::Address(address) => {
            tuple.original_destination == *address || tuple.reply_destination == *address
        }
        Flow::PodSource { pod, source } => {
            tuple.original_source == *pod && tuple.reply_destination == *source
        }
        Flow::Pod { pod, networks, except, keep } => {
            let within = |list: &[ipnet::IpNet], address| list.iter().any(|net| net.contains(address));
            tuple.original_source == *pod
                && within(networks, &tuple.original_destination)
                && !within(except, &tuple.original_destination)
                && !within(except, &tuple.reply_source)
                && !keep.contains(&tuple.reply_destination)
        }
    }
}
