//! A cursor in a JSON text. Every method returns `None` for text that is not JSON; none panics.

use std::borrow::Cow;

use serde_json::{Map, Value};
use wide::u8x16;

use super::blocks::container_length;

/// The deepest nesting that is entered, as in `serde_json`.
const MAX_DEPTH: u8 = 128;

/// A position in a JSON text. A copy reads the same part again.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Scanner<'a> {
    text: &'a str,
    at: usize,
    depth: u8,
}

impl<'a> Scanner<'a> {
    /// A scanner at the start of the text.
    pub(crate) fn new(json: &'a [u8]) -> Option<Self> {
        Some(Self { text: std::str::from_utf8(json).ok()?, at: 0, depth: 0 })
    }

    /// The offset of the first byte that was not read.
    pub(crate) fn position(&self) -> usize {
        self.at
    }

    /// The first byte of the next token, which stays unread.
    #[inline]
    pub(crate) fn peek(&mut self) -> Option<u8> {
        loop {
            let byte = *self.text.as_bytes().get(self.at)?;
            if byte > b' ' {
                return Some(byte);
            }
            self.at += 1;
        }
    }

    #[inline]
    fn take(&mut self) -> Option<u8> {
        let byte = self.peek()?;
        self.at += 1;
        Some(byte)
    }

    /// Enters an object (`{`) or an array (`[`). Returns whether it has a member; an empty one is left at once.
    #[inline]
    pub(crate) fn open(&mut self, bracket: u8) -> Option<bool> {
        if self.take()? != bracket || self.depth == MAX_DEPTH {
            return None;
        }
        self.depth += 1;
        if matches!(self.peek()?, b'}' | b']') { self.advance() } else { Some(true) }
    }

    /// Moves on after a member. Returns whether another follows; if not, the object or array is left.
    #[inline]
    pub(crate) fn advance(&mut self) -> Option<bool> {
        match self.take()? {
            b',' => Some(true),
            b'}' | b']' => {
                self.depth = self.depth.checked_sub(1)?;
                Some(false)
            }
            _ => None,
        }
    }

    /// Reads the name of a field and its colon.
    #[inline(always)]
    pub(crate) fn key(&mut self) -> Option<Cow<'a, str>> {
        let key = self.string()?;
        (self.take()? == b':').then_some(key)
    }

    /// Reads a string. It is copied only if it has escapes.
    #[inline(always)]
    pub(crate) fn string(&mut self) -> Option<Cow<'a, str>> {
        if self.peek()? != b'"' {
            return None;
        }
        let (bytes, start) = (self.text.as_bytes(), self.at);
        let stop = quote_or_backslash(bytes, start + 1)?;
        if bytes.get(stop) == Some(&b'"') {
            self.at = stop + 1;
            return self.text.get(start + 1..stop).map(Cow::Borrowed);
        }
        self.escaped_string(stop).map(Cow::Owned)
    }

    #[cold]
    fn escaped_string(&mut self, backslash: usize) -> Option<String> {
        let start = std::mem::replace(&mut self.at, end_of_string(self.text.as_bytes(), backslash)?);
        serde_json::from_str(self.text.get(start..self.at)?).ok()
    }

    /// Reads an object. `read` reads the value of each field.
    pub(crate) fn object(&mut self, mut read: impl FnMut(&mut Self, &str) -> Option<Value>) -> Option<Value> {
        let (mut fields, mut more) = (Map::new(), self.open(b'{')?);
        while more {
            let name = self.key()?;
            let value = read(self, &name)?;
            fields.insert(name.into_owned(), value);
            more = self.advance()?;
        }
        Some(Value::Object(fields))
    }

    /// Reads an array. `read` reads each item.
    pub(crate) fn array(&mut self, mut read: impl FnMut(&mut Self) -> Option<Value>) -> Option<Value> {
        let (mut items, mut more) = (Vec::new(), self.open(b'[')?);
        while more {
            items.push(read(self)?);
            more = self.advance()?;
        }
        Some(Value::Array(items))
    }

    /// Reads the next value as a tree.
    pub(crate) fn value(&mut self) -> Option<Value> {
        Some(match self.peek()? {
            b'"' => Value::String(self.string()?.into_owned()),
            b'{' => self.object(|scanner, _| scanner.value())?,
            b'[' => self.array(Self::value)?,
            _ => match self.skip()? {
                "null" => Value::Null,
                "true" => Value::Bool(true),
                "false" => Value::Bool(false),
                number => Value::Number(number.parse().ok()?),
            },
        })
    }

    /// Passes the next value, and returns its text.
    pub(crate) fn skip(&mut self) -> Option<&'a str> {
        let first = self.peek()?;
        let (bytes, start) = (self.text.as_bytes(), self.at);
        self.at = match first {
            b'"' => end_of_string(bytes, start + 1)?,
            b'{' | b'[' => start + container_length(bytes.get(start..)?)?,
            _ => {
                let rest = bytes.get(start..)?;
                let ends = |byte: &u8| matches!(byte, b',' | b'}' | b']' | ..=b' ');
                start + rest.iter().position(ends).unwrap_or(rest.len())
            }
        };
        self.text.get(start..self.at).filter(|text| !text.is_empty())
    }
}

/// The offset after the quote that ends the string in which `at` lies.
fn end_of_string(bytes: &[u8], mut at: usize) -> Option<usize> {
    loop {
        at = quote_or_backslash(bytes, at)?;
        if bytes.get(at) == Some(&b'"') {
            return Some(at + 1);
        }
        at += 2;
    }
}

/// The offset of the next `"` or `\`.
///
/// Most strings are names, which end before a call of `memchr` has paid off.
#[inline(always)]
fn quote_or_backslash(bytes: &[u8], mut at: usize) -> Option<usize> {
    for _ in 0..2 {
        let Some(chunk) = bytes.get(at..)?.first_chunk().copied().map(u8x16::from_array) else { break };
        let found = (chunk.simd_eq(u8x16::splat(b'"')) | chunk.simd_eq(u8x16::splat(b'\\'))).to_bitmask();
        if found != 0 {
            return Some(at + found.trailing_zeros() as usize);
        }
        at += 16;
    }
    memchr::memchr2(b'"', b'\\', bytes.get(at..)?).map(|offset| at + offset)
}
