//! The primitives of the binary encoding: numbers, strings and bytes.

use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::Bytes;

/// An error of decoding: where the bytes are invalid, and why.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what} at byte {offset}")]
pub struct DecodeError {
    /// The offset in bytes from the beginning of the decoded input.
    pub offset: usize,
    /// What is wrong there.
    pub what: String,
}

/// Writes primitives to any sink.
pub struct Writer<'a> {
    sink: &'a mut dyn Write,
}

impl<'a> Writer<'a> {
    /// A writer into `sink`, which should be buffered.
    pub fn new(sink: &'a mut dyn Write) -> Self {
        Self { sink }
    }

    /// One byte.
    pub fn tag(&mut self, tag: u8) -> io::Result<()> {
        self.sink.write_all(&[tag])
    }

    /// A number as an unsigned LEB128 varint, of one to ten bytes.
    pub fn number(&mut self, mut value: u64) -> io::Result<()> {
        let mut buffer = [0_u8; 10];
        let mut used = 0;
        for byte in &mut buffer {
            used += 1;
            // The mask leaves seven bits.
            *byte = (value & 0x7f).to_le_bytes()[0];
            value >>= 7;
            if value == 0 {
                break;
            }
            *byte |= 0x80;
        }
        self.sink.write_all(&buffer[..used])
    }

    /// A length or count.
    pub fn size(&mut self, value: usize) -> io::Result<()> {
        self.number(value as u64)
    }

    /// A number that may be missing.
    pub fn optional(&mut self, value: Option<u64>) -> io::Result<()> {
        match value {
            None => self.tag(0),
            Some(value) => {
                self.tag(1)?;
                self.number(value)
            }
        }
    }

    /// Sixteen bytes.
    pub fn wide(&mut self, value: u128) -> io::Result<()> {
        self.sink.write_all(&value.to_le_bytes())
    }

    /// Bytes behind their length.
    pub fn bytes(&mut self, value: &[u8]) -> io::Result<()> {
        self.size(value.len())?;
        self.sink.write_all(value)
    }
}

/// The least number of bytes that is read from a source at a time.
const PIECE: usize = 1 << 20;

/// Reads primitives from memory or from a source. Returned [`Bytes`] may share the reader's buffer, without a copy.
pub struct Reader {
    /// The buffered bytes, and how many of them were read.
    input: Bytes,
    at: usize,
    /// The number of bytes that came before `input`.
    before: usize,
    source: Option<Source>,
}

/// The source of further bytes.
struct Source {
    bytes: Box<dyn Read + Send>,
    left: usize,
}

impl Reader {
    /// A reader of `input` from its beginning.
    pub fn new(input: Bytes) -> Self {
        Self { input, at: 0, before: 0, source: None }
    }

    /// A reader of the next `length` bytes of `source`, which buffers little more than the values it returns.
    pub fn of(source: Box<dyn Read + Send>, length: usize) -> Self {
        Self { source: Some(Source { bytes: source, left: length }), ..Self::new(Bytes::new()) }
    }

    /// An error at the current offset.
    pub fn error(&self, what: impl Into<String>) -> DecodeError {
        DecodeError { offset: self.before + self.at, what: what.into() }
    }

    /// Fails if there are bytes left after the end of a value.
    pub fn finish(&self) -> Result<(), DecodeError> {
        if self.left() == 0 { Ok(()) } else { Err(self.error("trailing bytes")) }
    }

    fn left(&self) -> usize {
        self.input.len() - self.at + self.source.as_ref().map_or(0, |source| source.left)
    }

    /// Makes sure that the next `length` bytes are buffered.
    fn gather(&mut self, length: usize) -> Result<(), DecodeError> {
        let rest = self.input.len() - self.at;
        if length <= rest {
            return Ok(());
        }
        if length > self.left() {
            return Err(self.error("the end came too early"));
        }
        let Some(source) = &mut self.source else { return Ok(()) };
        let more = (length - rest).max(PIECE).min(source.left);
        let mut bytes = Vec::with_capacity(rest + more);
        bytes.extend_from_slice(&self.input[self.at..]);
        let read = source.bytes.as_mut().take(more as u64).read_to_end(&mut bytes);
        source.left -= more;
        match read {
            Ok(read) if read == more => {}
            Ok(_) => return Err(self.error("the end came too early")),
            Err(error) => return Err(self.error(error.to_string())),
        }
        self.before += self.at;
        (self.input, self.at) = (bytes.into(), 0);
        Ok(())
    }

    /// The next `length` bytes, as they are.
    pub fn take(&mut self, length: usize) -> Result<Bytes, DecodeError> {
        self.gather(length)?;
        let end = self.at + length;
        let taken = self.input.slice(self.at..end);
        self.at = end;
        Ok(taken)
    }

    /// One byte.
    pub fn tag(&mut self) -> Result<u8, DecodeError> {
        self.gather(1)?;
        let tag = self.input[self.at];
        self.at += 1;
        Ok(tag)
    }

    /// A number.
    pub fn number(&mut self) -> Result<u64, DecodeError> {
        let mut value = 0_u64;
        for shift in (0..64).step_by(7) {
            let byte = self.tag()?;
            let bits = u64::from(byte & 0x7f);
            if shift == 63 && bits > 1 {
                break;
            }
            value |= bits << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(self.error("a number of more than 64 bits"))
    }

    /// A length or count, which cannot exceed the bytes that are left.
    pub fn size(&mut self) -> Result<usize, DecodeError> {
        let value = self.number()?;
        usize::try_from(value)
            .ok()
            .filter(|value| *value <= self.left())
            .ok_or_else(|| self.error("a length beyond the end"))
    }

    /// A number that may be missing.
    pub fn optional(&mut self) -> Result<Option<u64>, DecodeError> {
        match self.tag()? {
            0 => Ok(None),
            1 => self.number().map(Some),
            other => Err(self.error(format!("presence {other}"))),
        }
    }

    /// Sixteen bytes.
    pub fn wide(&mut self) -> Result<u128, DecodeError> {
        let bytes = self.take(16)?;
        let array = <[u8; 16]>::try_from(bytes.as_ref());
        array.map(u128::from_le_bytes).map_err(|_| self.error("the end came too early"))
    }

    /// Bytes behind their length.
    pub fn bytes(&mut self) -> Result<Bytes, DecodeError> {
        let length = self.size()?;
        self.take(length)
    }

    /// A string behind its length.
    pub fn string(&mut self) -> Result<Arc<str>, DecodeError> {
        let bytes = self.bytes()?;
        let text = std::str::from_utf8(&bytes);
        text.map(Into::into).map_err(|_| self.error("text that is not UTF-8"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_come_back() {
        for value in [0, 1, 127, 128, 300, u64::from(u32::MAX), u64::MAX - 1, u64::MAX] {
            let mut bytes = Vec::new();
            Writer::new(&mut bytes).number(value).unwrap();
            let mut reader = Reader::new(bytes.into());
            assert_eq!(reader.number(), Ok(value));
            assert_eq!(reader.finish(), Ok(()));
        }
    }

    #[test]
    fn a_number_of_65_bits_is_refused() {
        let mut bytes = vec![0xff; 9];
        bytes.push(2);
        assert!(Reader::new(bytes.into()).number().is_err());
    }

    #[test]
    fn a_source_gives_what_the_same_bytes_at_hand_give() {
        let mut bytes = Vec::new();
        let mut to = Writer::new(&mut bytes);
        for length in [0, 1, PIECE - 3, 5, 3 * PIECE, 7] {
            to.bytes(&vec![7; length]).unwrap();
            to.number(length as u64).unwrap();
        }
        let source = io::Cursor::new([bytes.as_slice(), b"another's"].concat());
        let (mut at_hand, mut from) =
            (Reader::new(bytes.clone().into()), Reader::of(Box::new(source), bytes.len()));
        for _ in 0..6 {
            assert_eq!(from.bytes(), at_hand.bytes());
            assert_eq!(from.number(), at_hand.number());
            assert_eq!(from.error("here"), at_hand.error("here"));
        }
        assert_eq!((from.finish(), from.tag()), (Ok(()), at_hand.tag()));
        let mut short = Reader::of(Box::new(io::empty()), 9);
        assert_eq!(short.tag().unwrap_err().what, "the end came too early");
    }

    #[test]
    fn a_length_beyond_the_end_allocates_nothing() {
        let mut bytes = Vec::new();
        Writer::new(&mut bytes).number(u64::MAX).unwrap();
        assert!(Reader::new(bytes.into()).bytes().is_err());
    }
}
