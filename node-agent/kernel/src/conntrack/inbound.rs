//! Finds the open TCP connections, and among them those of clients to a Service's address. It changes none.

use std::net::SocketAddr;

use litek8s_nft::protocol::TCP;

use super::{MARK, ORIGINAL, REPLY, SEEN_REPLY, STATUS, read_tuple};
use crate::wire::Attributes;

/// `CTA_PROTOINFO`. In it `CTA_PROTOINFO_TCP` is 1, and in that `CTA_PROTOINFO_TCP_STATE` is 1.
const PROTOCOL_INFO: u16 = 4;
/// From `TCP_CONNTRACK_SYN_RECV` to `TCP_CONNTRACK_LAST_ACK`.
const OPEN_STATES: std::ops::RangeInclusive<u8> = 2..=6;

/// A TCP connection as its client sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct InboundConnection {
    /// Who began it.
    pub client: SocketAddr,
    /// Where the client sends to, in the same family.
    pub service: SocketAddr,
}

impl InboundConnection {
    /// The connection from `client` to `service`.
    pub fn new(client: SocketAddr, service: SocketAddr) -> Self {
        Self { client, service }
    }
}

/// A TCP connection that is past its SYN, and that has not been closed by both ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenConnection {
    /// Its ends as the client sees them.
    pub original: InboundConnection,
    /// Its ends as the server sees them, after this node's NAT.
    pub translated: InboundConnection,
    /// Whether the server has sent a segment. An entry that was made from a segment in mid-stream begins without one.
    pub is_answered: bool,
    /// `ct mark`
    pub mark: u32,
}

pub(super) fn read_open(entry: Attributes<'_>) -> Option<OpenConnection> {
    // `CTA_TUPLE_PROTO` is 2; in it `CTA_PROTO_NUM` is 1, `CTA_PROTO_SRC_PORT` 2 and `CTA_PROTO_DST_PORT` 3.
    let port = |direction, which| {
        let ports = entry.nest(direction)?.nest(2).filter(|ports| ports.get(1) == Some(&[TCP]))?;
        Some(u16::from_be_bytes(ports.get(which)?.try_into().ok()?))
    };
    // The kernel reports no state for an established connection that a flow table has taken over.
    let state = entry.nest(PROTOCOL_INFO).and_then(|info| info.nest(1)?.get(1)?.first().copied());
    if state.is_some_and(|state| !OPEN_STATES.contains(&state)) {
        return None;
    }
    let tuple = read_tuple(entry)?;
    Some(OpenConnection {
        original: InboundConnection {
            client: SocketAddr::new(tuple.original_source, port(ORIGINAL, 2)?),
            service: SocketAddr::new(tuple.original_destination, port(ORIGINAL, 3)?),
        },
        translated: InboundConnection {
            client: SocketAddr::new(tuple.reply_destination, port(REPLY, 3)?),
            service: SocketAddr::new(tuple.reply_source, port(REPLY, 2)?),
        },
        is_answered: entry.be32(STATUS).unwrap_or_default() & SEEN_REPLY != 0,
        mark: entry.be32(MARK).unwrap_or_default(),
    })
}

/// `None` unless the entry is an open TCP connection that does not need its destination to be an address of this node:
/// it ends at no socket of that address, and has not been given it as a source.
pub(super) fn read_inbound(entry: Attributes<'_>) -> Option<InboundConnection> {
    let OpenConnection { original, translated, .. } = read_open(entry)?;
    (![translated.service.ip(), translated.client.ip()].contains(&original.service.ip())).then_some(original)
}
