//! A client's query and the response to it, on the wire. Pure but for the order of records.

mod simple;

use std::hash::{BuildHasher, RandomState};

use hickory_proto::op::{Edns, Header, Message, MessageType, Metadata, OpCode, Query, ResponseCode};
use hickory_proto::rr::{DNSClass, Record, RecordType};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder, BinEncodable, BinEncoder};

/// The largest query, and the largest response over UDP, in bytes. It fits the smallest MTU of IPv6.
pub(crate) const MAX_DATAGRAM: u16 = 1232;

/// How a query has arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transport {
    Udp,
    Tcp,
}

/// What a response must repeat of its query, and its limit.
#[derive(Debug)]
pub(crate) struct Envelope {
    metadata: Metadata,
    /// The DO bit, if the query has EDNS.
    dnssec_ok: Option<bool>,
    max_size: u16,
}

/// A well-formed query.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) envelope: Envelope,
    pub(crate) query: Query,
}

/// What a packet turns out to be.
#[derive(Debug)]
pub(crate) enum Parsed {
    Request(Request),
    Refused(Envelope, Option<Query>, ResponseCode),
    /// It has no header, or is a response. Answering those could go on for ever.
    Ignored,
}

/// The contents of a response.
#[derive(Debug, Default)]
pub(crate) struct Answer {
    pub(crate) code: ResponseCode,
    pub(crate) authoritative: bool,
    /// The AD bit of a forwarder.
    pub(crate) authentic: bool,
    pub(crate) answers: Vec<Record>,
    pub(crate) authorities: Vec<Record>,
    pub(crate) additionals: Vec<Record>,
}

impl From<ResponseCode> for Answer {
    fn from(code: ResponseCode) -> Self {
        Self { code, ..Self::default() }
    }
}

pub(crate) fn parse(packet: &[u8], transport: Transport) -> Parsed {
    let Ok(Header { metadata, counts }) = Header::read(&mut BinDecoder::new(packet)) else {
        return Parsed::Ignored;
    };
    if metadata.message_type == MessageType::Response {
        return Parsed::Ignored;
    }
    let mut envelope = Envelope { metadata, dnssec_ok: None, max_size: u16::MAX };
    if metadata.op_code != OpCode::Query {
        return Parsed::Refused(envelope, None, ResponseCode::NotImp);
    }
    // Checked first, so that no more than three records are ever decoded: OPT, a signature, and the SOA of an IXFR.
    let plausible =
        counts.queries == 1 && counts.answers == 0 && counts.authorities <= 1 && counts.additionals <= 2;
    let message = (plausible && packet.len() <= usize::from(MAX_DATAGRAM)).then(|| Message::from_vec(packet));
    let Some(Ok(mut message)) = message else {
        return Parsed::Refused(envelope, None, ResponseCode::FormErr);
    };
    let Some(query) = message.queries.pop() else {
        return Parsed::Refused(envelope, None, ResponseCode::FormErr);
    };
    envelope.dnssec_ok = message.edns.as_ref().map(|edns| edns.flags().dnssec_ok);
    if transport == Transport::Udp {
        envelope.max_size = message.max_payload().min(MAX_DATAGRAM);
    }
    if message.version() > 0 {
        Parsed::Refused(envelope, Some(query), ResponseCode::BADVERS)
    } else if query.query_class != DNSClass::IN
        || matches!(query.query_type, RecordType::AXFR | RecordType::IXFR)
    {
        Parsed::Refused(envelope, Some(query), ResponseCode::Refused)
    } else {
        Parsed::Request(Request { envelope, query })
    }
}

/// Our OPT record.
pub(crate) fn edns(dnssec_ok: bool) -> Edns {
    let mut edns = Edns::new();
    edns.set_max_payload(MAX_DATAGRAM).set_dnssec_ok(dnssec_ok);
    edns
}

impl Envelope {
    pub(crate) fn dnssec_ok(&self) -> bool {
        self.dnssec_ok == Some(true)
    }

    pub(crate) fn checking_disabled(&self) -> bool {
        self.metadata.checking_disabled
    }

    /// Replaces the contents of `packet` with the response. What does not fit is left out, and the response says so.
    pub(crate) fn respond(&self, query: Option<Query>, mut answer: Answer, packet: &mut Vec<u8>) {
        shuffle(&mut answer.answers);
        let mut metadata = Metadata::response_from_request(&self.metadata);
        metadata.response_code = answer.code;
        metadata.authoritative = answer.authoritative;
        metadata.recursion_available = true;
        // Only for a client that understands the bit (RFC 6840, section 5.8).
        metadata.authentic_data = answer.authentic && (self.metadata.authentic_data || self.dnssec_ok());
        if let Some(query) = &query
            && simple::encode(metadata, query, &answer, self.dnssec_ok, packet).is_some()
            && packet.len() <= usize::from(self.max_size)
        {
            return;
        }

        let mut response = Message::response(metadata.id, metadata.op_code);
        response.metadata = metadata;
        response.queries.extend(query);
        response.edns = self.dnssec_ok.map(edns);
        (response.answers, response.authorities) = (answer.answers, answer.authorities);
        response.additionals = answer.additionals;

        let mut header = self.encode(&response, packet);
        // Additional records are optional, and no reason to come back over TCP (RFC 2181, section 9).
        if header.is_some_and(|header| header.metadata.truncation) && !response.additionals.is_empty() {
            response.additionals.clear();
            header = self.encode(&response, packet);
        }
        if header.is_none() {
            response.take_all_sections().for_each(drop);
            response.metadata.response_code = ResponseCode::ServFail;
            self.encode(&response, packet);
        }
    }

    /// Returns the header as it was written; `None` if a record cannot be encoded.
    fn encode(&self, response: &Message, packet: &mut Vec<u8>) -> Option<Header> {
        packet.clear();
        let mut encoder = BinEncoder::new(packet);
        encoder.set_max_size(self.max_size);
        response.emit(&mut encoder).ok()?;
        Header::read(&mut BinDecoder::new(packet)).ok()
    }
}

/// Shuffles the addresses or SRV records at the end, because many clients use only the first. Aliases stay in front.
fn shuffle(records: &mut [Record]) {
    let is_choice =
        |record: &&Record| matches!(record.record_type(), RecordType::A | RecordType::AAAA | RecordType::SRV);
    let first = records.len() - records.iter().rev().take_while(is_choice).count();
    let choices = &mut records[first..];
    // Each `RandomState` has other keys.
    let random = RandomState::new();
    for last in (1..choices.len()).rev() {
        let other = usize::try_from(random.hash_one(last) >> 32).unwrap_or_default() % (last + 1);
        choices.swap(last, other);
    }
}
