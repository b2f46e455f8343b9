//! Hashes of pod templates, for names and labels.

use serde_json::Value;

/// A hash of at most ten characters. Its alphabet has no vowels and no easily confused characters, like that of
/// `SafeEncodeString` in Kubernetes.
pub(crate) fn of(template: &Value, collisions: Option<i64>) -> String {
    const ALPHABET: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";
    let text = match collisions {
        Some(count) => format!("{template}{count}"),
        None => template.to_string(),
    };
    // FNV-1a with 32 bits.
    let hash =
        text.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    hash.to_string().bytes().map(|digit| char::from(ALPHABET[usize::from(digit) % ALPHABET.len()])).collect()
}
