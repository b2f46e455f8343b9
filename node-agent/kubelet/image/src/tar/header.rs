//! The header of a tar entry in the formats V7, ustar, star and GNU, and the PAX records that extend it.

use std::io;
use std::ops::Range;
use std::time::Duration;

pub(super) const BLOCK: usize = 512;
const CHECKSUM: Range<usize> = 148..156;

pub(super) type Block = [u8; BLOCK];
/// Keys and values, in their order.
pub(super) type Records = Vec<(Vec<u8>, Vec<u8>)>;

/// An entry. Its unsigned numbers are below 2^63.
pub(crate) struct Header {
    /// The type flag. It is `0` for every kind of regular file.
    pub(crate) kind: u8,
    pub(crate) path: Vec<u8>,
    pub(crate) link: Vec<u8>,
    /// Of the content, with its holes.
    pub(crate) size: u64,
    pub(crate) is_sparse: bool,
    pub(crate) mode: u64,
    pub(crate) uid: u64,
    pub(crate) gid: u64,
    /// Since 1970; 0 for an earlier time.
    pub(crate) mtime: Duration,
    /// Major and minor.
    pub(crate) device: [u64; 2],
    pub(crate) records: Records,
}

/// It quotes nothing: a file that is no archive at all may hold secrets.
pub(super) fn damaged() -> io::Error {
    io::Error::other("a header is damaged")
}

impl Header {
    pub(super) fn parse(block: &Block) -> io::Result<Self> {
        verify_checksum(block)?;
        let prefix = text(&block[345..500]);
        let prefix = match &block[257..263] {
            b"ustar\0" if block.ends_with(b"tar\0") => text(&block[345..476]),
            b"ustar\0" => prefix,
            // GNU has two times here. Go before 1.8 wrote a prefix all the same.
            b"ustar "
                if prefix.is_ascii() && block[345..369].chunks(12).any(|time| number(time).is_err()) =>
            {
                prefix
            }
            _ => &[],
        };
        let name = text(&block[..100]);
        Ok(Self {
            kind: block[156],
            path: if prefix.is_empty() { name.to_vec() } else { [prefix, name].join(&b'/') },
            link: text(&block[157..257]).to_vec(),
            size: number(&block[124..136])?,
            is_sparse: false,
            mode: number(&block[100..108])?,
            uid: owner(&block[108..116])?,
            gid: owner(&block[116..124])?,
            mtime: Duration::from_secs(number(&block[136..148]).unwrap_or(0)),
            device: [329..337, 337..345].map(|field| number(&block[field]).unwrap_or(0)),
            records: Records::new(),
        })
    }

    /// Applies the headers that came before this one.
    pub(super) fn extend(
        &mut self,
        records: Records,
        long_path: Vec<u8>,
        long_link: Vec<u8>,
    ) -> io::Result<()> {
        for (key, value) in records.iter().filter(|(_, value)| !value.is_empty()) {
            match key.as_slice() {
                b"path" => self.path.clone_from(value),
                b"linkpath" => self.link.clone_from(value),
                b"size" => self.size = decimal(value)?,
                b"uid" if value == b"-1" => self.uid = 0,
                b"gid" if value == b"-1" => self.gid = 0,
                b"uid" => self.uid = decimal(value)?,
                b"gid" => self.gid = decimal(value)?,
                b"mtime" => self.mtime = time(value).unwrap_or_default(),
                _ => {}
            }
        }
        self.records = records;
        for (field, long) in [(&mut self.path, long_path), (&mut self.link, long_link)] {
            if !long.is_empty() {
                *field = long;
            }
        }
        self.kind = match self.kind {
            // Before POSIX a folder was a file with a slash.
            0 if self.path.ends_with(b"/") => b'5',
            0 | b'7' => b'0',
            other => other,
        };
        // Links, devices, folders and FIFOs have no content, whatever size they claim.
        if matches!(self.kind, b'1'..=b'6') {
            self.size = 0;
        }
        Ok(())
    }

    pub(super) fn record(&self, key: &str) -> Option<&[u8]> {
        let (_, value) = self.records.iter().rfind(|(other, _)| other == key.as_bytes())?;
        (!value.is_empty()).then_some(value.as_slice())
    }
}

/// Sun's tar added the bytes as signed numbers.
fn verify_checksum(block: &Block) -> io::Result<()> {
    let mut blanked = *block;
    blanked[CHECKSUM].fill(b' ');
    let unsigned: u64 = blanked.iter().map(|byte| u64::from(*byte)).sum();
    let signed = || unsigned.checked_sub(256 * blanked.iter().filter(|byte| !byte.is_ascii()).count() as u64);
    let written = number(&block[CHECKSUM])?;
    if written == unsigned || Some(written) == signed() { Ok(()) } else { Err(damaged()) }
}

/// A field up to its first null byte.
pub(super) fn text(field: &[u8]) -> &[u8] {
    field.split(|byte| *byte == 0).next().unwrap_or_default()
}

/// A field in octal, which may be blank, or in GNU's base 256.
pub(super) fn number(field: &[u8]) -> io::Result<u64> {
    if let [first @ 0x80..0xc0, rest @ ..] = field {
        let append = |number: i64, byte: &u8| number.checked_mul(256)?.checked_add(i64::from(*byte));
        return rest
            .iter()
            .try_fold(i64::from(*first & 0x3f), append)
            .map(i64::unsigned_abs)
            .ok_or_else(damaged);
    }
    match field.iter().position(|byte| !matches!(byte, 0 | b' ')) {
        Some(start) => digits(text(&field[start..]).trim_ascii_end(), 8),
        None => Ok(0),
    }
}

/// A user or group ID. Tools on Windows write -1, which leaves a file to root.
fn owner(field: &[u8]) -> io::Result<u64> {
    if field.iter().all(|byte| *byte == 0xff) { Ok(0) } else { number(field) }
}

/// Seconds, perhaps with a fraction.
fn time(text: &[u8]) -> Option<Duration> {
    let text = str::from_utf8(text).ok()?;
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    Some(Duration::new(decimal(seconds.as_bytes()).ok()?, format!("{fraction:0<9.9}").parse().ok()?))
}

pub(super) fn decimal(text: &[u8]) -> io::Result<u64> {
    digits(text, 10)
}

fn digits(text: &[u8], radix: u32) -> io::Result<u64> {
    let number = str::from_utf8(text).ok().and_then(|text| i64::from_str_radix(text, radix).ok());
    number.and_then(|number| u64::try_from(number).ok()).ok_or_else(damaged)
}

/// Each record is `LENGTH KEY=VALUE\n`, where the length counts all of it. A value may hold any byte.
pub(super) fn parse_records(mut data: &[u8]) -> io::Result<Records> {
    fn take(data: &mut &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
        let space = data.iter().position(|byte| *byte == b' ')?;
        let length: usize = str::from_utf8(&data[..space]).ok()?.parse().ok()?;
        let pair = data.split_off(..length)?.get(space + 1..)?.strip_suffix(b"\n")?;
        let equals = pair.iter().position(|byte| *byte == b'=')?;
        Some((pair[..equals].to_vec(), pair[equals + 1..].to_vec()))
    }
    let mut records = Records::new();
    while data.first().is_some_and(|byte| *byte != 0) {
        records.push(take(&mut data).ok_or_else(|| io::Error::other("malformed PAX header"))?);
    }
    Ok(records)
}
