//! Finds the open TCP connections of clients to a Service's address. It changes none.

use std::net::SocketAddr;

use super::{ORIGINAL, read_tuple};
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

/// `None` unless the entry is an open TCP connection that does not need its destination to be an address of this node:
/// it ends at no socket of that address, and has not been given it as a source.
pub(super) fn read_inbound(entry: Attributes<'_>) -> Option<InboundConnection> {
    let state = entry.nest(PROTOCOL_INFO)?.nest(1)?.get(1)?.first()?;
    let tuple = read_tuple(entry)?;
    if !OPEN_STATES.contains(state)
        || [tuple.reply_source, tuple.reply_destination].contains(&tuple.original_destination)
    {
        return None;
    }
    // `CTA_TUPLE_PROTO` is 2; in it `CTA_PROTO_SRC_PORT` is 2 and `CTA_PROTO_DST_PORT` 3.
    let ports = entry.nest(ORIGINAL)?.nest(2)?;
    let port = |which| Some(u16::from_be_bytes(ports.get(which)?.try_into().ok()?));
    Some(InboundConnection {
        client: SocketAddr::new(tuple.original_source, port(2)?),
        service: SocketAddr::new(tuple.original_destination, port(3)?),
    })
}
