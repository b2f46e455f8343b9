//! Reads the small text files that people write, such as tokens and passphrases, in the encodings that editors and
//! shells save them in: UTF-8 with or without a byte order mark, and UTF-16 with one.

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
/// When it is in another encoding.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    // A byte order mark overrides UTF-8.
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    let cause = if text.contains('\0') {
        "it has NUL bytes, as UTF-16 without a byte order mark does"
    } else if is_malformed {
        "its encoding is unknown"
    } else {
        return Ok(text.trim_start_matches(BOM).to_owned());
    };
    Err(io::Error::new(io::ErrorKind::InvalidData, format!("{cause}: save it as UTF-8")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_the_same_in_every_encoding() {
        let text = "Grüße 🌍\r\n";
        let marked = format!("{BOM}{text}");
        assert_eq!(decode(text.as_bytes()).unwrap(), text);
        assert_eq!(decode(marked.as_bytes()).unwrap(), text);
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            let utf16 = |text: &str| Vec::from_iter(text.encode_utf16().flat_map(order));
            assert_eq!(decode(&utf16(&marked)).unwrap(), text);
            for unmarked in [text, "token"] {
                assert!(
                    decode(&utf16(unmarked)).unwrap_err().to_string().contains("without a byte order mark")
                );
            }
        }
        for bytes in [&b"Gr\xfc\xdfe"[..], b"\xff\xfeG"] {
            assert!(decode(bytes).unwrap_err().to_string().contains("save it as UTF-8"));
        }
    }
}
