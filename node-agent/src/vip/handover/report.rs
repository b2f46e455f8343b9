//! The frames in which a former holder lists its open connections to one VIP. Pure.
//!
//! ```text
//! "L8H1" | length of an address (1) | flags (1) | sequence (2) | connections in all frames (2) | in this one (2) | VIP
//! for each connection: the client's address | the client's port (2) | the VIP's port (2)
//! ```
//!
//! Numbers are in network byte order. Unknown flags and trailing bytes are ignored.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use litek8s_kernel::InboundConnection;

/// "Local Experimental EtherType 1" of IEEE 802. Others may use it too, hence the magic bytes.
pub(super) const ETHER_TYPE: u16 = 0x88b5;
const MAGIC: [u8; 4] = *b"L8H1";
const FLAG_RECENT: u8 = 1;
const FLAG_LOST: u8 = 2;
/// The bytes of connections in a frame, which then fits the smallest MTU of IPv6.
const MAX_BODY: usize = 1200;

/// The longest pause between two reports.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_secs(3);
/// How many connections a node reports for all of its former VIPs.
pub(super) const MAX_REPORTED: usize = 16_384;

/// What has become of the VIP on the sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// It left a while ago.
    Draining,
    /// The sender has released it just now.
    Released,
    /// The sender has lost it together with all connections, in a reboot or shutdown.
    Lost,
}

/// One frame of a report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Fragment {
    pub(super) vip: IpAddr,
    pub(super) phase: Phase,
    /// The same in all frames of a report.
    pub(super) sequence: u16,
    pub(super) total: usize,
    pub(super) connections: Vec<InboundConnection>,
}

/// The frames of a report: one, if there is no connection.
pub(super) fn encode(
    vip: IpAddr,
    phase: Phase,
    sequence: u16,
    connections: &BTreeSet<InboundConnection>,
) -> Vec<Vec<u8>> {
    let count = |count: usize| u16::try_from(count).unwrap_or(u16::MAX).to_be_bytes();
    let length: u8 = if vip.is_ipv4() { 4 } else { 16 };
    let flags = match phase {
        Phase::Draining => 0,
        Phase::Released => FLAG_RECENT,
        Phase::Lost => FLAG_RECENT | FLAG_LOST,
    };
    let frame = |part: &[&InboundConnection]| {
        let mut frame = MAGIC.to_vec();
        frame.extend([length, flags]);
        frame.extend([sequence.to_be_bytes(), count(connections.len()), count(part.len())].concat());
        put_address(&mut frame, vip);
        for connection in part {
            put_address(&mut frame, connection.client.ip());
            frame.extend(connection.client.port().to_be_bytes());
            frame.extend(connection.service.port().to_be_bytes());
        }
        frame
    };
    if connections.is_empty() {
        return vec![frame(&[])];
    }
    Vec::from_iter(connections).chunks(MAX_BODY / usize::from(length + 4)).map(frame).collect()
}

/// `None` for a frame that is cut short or of another protocol.
pub(super) fn decode(frame: &[u8]) -> Option<Fragment> {
    let mut reader = Reader(frame.strip_prefix(&MAGIC)?);
    let [length, flags] = reader.take()?;
    let (sequence, total, count) = (reader.number()?, reader.number()?, reader.number()?);
    let vip = reader.address(length)?;
    let connections = (0..count).map(|_| {
        let client = SocketAddr::new(reader.address(length)?, reader.number()?);
        Some(InboundConnection::new(client, SocketAddr::new(vip, reader.number()?)))
    });
    let connections = connections.collect::<Option<_>>()?;
    let phase = match (flags & FLAG_RECENT != 0, flags & FLAG_LOST != 0) {
        (false, _) => Phase::Draining,
        (true, false) => Phase::Released,
        (true, true) => Phase::Lost,
    };
    Some(Fragment { vip, phase, sequence, total: total.into(), connections })
}

fn put_address(frame: &mut Vec<u8>, address: IpAddr) {
    match address {
        IpAddr::V4(address) => frame.extend(address.octets()),
        IpAddr::V6(address) => frame.extend(address.octets()),
    }
}

struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (bytes, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*bytes)
    }

    fn number(&mut self) -> Option<u16> {
        self.take().map(u16::from_be_bytes)
    }

    fn address(&mut self, length: u8) -> Option<IpAddr> {
        match length {
            4 => self.take::<4>().map(IpAddr::from),
            16 => self.take::<16>().map(IpAddr::from),
            _ => None,
        }
    }
}
