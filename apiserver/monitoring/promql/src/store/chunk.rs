//! The values of one series, one for each scrape of its target, without loss.
//!
//! Most series of a cluster stand still or count, so a value is stored as the step from the one before, and equal steps
//! as one run. A run is a header, then the bits of an XOR, then its length if that is over 1, each a LEB128 number:
//!
//! ```text
//! header = zigzag(difference) << 3 | has_length << 2 | kind        kind: 0 absent, 1 add, 2 xor
//! ```
//! A constant takes no bytes beside the struct, a small counter one a change, and a float about seven.

use crate::number::truncate;

/// Differences below this are exact in a float, and leave room for the flags of a header.
const MAX_DIFFERENCE: f64 = (1u64 << 52) as f64;
const HAS_LENGTH: u64 = 0b100;

/// How a value follows from the last one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Step {
    /// The scrape lacked the series.
    #[default]
    Absent,
    Add(i64),
    Xor(u64),
}

impl Step {
    fn between(last: f64, value: f64) -> Self {
        let difference = value - last;
        let add = Self::Add(if difference.abs() < MAX_DIFFERENCE { truncate(difference) } else { 0 });
        let exact = add.after(last).map(f64::to_bits) == Some(value.to_bits());
        if exact { add } else { Self::Xor(last.to_bits() ^ value.to_bits()) }
    }

    fn after(self, last: f64) -> Option<f64> {
        match self {
            Self::Absent => None,
            // An addition would change -0 and the bits of a NaN.
            Self::Add(0) => Some(last),
            Self::Add(difference) => Some(last + difference as f64),
            Self::Xor(bits) => Some(f64::from_bits(last.to_bits() ^ bits)),
        }
    }
}

/// A sequence of values, some of them absent.
#[derive(Debug, Clone, Default)]
pub(super) struct Chunk {
    /// All runs but the last.
    encoded: Vec<u8>,
    /// The step and the length of the last run.
    step: Step,
    run: u32,
    len: u32,
    last: f64,
}

impl Chunk {
    /// A chunk of `len` absent values.
    pub(super) fn absent(len: usize) -> Self {
        let len = u32::try_from(len).unwrap_or(u32::MAX);
        Self { run: len, len, ..Self::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.len as usize
    }

    /// Whether all values are absent.
    pub(super) fn is_absent(&self) -> bool {
        self.encoded.is_empty() && self.step == Step::Absent
    }

    /// Whether the last value is absent.
    pub(super) fn has_ended(&self) -> bool {
        self.step == Step::Absent
    }

    /// The memory that it takes beside the struct, with the allocator's rounding.
    pub(super) fn heap_bytes(&self) -> usize {
        self.encoded.capacity().next_multiple_of(16)
    }

    pub(super) fn push(&mut self, value: Option<f64>) {
        let step = value.map_or(Step::Absent, |value| Step::between(self.last, value));
        if step != self.step {
            self.encode_run();
            (self.step, self.run) = (step, 0);
        }
        self.run += 1;
        self.len += 1;
        self.last = value.unwrap_or(self.last);
    }

    fn encode_run(&mut self) {
        let flag = match self.run {
            0 => return,
            1 => 0,
            _ => HAS_LENGTH,
        };
        match self.step {
            Step::Absent => self.encode(flag),
            Step::Add(difference) => {
                let zigzag = ((difference << 1) ^ (difference >> 63)).cast_unsigned();
                self.encode((zigzag << 3) | flag | 1);
            }
            Step::Xor(bits) => {
                self.encode(flag | 2);
                self.encode(bits);
            }
        }
        if flag != 0 {
            self.encode(self.run.into());
        }
    }

    fn encode(&mut self, mut number: u64) {
        loop {
            // Doubling would leave a quarter of the store unused.
            if self.encoded.len() == self.encoded.capacity() {
                self.encoded.reserve_exact(16 + self.encoded.len() / 8);
            }
            let low = number.to_le_bytes()[0] & 0x7f;
            number >>= 7;
            self.encoded.push(if number == 0 { low } else { low | 0x80 });
            if number == 0 {
                return;
            }
        }
    }

    pub(super) fn decode(&self) -> Vec<Option<f64>> {
        let mut bytes = self.encoded.iter();
        let runs = std::iter::from_fn(|| decode_run(&mut bytes)).chain([(self.step, self.run.into())]);
        let (mut values, mut last) = (Vec::with_capacity(self.len()), 0.0);
        for (step, length) in runs {
            for _ in 0..length {
                let value = step.after(last);
                last = value.unwrap_or(last);
                values.push(value);
            }
        }
        values
    }

    /// Forgets the first `count` values.
    pub(super) fn drop_front(&mut self, count: usize) {
        let values = std::mem::take(self).decode();
        values.into_iter().skip(count).for_each(|value| self.push(value));
        self.encoded.shrink_to_fit();
    }
}

fn decode_run(bytes: &mut std::slice::Iter<'_, u8>) -> Option<(Step, u64)> {
    let header = decode_number(bytes)?;
    let step = match header & 0b11 {
        0 => Step::Absent,
        1 => Step::Add((header >> 4).cast_signed() ^ -((header >> 3) & 1).cast_signed()),
        _ => Step::Xor(decode_number(bytes)?),
    };
    Some((step, if header & HAS_LENGTH == 0 { 1 } else { decode_number(bytes)? }))
}

fn decode_number(bytes: &mut std::slice::Iter<'_, u8>) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = bytes.next()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            break;
        }
    }
    Some(number)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn value() -> impl Strategy<Value = Option<f64>> {
        prop_oneof![
            Just(None),
            (-3..3).prop_map(|small: i32| Some(f64::from(small))),
            (-(1i64 << 54)..(1 << 54)).prop_map(|large| Some(large as f64)),
            any::<u64>().prop_map(|bits| Some(f64::from_bits(bits))),
            prop::sample::select(vec![f64::NAN, f64::INFINITY, -0.0, 0.1]).prop_map(Some),
        ]
    }

    proptest! {
        #[test]
        fn every_bit_comes_back(
            runs in prop::collection::vec((value(), 1..4usize), 0..40),
            absent in 0..3usize,
            dropped in 0..50usize,
        ) {
            let (mut chunk, mut values) = (Chunk::absent(absent), vec![None; absent]);
            for value in runs.into_iter().flat_map(|(value, length)| vec![value; length]) {
                chunk.push(value);
                values.push(value);
            }
            let bits = |values: &[Option<f64>]| values.iter().map(|value| value.map(f64::to_bits)).collect::<Vec<_>>();
            prop_assert_eq!(bits(&chunk.decode()), bits(&values));
            chunk.drop_front(dropped);
            let rest = &values[dropped.min(values.len())..];
            prop_assert_eq!(bits(&chunk.decode()), bits(rest));
            prop_assert_eq!((chunk.len(), chunk.is_absent()), (rest.len(), rest.iter().all(Option::is_none)));
        }
    }

    #[test]
    fn a_steady_counter_does_not_grow() {
        let mut chunk = Chunk::default();
        (0..10_000).for_each(|scrape| chunk.push(Some(f64::from(1_000_000 + 15 * scrape))));
        assert_eq!(chunk.heap_bytes(), 16);
    }
}
