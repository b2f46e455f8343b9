//! The messages of multicast DNS, as far as they concern the addresses of names like `photos.local`. Pure.
//!
//! All other questions and records are skipped without being decoded, so an unusual record of some device does not hide
//! the rest of its message.

use std::net::IpAddr;

use hickory_proto::rr::Name;
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};

/// The types of records and questions.
pub(super) const A: u16 = 1;
pub(super) const AAAA: u16 = 28;
pub(super) const NSEC: u16 = 47;
pub(super) const ANY: u16 = 255;

const CLASS_IN: u16 = 1;
const CLASS_ANY: u16 = 255;
/// In a record's class, this bit replaces what caches have for the name and type (RFC 6762, section 10.2). In a
/// question's, it permits a unicast response.
const CACHE_FLUSH: u16 = 1 << 15;
const RESPONSE: u16 = 1 << 15;
const AUTHORITATIVE: u16 = 1 << 10;
/// A message with any of these bits is ignored (sections 18.3 and 18.11).
const OPCODE_AND_RCODE: u16 = 0x780f;
/// In bytes. With the headers of IPv6 and UDP, a packet fits the smallest MTU.
const MAX_PACKET: usize = 1232;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Message {
    pub(super) id: u16,
    pub(super) is_response: bool,
    pub(super) questions: Vec<Question>,
    /// In a query, these are the answers that its sender knows. In a received message they include the additional records.
    pub(super) answers: Vec<Record>,
    /// The records that the sender of a probe wants to have.
    pub(super) authorities: Vec<Record>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Question {
    /// In lower case and without `.local`, as in a [`Record`].
    pub(super) host: String,
    pub(super) kind: u16,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) host: String,
    /// In seconds. Zero withdraws the record.
    pub(super) ttl: u32,
    pub(super) data: Data,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Data {
    Address(IpAddr),
    /// An NSEC record: the host has addresses of these families, and no other records (section 6.1). It is only sent.
    Only {
        has_ipv4: bool,
        has_ipv6: bool,
    },
}

impl Data {
    pub(super) fn kind(self) -> u16 {
        match self {
            Self::Address(IpAddr::V4(_)) => A,
            Self::Address(IpAddr::V6(_)) => AAAA,
            Self::Only { .. } => NSEC,
        }
    }
}

impl Message {
    /// `None` for a packet that is malformed, or that has to be ignored.
    pub(super) fn parse(packet: &[u8]) -> Option<Self> {
        let decoder = &mut BinDecoder::new(packet);
        let (id, flags) = (read_u16(decoder)?, read_u16(decoder)?);
        let [questions, answers, authorities, additionals] = [(); 4].map(|()| read_u16(decoder));
        if flags & OPCODE_AND_RCODE != 0 {
            return None;
        }
        let mut message = Self { id, is_response: flags & RESPONSE != 0, ..Self::default() };
        for _ in 0..questions? {
            let (host, kind) = read_head(decoder)?;
            message.questions.extend(host.map(|host| Question { host, kind }));
        }
        message.answers = read_records(decoder, answers?)?;
        message.authorities = read_records(decoder, authorities?)?;
        message.answers.extend(read_records(decoder, additionals?)?);
        Some(message)
    }

    /// The packet, with names that are not compressed. A response that repeats its questions is for a plain DNS resolver,
    /// which must not get the bit that flushes caches (section 6.7).
    pub(super) fn encode(&self) -> Vec<u8> {
        let flags = if self.is_response { RESPONSE | AUTHORITATIVE } else { 0 };
        let counts = [self.questions.len(), self.answers.len(), self.authorities.len(), 0];
        let header = [self.id, flags].into_iter().chain(counts.map(length));
        let mut packet: Vec<u8> = header.flat_map(u16::to_be_bytes).collect();
        for Question { host, kind } in &self.questions {
            packet.extend(name(host));
            packet.extend([*kind, CLASS_IN].into_iter().flat_map(u16::to_be_bytes));
        }
        let class =
            if self.is_response && self.questions.is_empty() { CLASS_IN | CACHE_FLUSH } else { CLASS_IN };
        for Record { host, ttl, data } in self.answers.iter().chain(&self.authorities) {
            let bytes = match *data {
                Data::Address(IpAddr::V4(address)) => address.octets().to_vec(),
                Data::Address(IpAddr::V6(address)) => address.octets().to_vec(),
                // The next name, then window 0 of the bitmap of types with its length (RFC 4034, section 4.1.2).
                Data::Only { has_ipv4, has_ipv6 } => {
                    let first = u8::from(has_ipv4) << 6;
                    [name(host), if has_ipv6 { vec![0, 4, first, 0, 0, 0x08] } else { vec![0, 1, first] }]
                        .concat()
                }
            };
            packet.extend(name(host));
            packet.extend([data.kind(), class].into_iter().flat_map(u16::to_be_bytes));
            packet.extend(ttl.to_be_bytes());
            packet.extend(length(bytes.len()).to_be_bytes());
            packet.extend(bytes);
        }
        packet
    }
}

/// Joins messages for the multicast group into few packets. No message is split, because a probe needs its records.
pub(super) fn pack(mut messages: Vec<Message>) -> Vec<Vec<u8>> {
    messages.sort_by_key(|message| message.is_response);
    let mut joined: Vec<(Message, usize)> = Vec::new();
    for message in messages {
        let size = message.encode().len();
        match joined.last_mut() {
            Some((last, total)) if last.is_response == message.is_response && *total + size <= MAX_PACKET => {
                last.questions.extend(message.questions);
                last.answers.extend(message.answers);
                last.authorities.extend(message.authorities);
                *total += size;
            }
            Some(_) | None => joined.push((message, size)),
        }
    }
    joined.iter().map(|(message, _)| message.encode()).collect()
}

fn length(length: usize) -> u16 {
    u16::try_from(length).unwrap_or(u16::MAX)
}

fn name(host: &str) -> Vec<u8> {
    [&[u8::try_from(host.len()).unwrap_or_default()][..], host.as_bytes(), b"\x05local\0"].concat()
}

fn read_u16(decoder: &mut BinDecoder<'_>) -> Option<u16> {
    Some(decoder.read_u16().ok()?.unverified())
}

/// Reads a name, a type and a class. The host is `None` unless the name is one label before `.local`, in the class IN.
fn read_head(decoder: &mut BinDecoder<'_>) -> Option<(Option<String>, u16)> {
    let (name, kind, class) = (Name::read(decoder).ok()?, read_u16(decoder)?, read_u16(decoder)?);
    let is_internet = matches!(class & !CACHE_FLUSH, CLASS_IN | CLASS_ANY);
    let host = match Vec::from_iter(name.iter())[..] {
        [host, domain] if is_internet && domain.eq_ignore_ascii_case(b"local") => str::from_utf8(host).ok(),
        _ => None,
    };
    Some((host.map(str::to_ascii_lowercase), kind))
}

fn read_records(decoder: &mut BinDecoder<'_>, count: u16) -> Option<Vec<Record>> {
    let mut records = Vec::new();
    for _ in 0..count {
        let (host, kind) = read_head(decoder)?;
        let (ttl, length) = (decoder.read_u32().ok()?.unverified(), read_u16(decoder)?);
        let bytes = decoder.read_slice(length.into()).ok()?.unverified();
        let address = match kind {
            A => <[u8; 4]>::try_from(bytes).ok().map(IpAddr::from),
            AAAA => <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from),
            _ => None,
        };
        records.extend(host.zip(address).map(|(host, address)| Record {
            host,
            ttl,
            data: Data::Address(address),
        }));
    }
    Some(records)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A TXT record of a service, then `Photos.local`, with a pointer to the first record's `local`.
    const COMPRESSED: &[u8] = b"\0\0\x84\0\0\0\0\x01\0\0\0\x01\
        \x01x\x04_tcp\x05local\0\0\x10\x80\x01\0\0\0\x78\0\x01\xff\
        \x06Photos\xc0\x13\0\x01\x80\x01\0\0\0\x78\0\x04\xc0\0\x02\x07";

    fn photos(data: Data) -> Record {
        Record { host: "photos".into(), ttl: 120, data }
    }

    #[test]
    fn an_address_is_found_behind_a_record_that_is_not_understood() {
        let message = Message::parse(COMPRESSED).unwrap();
        assert!(message.is_response);
        assert_eq!(message.answers, [photos(Data::Address([192, 0, 2, 7].into()))]);
        assert_eq!(Message::parse(&message.encode()), Some(message));
    }

    #[test]
    fn a_packet_that_is_cut_short_or_loops_is_ignored() {
        for length in 0..COMPRESSED.len() {
            assert_eq!(Message::parse(&COMPRESSED[..length]), None, "{length}");
        }
        assert_eq!(Message::parse(b"\0\0\0\0\0\x01\0\0\0\0\0\0\xc0\x0c\0\x01\0\x01"), None);
        assert_eq!(Message::parse(b"\0\0\0\0\xff\xff\xff\xff\xff\xff\xff\xff"), None);
    }

    #[test]
    fn a_denial_lists_the_families_that_exist() {
        let denial = |has_ipv4, has_ipv6| {
            let answers = vec![photos(Data::Only { has_ipv4, has_ipv6 })];
            Message { is_response: true, answers, ..Message::default() }.encode()
        };
        assert!(
            denial(true, false).ends_with(b"\0\x2f\x80\x01\0\0\0\x78\0\x11\x06photos\x05local\0\0\x01\x40")
        );
        assert!(denial(false, true).ends_with(b"local\0\0\x04\0\0\0\x08"));
    }
}
