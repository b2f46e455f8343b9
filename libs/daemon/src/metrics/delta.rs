//! Sends a text of metrics as its difference from an earlier one, because few values change between two scrapes.
//!
//! The receiver names the digest of the last text that it has, its *base*. A delta is [`MAGIC`], the digest of the base
//! that it refers to, and deflated [`instructions`]. A sender that lacks that base uses the empty text, whose digest is
//! zero, so a lost answer or a restart of either end costs one whole text. Both ends keep their texts deflated.

mod instructions;

use std::collections::VecDeque;
use std::io::{self, Read, Write};

use bytes::Bytes;
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use sha2::{Digest, Sha256};

/// Begins no text of metrics, which a kubelet answers with.
const MAGIC: &[u8] = b"\0d1";
/// The query parameter that asks for a delta.
const PARAMETER: &str = "delta-base=";
/// How many texts a sender remembers: two of each round, and those of a round whose answers were lost.
const HISTORY: usize = 4;

/// The query parameter that asks for a delta from the base with this digest.
pub fn query(base: u64) -> String {
    format!("{PARAMETER}{base:x}")
}

/// The digest in a [`query`], if the request has one.
pub fn requested(uri: &http::Uri) -> Option<u64> {
    let digest = uri.query()?.split('&').find_map(|pair| pair.strip_prefix(PARAMETER))?;
    u64::from_str_radix(digest, 16).ok()
}

/// A text that a later delta may refer to. The default is the empty one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Base {
    digest: u64,
    deflated: Bytes,
}

impl Base {
    fn new(digest: u64, text: &[u8]) -> io::Result<Self> {
        let deflated = deflate(Vec::new(), text, Compression::new(2))?;
        Ok(Self { digest, deflated: deflated.into_boxed_slice().into() })
    }

    /// What the receiver names in its next request.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    fn text(&self) -> io::Result<Vec<u8>> {
        if self.deflated.is_empty() { Ok(Vec::new()) } else { inflate(&self.deflated, usize::MAX) }
    }

    /// The text of an answer, and the base for the next request; `None` if the answer is no delta.
    ///
    /// # Errors
    /// When the delta is malformed, refers to another base, or makes more than `limit` bytes.
    pub fn decode(&self, answer: &[u8], limit: usize) -> io::Result<Option<(Vec<u8>, Self)>> {
        let Some(delta) = answer.strip_prefix(MAGIC) else { return Ok(None) };
        let (named, deflated) = delta.split_first_chunk().ok_or(io::ErrorKind::UnexpectedEof)?;
        let base = match u64::from_be_bytes(*named) {
            0 => Vec::new(),
            named if named == self.digest => self.text()?,
            _ => return Err(invalid("a delta from another text")),
        };
        // Instructions for very short lines are longer than those.
        let text = instructions::apply(&base, &inflate(deflated, limit.saturating_mul(2))?, limit)?;
        let next = Self::new(digest(&text), &text)?;
        Ok(Some((text, next)))
    }
}

/// The sending end, for any number of receivers.
#[derive(Debug, Default)]
pub struct Encoder {
    /// The latest texts, newest first.
    sent: VecDeque<Base>,
}

impl Encoder {
    /// The delta from the text with the digest `base` to `text`.
    ///
    /// # Errors
    /// When compression fails.
    pub fn encode(&mut self, base: u64, text: &[u8]) -> io::Result<Vec<u8>> {
        let base = self.sent.iter().find(|sent| sent.digest == base).cloned().unwrap_or_default();
        let head = [MAGIC, &base.digest.to_be_bytes()].concat();
        let delta = deflate(head, &instructions::diff(&base.text()?, text), Compression::default())?;
        let digest = digest(text);
        let known = self.sent.iter().position(|sent| sent.digest == digest);
        let newest = known.and_then(|at| self.sent.remove(at)).map_or_else(|| Base::new(digest, text), Ok)?;
        self.sent.push_front(newest);
        self.sent.truncate(HISTORY);
        Ok(delta)
    }
}

/// Never zero.
fn digest(text: &[u8]) -> u64 {
    Sha256::digest(text).first_chunk().map_or(0, |first| u64::from_be_bytes(*first)).max(1)
}

/// Appends to `to`.
fn deflate(to: Vec<u8>, bytes: &[u8], level: Compression) -> io::Result<Vec<u8>> {
    let mut encoder = DeflateEncoder::new(to, level);
    encoder.write_all(bytes)?;
    encoder.finish()
}

fn inflate(deflated: &[u8], limit: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    DeflateDecoder::new(deflated).take((limit as u64).saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() > limit { Err(invalid("a delta that is too long")) } else { Ok(bytes) }
}

fn invalid(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: usize = 1 << 20;

    /// The series of some pods, of which every tenth is busy.
    fn scrape(pods: impl Iterator<Item = u64>, round: u64) -> Vec<u8> {
        let line = |pod: u64| {
            let name = pod.wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let used = name % 100_000 + if pod.is_multiple_of(10) { round * 37 } else { 0 };
            format!("cpu_seconds_total{{namespace=\"default\",pod=\"web-{name:x}\"}} {used}\n")
        };
        ["# TYPE cpu_seconds counter\n".to_owned(), pods.map(line).collect()].concat().into()
    }

    /// Returns the length of the delta.
    fn send(encoder: &mut Encoder, base: &mut Base, text: &[u8]) -> usize {
        let delta = encoder.encode(base.digest(), text).unwrap();
        let (received, next) = base.decode(&delta, LIMIT).unwrap().unwrap();
        assert_eq!(received, text);
        *base = next;
        delta.len()
    }

    #[test]
    fn only_what_has_changed_is_sent() {
        let (mut encoder, mut base) = (Encoder::default(), Base::default());
        let whole = send(&mut encoder, &mut base, &scrape(0..1000, 0));
        assert!(whole < scrape(0..1000, 0).len() / 3, "{whole}");
        assert!(send(&mut encoder, &mut base, &scrape(0..1000, 0)) < 25);
        assert!(send(&mut encoder, &mut base, &scrape(0..1000, 1)) < whole / 20);
        assert!(send(&mut encoder, &mut base, &scrape((0..400).chain(410..1010), 1)) < whole / 20);
        assert!(send(&mut encoder, &mut base, &scrape((0..1000).rev(), 1)) < whole / 5);
    }

    #[test]
    fn any_text_follows_any_other() {
        let texts: [&[u8]; 9] = [
            b"",
            b"\n",
            b"a",
            b"a 1\na 11\na 1",
            b"a 11\n",
            b"a 1\n\n\n",
            b"}{ \xff\n#",
            b"a 121\n",
            b"\0d1",
        ];
        for before in texts {
            for after in texts {
                let (mut encoder, mut base) = (Encoder::default(), Base::default());
                send(&mut encoder, &mut base, before);
                send(&mut encoder, &mut base, after);
            }
        }
    }

    #[test]
    fn a_lost_answer_costs_nothing_and_a_restart_one_whole_text() {
        let (mut encoder, mut base) = (Encoder::default(), Base::default());
        let whole = send(&mut encoder, &mut base, &scrape(0..100, 0));
        encoder.encode(base.digest(), &scrape(0..100, 1)).unwrap();
        assert!(send(&mut encoder, &mut base, &scrape(0..100, 2)) < whole / 10);
        assert!(send(&mut Encoder::default(), &mut base, &scrape(0..100, 3)) > whole / 2);
        (4..20).for_each(|round| drop(encoder.encode(0, &scrape(0..100, round)).unwrap()));
        assert_eq!(encoder.sent.len(), HISTORY);
    }

    #[test]
    fn a_bad_delta_is_refused_within_the_limit() {
        let (mut encoder, mut base) = (Encoder::default(), Base::default());
        send(&mut encoder, &mut base, &scrape(0..20, 0));
        let text = scrape(5..25, 1);
        let delta = encoder.encode(base.digest(), &text).unwrap();
        assert!(Base::default().decode(&delta, LIMIT).is_err(), "another base");
        assert!(base.decode(&delta, text.len() - 1).is_err() && base.decode(&delta, text.len()).is_ok());
        assert!(base.decode(&encoder.encode(0, &vec![0; 4 * LIMIT]).unwrap(), LIMIT).is_err());
        assert_eq!(base.decode(&text, LIMIT).unwrap(), None);

        let (before, intact) = (scrape(0..20, 0), instructions::diff(&scrape(0..20, 0), &text));
        for at in 0..intact.len() {
            for byte in [0, 1, 0x7f, 0xff] {
                let damaged = [&intact[..at], &[byte; 11][..1 + 10 * (at % 2)], &intact[at + 1..]].concat();
                let made = instructions::apply(&before, &damaged, text.len());
                assert!(made.unwrap_or_default().len() <= text.len());
            }
        }
    }

    #[test]
    fn a_request_names_its_base() {
        let uri = |query: &str| format!("/metrics?extended=true&{query}").parse().unwrap();
        assert_eq!(requested(&uri(&query(u64::MAX))), Some(u64::MAX));
        assert_eq!([requested(&uri("")), requested(&uri("delta-base=z"))], [None; 2]);
    }
}
