//! Reads the small text files that people write, such as tokens and passphrases, in the encodings that editors and
//! shells save them in: UTF-8 and UTF-16, with or without a byte order mark.

use std::io::{self, Read};
use std::path::Path;

/// The largest such file, in bytes.
const MAX_SIZE: u64 = 1 << 20;
/// The byte order mark.
pub const BOM: char = '\u{feff}';

/// The bytes of such a file.
///
/// # Errors
/// When it cannot be read or has more than 1 MiB.
pub fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    read_limited(std::fs::File::open(path)?)
}

fn read_limited(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(MAX_SIZE + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_SIZE {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "it is larger than 1 MiB: is it the right file?",
        ));
    }
    Ok(bytes)
}

/// The text of such a file, without a byte order mark.
///
/// # Errors
/// As [`read_bytes`] and [`decode`].
pub fn read(path: &Path) -> io::Result<String> {
    decode(&read_bytes(path)?)
}

/// Such a text from standard input.
///
/// # Errors
/// As [`read`].
pub fn read_stdin() -> io::Result<String> {
    decode(&read_limited(io::stdin())?)
}

/// Decodes a text and removes its byte order mark.
///
/// # Errors
/// When it is in another encoding, which cannot be told from its bytes.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks::<2>();
        let text = char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<String, _>>();
        text.ok().filter(|_| rest.is_empty())
    };
    // Without a mark, UTF-16 shows in the zero half of each Latin character.
    let text = match bytes {
        [0xff, 0xfe, ..] | [1..=255, 0, _, 0, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=255, 0, ..] => utf16(u16::from_be_bytes),
        _ => String::from_utf8(bytes.to_vec()).ok(),
    };
    let unknown = || io::Error::new(io::ErrorKind::InvalidData, "its encoding is unknown: save it as UTF-8");
    text.map(|text| text.trim_start_matches(BOM).to_owned()).ok_or_else(unknown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_the_same_in_every_encoding() {
        let text = "Grüße 🌍\r\n";
        for saved in [text.to_owned(), format!("{BOM}{text}")] {
            let little: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = saved.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [saved.as_bytes(), &little, &big] {
                assert_eq!(decode(bytes).unwrap(), text, "{bytes:?}");
            }
        }
        for bytes in [&b"Gr\xfc\xdfe"[..], b"\xff\xfeG"] {
            assert!(decode(bytes).unwrap_err().to_string().contains("save it as UTF-8"));
        }
    }
}
