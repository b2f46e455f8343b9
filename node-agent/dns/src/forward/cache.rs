//! Forwarded answers, as they came over the wire. Time is an argument.
//!
//! There are two generations. When the young one is full it replaces the old one, so the size is bounded and no
//! operation depends on it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{Name, RData, Record};
use tokio::time::Instant;

use super::Question;
use crate::message::Answer;

/// The bytes of both generations together.
const MAX_BYTES: usize = 1 << 20;
/// Larger answers are not kept.
const MAX_ENTRY: usize = 4096;
/// The longest time for which an answer is kept, in seconds.
const MAX_TTL: u32 = 30;
/// How long a failure is remembered (RFC 9520, section 3.2).
const FAILURE_TTL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
pub(super) struct Entry {
    /// Empty after a failure.
    packet: Arc<[u8]>,
    received: Instant,
    lifetime: Duration,
}

impl Entry {
    /// `message` is the decoded `packet`.
    pub(super) fn new(packet: &[u8], message: &Message, now: Instant) -> Self {
        #[expect(clippy::wildcard_enum_match_arm, reason = "only SOA has a second TTL")]
        let ttl = |record: &Record| match &record.data {
            // A value with the highest bit set counts as zero (RFC 2181, section 8).
            _ if i32::try_from(record.ttl).is_err() => 0,
            RData::SOA(soa) => record.ttl.min(soa.minimum),
            _ => record.ttl,
        };
        // A negative answer without an SOA record is not kept (RFC 2308, section 5).
        let negative = message.response_code == ResponseCode::NXDomain || message.answers.is_empty();
        let has_soa = message.authorities.iter().any(|record| matches!(record.data, RData::SOA(_)));
        let seconds =
            if negative && !has_soa { 0 } else { message.all_sections().map(ttl).fold(MAX_TTL, u32::min) };
        Self { packet: packet.into(), received: now, lifetime: Duration::from_secs(seconds.into()) }
    }

    pub(super) fn failure(now: Instant) -> Self {
        Self { packet: Arc::default(), received: now, lifetime: FAILURE_TTL }
    }

    /// The answer for a client that spelled the name like this, with the time that is left of each TTL.
    pub(super) fn answer(&self, name: &Name, now: Instant) -> Answer {
        let Ok(mut message) = Message::from_vec(&self.packet) else { return ResponseCode::ServFail.into() };
        let age = u32::try_from(now.duration_since(self.received).as_secs()).unwrap_or(u32::MAX);
        for record in
            message.answers.iter_mut().chain(&mut message.authorities).chain(&mut message.additionals)
        {
            record.ttl = record.ttl.saturating_sub(age);
            if record.name == *name {
                record.name = name.clone();
            }
        }
        Answer {
            code: message.metadata.response_code,
            authoritative: false,
            authentic: message.metadata.authentic_data,
            answers: message.answers,
            authorities: message.authorities,
            additionals: message.additionals,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Cache {
    young: Generation,
    old: Generation,
}

#[derive(Debug, Default)]
struct Generation {
    entries: HashMap<Question, Entry>,
    /// Of all that were inserted, also those that were replaced since.
    bytes: usize,
}

impl Cache {
    pub(super) fn get(&self, question: &Question, now: Instant) -> Option<&Entry> {
        let entry = self.young.entries.get(question).or_else(|| self.old.entries.get(question))?;
        (now.duration_since(entry.received) < entry.lifetime).then_some(entry)
    }

    pub(super) fn insert(&mut self, question: Question, entry: Entry) {
        if entry.lifetime.is_zero() || entry.packet.len() > MAX_ENTRY {
            return;
        }
        // A hash table is about half empty.
        let bytes = 2 * size_of::<(Question, Entry)>() + question.query.name.len() + entry.packet.len();
        if self.young.bytes + bytes > MAX_BYTES / 2 {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.bytes += bytes;
        self.young.entries.insert(question, entry);
    }

    pub(super) fn bytes(&self) -> usize {
        self.young.bytes + self.old.bytes
    }
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::{OpCode, Query};
    use hickory_proto::rr::RecordType;
    use hickory_proto::rr::rdata::{A, SOA};

    use super::*;
    use crate::fixtures::name;

    fn question(text: &str) -> Question {
        let query = Query::query(name(text), RecordType::A);
        Question { query, dnssec_ok: false, checking_disabled: false, servers: Arc::default(), source: None }
    }

    fn entry(answer: Option<u32>, soa: Option<u32>, now: Instant) -> Entry {
        let mut message = Message::response(1, OpCode::Query);
        let record = |ttl, data| Record::from_rdata(name("a.example"), ttl, data);
        message.answers.extend(answer.map(|ttl| record(ttl, RData::A(A::new(192, 0, 2, 1)))));
        let soa = soa.map(|minimum| SOA::new(Name::root(), Name::root(), 1, 1, 1, 1, minimum));
        message.authorities.extend(soa.map(|soa| record(600, RData::SOA(soa))));
        Entry::new(&message.to_vec().unwrap(), &message, now)
    }

    #[test]
    fn an_answer_is_kept_no_longer_than_its_records_allow() {
        let cases = [
            (Some(7), None, 7),
            (Some(3600), None, 30),
            (Some(1 << 31), None, 0),
            (None, Some(9), 9),
            (None, None, 0),
        ];
        for (answer, soa, seconds) in cases {
            assert_eq!(entry(answer, soa, Instant::now()).lifetime.as_secs(), seconds, "{answer:?} {soa:?}");
        }
    }

    #[test]
    fn a_ttl_counts_down_and_the_name_is_spelled_as_asked() {
        let (mut cache, now) = (Cache::default(), Instant::now());
        cache.insert(question("a.example"), entry(Some(7), None, now));
        let (asked, later) = (question("A.eXample"), now + Duration::from_secs(3));
        let answer = cache.get(&asked, later).unwrap().answer(&asked.query.name, later);
        assert_eq!(answer.answers[0].to_string(), "A.eXample. 4 IN A 192.0.2.1");
        assert!(cache.get(&asked, now + Duration::from_secs(7)).is_none());
    }

    #[test]
    fn many_names_displace_the_oldest() {
        let (mut cache, now) = (Cache::default(), Instant::now());
        let entry = entry(Some(7), None, now);
        for number in 0..5000 {
            cache.insert(question(&format!("{number}.example")), entry.clone());
            assert!(cache.bytes() <= MAX_BYTES);
        }
        let kept = ["0.example", "4500.example"].map(|text| cache.get(&question(text), now).is_some());
        assert_eq!(kept, [false, true]);
    }
}
