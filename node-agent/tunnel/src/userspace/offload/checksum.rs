//! The Internet checksum (RFC 1071).

/// The one's complement sum of `bytes` as 16-bit words in network order.
pub(super) fn sum(bytes: &[u8]) -> u16 {
    // The sum does not depend on the byte order (RFC 1071, 2.B), and this loop is vectorised.
    let (words, rest) = bytes.as_chunks::<4>();
    let mut last = [0; 4];
    last[..rest.len()].copy_from_slice(rest);
    let word = |word: &[u8; 4]| u64::from(u32::from_ne_bytes(*word));
    u16::from_be(fold(words.iter().map(word).sum::<u64>() + word(&last)))
}

/// One's complement addition.
pub(super) fn add(one: u16, other: u16) -> u16 {
    fold(u64::from(one) + u64::from(other))
}

fn fold(mut sum: u64) -> u16 {
    loop {
        match u16::try_from(sum) {
            Ok(folded) => return folded,
            Err(_) => sum = (sum & 0xffff) + (sum >> 16),
        }
    }
}
