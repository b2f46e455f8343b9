//! Sends the first packets of connections, and sees which arrive. Raw sockets need no listener, and no SCTP in the kernel.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use litek8s_nft::protocol::{ICMP, ICMPV6, SCTP, TCP, UDP};
use socket2::{Domain, Socket, Type};

use super::network::{Host, Network, TIMEOUT};
use crate::view::{Flow, protocol_number};

/// What precedes a probe's number at the end of its packet.
const MAGIC: [u8; 4] = *b"lk8s";

#[derive(Default)]
pub(super) struct Prober {
    /// By address and protocol.
    sockets: BTreeMap<(IpAddr, u8), UdpSocket>,
    sent: u32,
}

impl Prober {
    /// Makes `host` the sender and receiver for an address that it has.
    pub(super) fn bind(&mut self, host: &Host, address: IpAddr) {
        let local = SocketAddr::new(address, 0);
        for protocol in [TCP, UDP, SCTP, icmp(address)] {
            let socket = host
                .run(|| Socket::new(Domain::for_address(local), Type::RAW, Some(i32::from(protocol).into())));
            socket.bind(&local.into()).and_then(|()| socket.set_nonblocking(true)).unwrap();
            self.sockets.insert((address, protocol), socket.into());
        }
    }

    /// Asserts that exactly the flows marked `true` arrive.
    pub(super) fn expect(&mut self, network: &Network, flows: &[(Flow, bool)], context: &str) {
        for address in flows.iter().flat_map(|(flow, _)| [flow.client, flow.server]) {
            if !self.sockets.contains_key(&(address, TCP)) {
                self.bind(network.host(address), address);
            }
        }
        let (first, mut arrived) = (self.sent, BTreeSet::new());
        for batch in flows.chunks(32) {
            batch.iter().for_each(|(flow, _)| self.send(*flow));
            self.receive(&mut arrived);
        }
        let deadline = Instant::now() + TIMEOUT;
        let wrong = |arrived: &BTreeSet<(u32, IpAddr)>| -> Vec<(Flow, bool)> {
            let numbered = (first..).zip(flows);
            numbered
                .filter(|(number, (flow, passes))| arrived.contains(&(*number, flow.server)) != *passes)
                .map(|(_, flow)| *flow)
                .collect()
        };
        // A packet that must not come gets a moment too.
        loop {
            std::thread::sleep(Duration::from_millis(30));
            self.receive(&mut arrived);
            if wrong(&arrived).iter().all(|(_, passes)| !passes) || Instant::now() > deadline {
                break;
            }
        }
        let wrong = wrong(&arrived);
        assert!(
            wrong.is_empty(),
            "{context}: {} of {} differ from (flow, expected): {:?}\n{}",
            wrong.len(),
            flows.len(),
            &wrong[..wrong.len().min(8)],
            network.node.sh("nft list ruleset | head -n 400"),
        );
    }

    fn send(&mut self, flow: Flow) {
        let protocol = flow.port.map_or(icmp(flow.client), |port| protocol_number(port.protocol));
        let packet = packet(flow, protocol, self.sent);
        self.sent += 1;
        self.sockets[&(flow.client, protocol)].send_to(&packet, (flow.server, 0)).unwrap();
    }

    /// Notes the number of each packet with its receiver, since an answer may quote it.
    fn receive(&self, arrived: &mut BTreeSet<(u32, IpAddr)>) {
        let mut buffer = [0; 512];
        for ((address, _), socket) in &self.sockets {
            while let Ok(length) = socket.recv(&mut buffer) {
                if let Some((head, number)) = buffer[..length].split_last_chunk()
                    && head.ends_with(&MAGIC)
                {
                    arrived.insert((u32::from_be_bytes(*number), *address));
                }
            }
        }
    }
}

fn icmp(address: IpAddr) -> u8 {
    if address.is_ipv4() { ICMP } else { ICMPV6 }
}

/// A SYN, datagram, INIT or echo request from a port of its own, so that it begins a connection.
fn packet(flow: Flow, protocol: u8, number: u32) -> Vec<u8> {
    let source = u16::try_from(20_000 + number % 45_000).unwrap().to_be_bytes();
    let ports = [source, flow.port.map_or(0, |port| port.number).to_be_bytes()].concat();
    let (header, checksum_at): (Vec<u8>, usize) = match protocol {
        TCP => ([&ports[..], &[0, 0, 0, 1, 0, 0, 0, 0, 0x50, 0x02, 0xff, 0xff, 0, 0, 0, 0]].concat(), 16),
        UDP => ([&ports[..], &[0, 16, 0, 0]].concat(), 6),
        // The trailer is the value of an unknown parameter of the INIT chunk.
        SCTP => {
            let init = [1, 0, 0, 32, 0, 0, 0, 1, 0, 1, 0, 0, 0, 1, 0, 1, 0, 0, 0, 1, 0x80, 0x7f, 0, 12];
            ([&ports[..], &[0; 8], &init].concat(), 8)
        }
        _ => (vec![if protocol == ICMP { 8 } else { 128 }, 0, 0, 0, source[0], source[1], 0, 1], 2),
    };
    let mut packet = [&header[..], &MAGIC, &number.to_be_bytes()].concat();
    let octets = |address| match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    let pseudo =
        [octets(flow.client), octets(flow.server), vec![0, protocol, 0, packet.len().try_into().unwrap()]];
    let checksum = match protocol {
        SCTP => crc32c::crc32c(&packet).to_le_bytes().to_vec(),
        ICMP => internet_checksum(&packet),
        _ => internet_checksum(&[pseudo.concat(), packet.clone()].concat()),
    };
    packet[checksum_at..][..checksum.len()].copy_from_slice(&checksum);
    packet
}

/// RFC 1071, of an even number of bytes. It is never 0, which UDP reserves.
fn internet_checksum(bytes: &[u8]) -> Vec<u8> {
    let sum: u32 = bytes.chunks(2).map(|pair| u32::from(pair[0]) << 8 | u32::from(pair[1])).sum();
    u16::try_from(0xffff - sum % 0xffff).unwrap().to_be_bytes().to_vec()
}
