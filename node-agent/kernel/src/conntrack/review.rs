//! Shows every tracked connection to a caller, who may delete it or change bits of its mark.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, PoisonError};

use super::{
    InboundConnection, MARK, NESTED, NEW, ORIGINAL, OpenConnection, REPLY, SEEN_REPLY, STATUS, SUBSYSTEM,
    ZONE, change_each, local_addresses, read_inbound, read_open, read_tuple, write_deletion,
};
use crate::wire::{Attributes, NLM_F_REQUEST, NetfilterSocket, Writer};
use crate::{KernelError, Netns};

/// `CTA_MARK_MASK`
const MARK_MASK: u16 = 21;
/// `IPS_EXPECTED`, `IPS_SRC_NAT`
const EXPECTED: u32 = 1;
const SOURCE_NAT: u32 = 0x10;

/// A tracked connection between its real ends: before source NAT, and after destination NAT.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Connection {
    /// The number of its IP protocol.
    pub protocol: u8,
    /// Who began it.
    pub client: IpAddr,
    /// Who answers. The port is 0 for a protocol without ports.
    pub server: SocketAddr,
    /// Whether the client is an address of this node.
    pub from_node: bool,
    /// Where the client sends to: the server before destination NAT.
    pub destination: SocketAddr,
    /// Whether that is an address of this node.
    pub to_node: bool,
    /// Whether the server has sent a packet.
    pub answered: bool,
    /// Whether a conntrack helper expected it as part of another connection.
    pub related: bool,
    /// Whether the server sees another source than the client's.
    pub source_translated: bool,
    /// `ct mark`
    pub mark: u32,
}

/// What to do with a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Review {
    /// Nothing.
    Keep,
    /// Delete its entry.
    Delete,
    /// Replace bits of its mark.
    Mark {
        /// The bits to replace.
        mask: u32,
        /// Their new value; it must lie within the mask.
        value: u32,
    },
}

/// A socket for conntrack that is opened at its first use and then stays open. Calls block, one after another.
///
/// Closing any netfilter socket waits until the kernel has finished with recent nftables transactions, which takes a
/// grace period of RCU, and no table can be written meanwhile (`nft_rcv_nl_event`). Every call must name the same
/// namespace.
#[derive(Default)]
pub struct Conntrack(Mutex<Option<NetfilterSocket>>);

impl Conntrack {
    /// Does to each connection what `review` says, and returns how many were changed. Reads the whole table.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub fn review(
        &self,
        namespace: &Netns,
        mut review: impl FnMut(&Connection) -> Review,
    ) -> Result<usize, KernelError> {
        let local = namespace.run(local_addresses)??;
        self.change_each(namespace, |requests, family, attributes| {
            let connection = read(attributes, |address| local.contains(&address));
            match connection.map_or(Review::Keep, |connection| review(&connection)) {
                Review::Keep => {}
                Review::Delete => write_deletion(requests, family, attributes),
                Review::Mark { mask, value } => write_mark(requests, family, attributes, mask, value),
            }
        })
    }

    /// Deletes the connections that have one of `addresses` as a real end, and returns how many there were. Reads the
    /// whole table.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub fn forget(&self, namespace: &Netns, addresses: &[IpAddr]) -> Result<usize, KernelError> {
        self.change_each(namespace, |requests, family, attributes| {
            let ends = read_tuple(attributes).map(|tuple| [tuple.original_source, tuple.reply_source]);
            if ends.into_iter().flatten().any(|end| addresses.contains(&end)) {
                write_deletion(requests, family, attributes);
            }
        })
    }

    /// Shows `visit` each open TCP connection whose destination this node translates. Reads the whole table.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub fn inbound(
        &self,
        namespace: &Netns,
        mut visit: impl FnMut(InboundConnection),
    ) -> Result<(), KernelError> {
        self.change_each(namespace, |_, _, entry| read_inbound(entry).into_iter().for_each(&mut visit))
            .map(drop)
    }

    /// Shows `is_deleted` each open TCP connection, and returns how many it has deleted. Reads the whole table.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub fn review_open(
        &self,
        namespace: &Netns,
        mut is_deleted: impl FnMut(&OpenConnection) -> bool,
    ) -> Result<usize, KernelError> {
        self.change_each(namespace, |requests, family, entry| {
            if read_open(entry).is_some_and(|connection| is_deleted(&connection)) {
                write_deletion(requests, family, entry);
            }
        })
    }

    /// After a failure the socket is closed, because it may hold the rest of a dump.
    fn change_each(
        &self,
        namespace: &Netns,
        change: impl FnMut(&mut Writer, u8, Attributes<'_>),
    ) -> Result<usize, KernelError> {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut socket = kept.take().map_or_else(|| NetfilterSocket::open(namespace), Ok)?;
        let count = change_each(&mut socket, change)?;
        *kept = Some(socket);
        Ok(count)
    }
}

impl fmt::Debug for Conntrack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Conntrack").finish_non_exhaustive()
    }
}

/// [`Conntrack::review`], for a single use.
///
/// # Errors
/// When the kernel refuses.
pub fn review_connections(
    namespace: &Netns,
    review: impl FnMut(&Connection) -> Review,
) -> Result<usize, KernelError> {
    Conntrack::default().review(namespace, review)
}

fn read(connection: Attributes<'_>, is_local: impl Fn(IpAddr) -> bool) -> Option<Connection> {
    let tuple = read_tuple(connection)?;
    // `CTA_TUPLE_PROTO` is 2; in it `CTA_PROTO_NUM` is 1, `CTA_PROTO_SRC_PORT` 2 and `CTA_PROTO_DST_PORT` 3.
    let reply = connection.nest(REPLY)?.nest(2)?;
    let port =
        |bytes: Option<&[u8]>| bytes.and_then(|port| port.try_into().ok()).map_or(0, u16::from_be_bytes);
    let (original, status) =
        (connection.nest(ORIGINAL)?.nest(2)?, connection.be32(STATUS).unwrap_or_default());
    Some(Connection {
        protocol: *reply.get(1)?.first()?,
        client: tuple.original_source,
        server: SocketAddr::new(tuple.reply_source, port(reply.get(2))),
        from_node: is_local(tuple.original_source),
        destination: SocketAddr::new(tuple.original_destination, port(original.get(3))),
        to_node: is_local(tuple.original_destination),
        answered: status & SEEN_REPLY != 0,
        related: status & EXPECTED != 0,
        source_translated: status & SOURCE_NAT != 0,
        mark: connection.be32(MARK).unwrap_or_default(),
    })
}

/// Without `NLM_F_CREATE`, the request only updates an entry that exists.
fn write_mark(requests: &mut Writer, family: u8, connection: Attributes<'_>, mask: u32, value: u32) {
    requests.message(SUBSYSTEM << 8 | NEW, NLM_F_REQUEST, 2, (family, 0), |writer| {
        for (kind, written) in [(ORIGINAL, ORIGINAL | NESTED), (ZONE, ZONE)] {
            if let Some(value) = connection.get(kind) {
                writer.put(written, value);
            }
        }
        writer.be32(MARK, value);
        writer.be32(MARK_MASK, mask);
    });
}
