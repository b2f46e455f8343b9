//! Parses the IP header and the ports of a logged packet. Pure.

use std::net::{IpAddr, SocketAddr};

use litek8s_nft::protocol;

/// The headers of a logged packet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoggedPacket {
    /// The chain that logged it.
    pub chain: String,
    /// The number of its IP protocol, or of its first IPv6 extension header.
    pub protocol: u8,
    /// Its source. The port is 0 for a protocol without ports.
    pub source: SocketAddr,
    /// Its destination.
    pub destination: SocketAddr,
}

pub(super) fn parse(chain: &str, packet: &[u8]) -> Option<LoggedPacket> {
    let first = *packet.first()?;
    let ipv4 = |offset: usize| Some(IpAddr::from(*packet.get(offset..)?.first_chunk::<4>()?));
    let ipv6 = |offset: usize| Some(IpAddr::from(*packet.get(offset..)?.first_chunk::<16>()?));
    let (protocol, source, destination, header) = match first >> 4 {
        4 => (*packet.get(9)?, ipv4(12)?, ipv4(16)?, usize::from(first & 0xf) * 4),
        6 => (*packet.get(6)?, ipv6(8)?, ipv6(24)?, 40),
        _ => return None,
    };
    let has_ports = [protocol::TCP, protocol::UDP, protocol::SCTP].contains(&protocol);
    let end = |address: IpAddr, offset: usize| {
        let port = packet.get(header + offset..).and_then(<[u8]>::first_chunk).filter(|_| has_ports);
        SocketAddr::new(address, port.copied().map_or(0, u16::from_be_bytes))
    };
    Some(LoggedPacket {
        chain: chain.to_owned(),
        protocol,
        source: end(source, 0),
        destination: end(destination, 2),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_packet_gives_its_ends_and_a_cut_one_never_panics() {
        let packet = [0x45, 0, 0, 28, 0, 0, 0, 0, 64, 17, 0, 0, 10, 0, 0, 1, 10, 0, 0, 2, 0x30, 0x39, 0, 53];
        let logged = parse("log-1", &packet).unwrap();
        assert_eq!(format!("{} {}", logged.source, logged.destination), "10.0.0.1:12345 10.0.0.2:53");
        for length in 0..packet.len() {
            assert_eq!(parse("log-1", &packet[..length]).is_some(), length >= 20);
        }
    }
}
