//! The instructions that make a text from a base, by copying and adding as in VCDIFF (RFC 3284).
//!
//! An instruction is three numbers in LEB128, and bytes: where to copy from, how much, how many bytes to add, and those.
//! The place counts from where the base would go on if the last added bytes had replaced as many; its sign is the lowest
//! bit. Any two texts work, but instructions are short only if most lines are series that both have.

use std::cell::LazyCell;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;

use super::invalid;

/// The instructions that make `text` from `base`.
pub(super) fn diff(base: &[u8], text: &[u8]) -> Vec<u8> {
    // While the series keep their order, none is looked up.
    let index = LazyCell::new(|| index(base));
    let line_at = |at: usize| lines(&base[at..]).next().unwrap_or_default();
    let (mut writer, mut next) = (Writer::default(), 0);
    for line in lines(text) {
        let is_next = key(line_at(next)) == key(line);
        let Some(at) = is_next.then_some(next).or_else(|| find(&index, line, next)) else {
            writer.add(line);
            continue;
        };
        let old = line_at(at);
        let prefix = if old == line { line.len() } else { common(old.iter(), line.iter()) };
        let suffix = common(old[prefix..].iter().rev(), line[prefix..].iter().rev());
        next = at + old.len();
        writer.copy(at, prefix);
        writer.add(&line[prefix..line.len() - suffix]);
        writer.copy(next - suffix, suffix);
    }
    writer.flush();
    writer.written
}

/// Fails if the instructions are cut, reach outside `base`, or make more than `limit` bytes.
pub(super) fn apply(base: &[u8], mut instructions: &[u8], limit: usize) -> io::Result<Vec<u8>> {
    let (mut text, mut expected) = (Vec::new(), 0_usize);
    while !instructions.is_empty() {
        let mut read = || {
            let mut number = || read_number(&mut instructions);
            let (place, copied, added) = (number()?, number()?, number()?);
            let from = match place & 1 {
                0 => expected.checked_add(place >> 1)?,
                _ => expected.checked_sub(place >> 1)?,
            };
            let parts = [base.get(from..)?.get(..copied)?, instructions.split_off(..added)?];
            expected = from + copied + added;
            Some(parts)
        };
        for part in read().ok_or_else(|| invalid("a malformed delta"))? {
            if text.len() + part.len() > limit {
                return Err(invalid(&format!("a text of more than {limit} bytes")));
            }
            text.extend_from_slice(part);
        }
    }
    Ok(text)
}

fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split_inclusive(|byte| *byte == b'\n')
}

/// A series without its value, or a whole comment.
fn key(line: &[u8]) -> &[u8] {
    let labels = || line.iter().rposition(|byte| *byte == b'}');
    let end = labels().or_else(|| line.iter().position(|byte| *byte == b' '));
    end.filter(|_| !line.starts_with(b"#")).map_or(line, |end| &line[..end])
}

fn hash(line: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(key(line))
}

/// The hash of each line's key with the line's place, sorted. A collision only makes instructions longer.
fn index(base: &[u8]) -> Vec<(u64, usize)> {
    let place =
        |next: &mut usize, line: &[u8]| Some((hash(line), std::mem::replace(next, *next + line.len())));
    let mut index: Vec<_> = lines(base).scan(0, place).collect();
    index.sort_unstable();
    index
}

/// The place of the same series that is nearest to `near`. A text of several targets has some series more than once.
fn find(index: &[(u64, usize)], line: &[u8], near: usize) -> Option<usize> {
    let wanted = hash(line);
    let after = index.partition_point(|entry| *entry < (wanted, near));
    let around = index.iter().skip(after.saturating_sub(1)).take(2);
    around.filter(|(hash, _)| *hash == wanted).map(|(_, at)| *at).min_by_key(|at| at.abs_diff(near))
}

fn common<'a>(one: impl Iterator<Item = &'a u8>, other: impl Iterator<Item = &'a u8>) -> usize {
    one.zip(other).take_while(|(one, other)| one == other).count()
}

#[derive(Default)]
struct Writer {
    written: Vec<u8>,
    expected: usize,
    /// The instruction that may still grow.
    from: usize,
    copied: usize,
    added: Vec<u8>,
}

impl Writer {
    fn copy(&mut self, from: usize, length: usize) {
        if length > 0 && (from != self.from + self.copied || !self.added.is_empty()) {
            self.flush();
            self.from = from;
        }
        self.copied += length;
    }

    fn add(&mut self, bytes: &[u8]) {
        self.added.extend_from_slice(bytes);
    }

    fn flush(&mut self) {
        let place = (self.from.abs_diff(self.expected) << 1) | usize::from(self.from < self.expected);
        for number in [place, self.copied, self.added.len()] {
            write_number(&mut self.written, number);
        }
        self.expected = self.from + std::mem::take(&mut self.copied) + self.added.len();
        self.written.append(&mut self.added);
    }
}

fn write_number(to: &mut Vec<u8>, mut number: usize) {
    while number >= 0x80 {
        to.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    to.push(number.to_le_bytes()[0]);
}

fn read_number(from: &mut &[u8]) -> Option<usize> {
    let mut number = 0;
    for shift in (0..usize::BITS).step_by(7) {
        let byte = *from.split_off_first()?;
        number |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}
