//! Writes the responses that nearly all queries get: the addresses of the name itself, or an SOA record that denies them.
//! The general encoder allocates for every label to compress it, which costs more than all else in such a response. Pure.

use hickory_proto::op::{Header, HeaderCounts, Metadata, Query};
use hickory_proto::rr::{Name, RData, Record};
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder};

use super::{Answer, MAX_DATAGRAM};

/// A pointer to the name in the question, which follows the header (RFC 1035, section 4.1.4).
const ASKED_NAME: [u8; 2] = [0xc0, 12];
/// The type of the OPT record, and its DO bit (RFC 6891, section 6.1).
const OPT: u16 = 41;
const DNSSEC_OK: u16 = 1 << 15;

/// Replaces the contents of `packet` with the response; `None` if it is of another kind. The size is not limited.
pub(super) fn encode(
    metadata: Metadata,
    query: &Query,
    answer: &Answer,
    dnssec_ok: Option<bool>,
    packet: &mut Vec<u8>,
) -> Option<()> {
    if !answer.additionals.is_empty() || answer.code.high() != 0 {
        return None;
    }
    let counts = HeaderCounts {
        queries: 1,
        answers: answer.answers.len().try_into().ok()?,
        authorities: answer.authorities.len().try_into().ok()?,
        additionals: dnssec_ok.is_some().into(),
    };
    packet.clear();
    Header { metadata, counts }.emit(&mut BinEncoder::new(packet)).ok()?;
    put_name(packet, &query.name);
    put_numbers(packet, [query.query_type.into(), query.query_class.into()]);
    for record in answer.answers.iter().chain(&answer.authorities) {
        put_record(packet, record, &query.name)?;
    }
    if let Some(dnssec_ok) = dnssec_ok {
        put_name(packet, &Name::root());
        put_numbers(packet, [OPT, MAX_DATAGRAM, 0, if dnssec_ok { DNSSEC_OK } else { 0 }, 0]);
    }
    Some(())
}

fn put_record(packet: &mut Vec<u8>, record: &Record, asked: &Name) -> Option<()> {
    if record.name.iter().eq(asked) {
        packet.extend(ASKED_NAME);
    } else {
        put_name(packet, &record.name);
    }
    put_numbers(packet, [record.record_type().into(), record.dns_class.into()]);
    packet.extend(record.ttl.to_be_bytes());
    put_numbers(packet, [0]);
    let start = packet.len();
    #[expect(clippy::wildcard_enum_match_arm, reason = "the general encoder writes all other types")]
    match &record.data {
        RData::A(address) => packet.extend(address.0.octets()),
        RData::AAAA(address) => packet.extend(address.0.octets()),
        RData::SOA(soa) => {
            put_name(packet, &soa.mname);
            put_name(packet, &soa.rname);
            let [refresh, retry, expire] = [soa.refresh, soa.retry, soa.expire].map(i32::cast_unsigned);
            let numbers = [soa.serial, refresh, retry, expire, soa.minimum];
            packet.extend_from_slice(numbers.map(u32::to_be_bytes).as_flattened());
        }
        _ => return None,
    }
    let length = u16::try_from(packet.len() - start).ok()?;
    packet[start - 2..start].copy_from_slice(&length.to_be_bytes());
    Some(())
}

fn put_name(packet: &mut Vec<u8>, name: &Name) {
    for label in name {
        // A `Name` has no label of more than 63 bytes.
        packet.push(label.len().try_into().unwrap_or_default());
        packet.extend_from_slice(label);
    }
    packet.push(0);
}

fn put_numbers<const N: usize>(packet: &mut Vec<u8>, numbers: [u16; N]) {
    packet.extend_from_slice(numbers.map(u16::to_be_bytes).as_flattened());
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::{Message, OpCode};
    use hickory_proto::rr::RecordType;

    use super::*;
    use crate::fixtures::{name, view};
    use crate::message::edns;
    use crate::zone::{Resolution, Zone};

    #[test]
    fn a_simple_response_says_what_the_general_encoder_would() {
        let (zone, view) = (Zone::new("cluster.local").unwrap(), view());
        for (text, type_, dnssec_ok, is_simple) in [
            ("wEb.ns.svc.cluster.local", RecordType::A, None, true),
            ("web.ns.svc.cluster.local", RecordType::AAAA, Some(true), true),
            ("web.ns.svc.cluster.local", RecordType::MX, Some(false), true),
            ("big.ns.svc.cluster.local", RecordType::A, Some(false), true),
            ("no.ns.svc.cluster.local", RecordType::A, None, true),
            ("cluster.local", RecordType::SOA, None, true),
            ("in.ns.svc.cluster.local", RecordType::A, None, false),
            ("web.ns.svc.cluster.local", RecordType::SRV, None, false),
        ] {
            let query = Query::query(name(text), type_);
            let (Resolution::Answered(answer) | Resolution::Denied(answer, _)) = zone.resolve(&view, &query)
            else {
                panic!("{text} is forwarded")
            };
            let (mut expected, mut packet) = (Message::response(7, OpCode::Query), vec![0xff; 99]);
            expected.metadata.response_code = answer.code;
            let encoded = encode(expected.metadata, &query, &answer, dnssec_ok, &mut packet);
            assert_eq!(encoded.is_some(), is_simple, "{text} {type_}");
            (expected.queries, expected.edns) = (vec![query], dnssec_ok.map(edns));
            (expected.answers, expected.authorities) = (answer.answers, answer.authorities);
            if is_simple {
                assert_eq!(Message::from_vec(&packet).unwrap().to_vec().unwrap(), expected.to_vec().unwrap());
            }
        }
    }
}
