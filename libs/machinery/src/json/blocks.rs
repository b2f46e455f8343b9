//! Finds punctuation outside of strings, 64 bytes at a time. Each class of bytes becomes a mask with a bit for each byte,
//! as in "Parsing Gigabytes of JSON per Second" (Langdale and Lemire, 2019). A loop over single bytes mispredicts a branch
//! at most of a document's quotes.

use wide::u8x16;

const BLOCK: usize = 64;
/// The bit in which `[` and `]` differ from `{` and `}`.
const CURLY: u8 = 0x20;

/// A part of a text, padded with spaces at the text's end.
struct Block {
    offset: usize,
    lanes: [u8x16; 4],
    /// The bytes that are in no string.
    outside: u64,
}

/// The blocks of a text that does not begin inside a string.
fn blocks(text: &[u8]) -> impl Iterator<Item = Block> {
    // What the previous block has left: whether the first byte is escaped, and all ones within a string.
    let (mut is_escaped, mut inside) = (false, 0_u64);
    text.chunks(BLOCK).enumerate().map(move |(number, chunk)| {
        let bytes = chunk.first_chunk::<BLOCK>().copied().unwrap_or_else(|| {
            let mut padded = [b' '; BLOCK];
            padded[..chunk.len()].copy_from_slice(chunk);
            padded
        });
        let lanes = std::array::from_fn(|lane| u8x16::from_array(bytes.as_chunks().0[lane]));
        let escaped = escaped(mask(lanes, b'\\', 0), &mut is_escaped);
        // Each bit becomes the parity of the quotes up to it.
        let quotes = mask(lanes, b'"', 0) & !escaped;
        let in_string =
            inside ^ [1, 2, 4, 8, 16, 32].iter().fold(quotes, |bits, shift| bits ^ (bits << shift));
        inside = (in_string >> 63).wrapping_neg();
        Block { offset: number * BLOCK, lanes, outside: !in_string }
    })
}

/// The bytes that follow an odd number of backslashes. `carry` says so of the block's first byte, and then of the next
/// block's.
#[inline]
fn escaped(backslashes: u64, carry: &mut bool) -> u64 {
    const EVEN: u64 = u64::MAX / 3;
    let backslashes = backslashes & !u64::from(*carry);
    let following = (backslashes << 1) | u64::from(*carry);
    // Adding the first bit of a run clears the run. Those that begin at an even position remain.
    let (even_runs, overflow) = backslashes.overflowing_add(backslashes & !following & !EVEN);
    *carry = overflow;
    (EVEN ^ (even_runs << 1)) & following
}

/// The bytes that equal `byte` once the bits `ignored` are set in them.
#[inline]
fn mask(lanes: [u8x16; 4], byte: u8, ignored: u8) -> u64 {
    lanes.iter().rev().fold(0, |mask, lane| {
        let equal = (*lane | u8x16::splat(ignored)).simd_eq(u8x16::splat(byte));
        (mask << 16) | u64::from(equal.to_bitmask())
    })
}

/// The positions of the set bits, lowest first.
fn bits(mut mask: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let position = (mask != 0).then(|| mask.trailing_zeros() as usize);
        mask &= mask.wrapping_sub(1);
        position
    })
}

/// The length of the object or array with which the text begins.
pub(super) fn container_length(text: &[u8]) -> Option<usize> {
    let mut depth = 1;
    for Block { offset, lanes, outside } in blocks(text.get(1..)?) {
        let (opening, closing) = (mask(lanes, b'{', CURLY) & outside, mask(lanes, b'}', CURLY) & outside);
        // Most brackets of `managedFields` are those of empty objects.
        let empty = opening & (closing >> 1);
        for bit in bits((opening | closing) ^ empty ^ (empty << 1)) {
            depth = depth + 2 * (opening >> bit & 1) - 1;
            if depth == 0 {
                return Some(offset + bit + 2);
            }
        }
    }
    None
}

/// The offsets of these bytes outside of strings.
pub(crate) fn unquoted(text: &[u8], [first, second]: [u8; 2]) -> impl Iterator<Item = usize> {
    blocks(text).flat_map(move |Block { offset, lanes, outside }| {
        bits((mask(lanes, first, 0) | mask(lanes, second, 0)) & outside).map(move |bit| offset + bit)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    proptest! {
        /// Strings and runs of backslashes cross the borders of blocks at every offset.
        #[test]
        fn what_is_in_a_string_does_not_count(texts in prop::collection::vec(r#"[\\\\\\"\[\]{}n.é]{0,90}"#, 0..6)) {
            let value = json!([texts, {"a": [null, {}]}, texts, 0.5]).to_string();
            let text = format!("{value},[]}}");
            prop_assert_eq!(container_length(text.as_bytes()), Some(value.len()));
            prop_assert_eq!(container_length(&text.as_bytes()[..value.len() - 1]), None);
            let null = json!([texts]).to_string().len() + r#"{"a":["#.len();
            prop_assert_eq!(unquoted(text.as_bytes(), *b"n.").collect::<Vec<_>>(), [null, value.len() - 3]);
        }
    }
}
