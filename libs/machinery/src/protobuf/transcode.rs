//! Turns stored JSON into protobuf in one pass, without a tree. The bytes are those that [`super::to_protobuf`] makes of
//! the parsed object.

use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::descriptor::{Cardinality, Descriptor, Element, FieldDescriptor};
use super::varint::{put_bytes, put_number, put_varint};
use super::{MAGIC, time, write};
use crate::json::{self, Scanner};
use crate::schema::{Schema, TypeName, Wire};

/// The number of an envelope's `raw`, and also of the `items` of every list.
const OBJECT_FIELD: u32 = 2;

/// What follows the object in its envelope: empty `contentEncoding` and `contentType`.
pub const ENVELOPE_END: &[u8] = b"\x1a\x00\x22\x00";

/// The message of an object with its tag and length, which is both an item of a list and the content of an
/// [`envelope`]. `None` if the text is not JSON.
pub fn transcode(schema: &Schema, json: &[u8]) -> Option<Vec<u8>> {
    let mut transcoder = Transcoder {
        out: Vec::with_capacity(2 * json.len()),
        fields: Vec::with_capacity(64),
        length: Vec::new(),
    };
    let start = transcoder.begin(OBJECT_FIELD);
    transcoder.message(&Descriptor::new(schema), &mut Scanner::new(json)?)?;
    transcoder.end(start);
    // A copy, because an allocator may shrink a buffer without giving up any of it. The buffer serves the next object.
    Some(transcoder.out.as_slice().to_vec())
}

/// The body for one object that [`transcode`] has encoded.
pub fn envelope(api_version: &str, kind: &str, object: &[u8]) -> Vec<u8> {
    [&envelope_start(api_version, kind), object, ENVELOPE_END].concat()
}

/// The start of the body for a list. The items from [`transcode`], of `items_length` bytes together, and
/// [`ENVELOPE_END`] follow it.
pub fn list_start(api_version: &str, kind: &str, metadata: &Value, items_length: usize) -> Vec<u8> {
    let schema = TypeName::find("meta/v1.ListMeta").map_or(Schema::anything(), TypeName::schema);
    let mut field = Vec::new();
    write::single(&mut field, 1, schema, metadata);
    let mut out = envelope_start(api_version, kind);
    put_varint(&mut out, delimited(OBJECT_FIELD));
    put_varint(&mut out, (field.len() + items_length) as u64);
    out.extend(field);
    out
}

/// What precedes the object in its [`envelope`].
pub fn envelope_start(api_version: &str, kind: &str) -> Vec<u8> {
    let mut type_meta = Vec::new();
    put_bytes(&mut type_meta, 1, api_version.as_bytes());
    put_bytes(&mut type_meta, 2, kind.as_bytes());
    let mut out = MAGIC.to_vec();
    put_bytes(&mut out, 1, &type_meta);
    out
}

/// The tag of a length-delimited field.
fn delimited(number: u32) -> u64 {
    (u64::from(number) << 3) | 2
}

struct Transcoder {
    out: Vec<u8>,
    /// The numbers and positions of the fields written so far, of all messages that are open.
    fields: Vec<(u32, Range<usize>)>,
    /// The varint of a length.
    length: Vec<u8>,
}

impl Transcoder {
    /// Begins a length-delimited field with one byte for its length. Returns where its content starts.
    fn begin(&mut self, number: u32) -> usize {
        put_varint(&mut self.out, delimited(number));
        self.out.push(0);
        self.out.len()
    }

    /// Writes the length of the field whose content starts at `start`.
    fn end(&mut self, start: usize) {
        let length = self.out.len() - start;
        if let Ok(short @ ..0x80) = u8::try_from(length) {
            self.out[start - 1] = short;
            return;
        }
        self.length.clear();
        put_varint(&mut self.length, length as u64);
        let moved = start - 1 + self.length.len();
        self.out.resize(moved + length, 0);
        self.out.copy_within(start..start + length, moved);
        self.out[start - 1..moved].copy_from_slice(&self.length);
    }

    fn message(&mut self, descriptor: &Descriptor<'_>, scanner: &mut Scanner<'_>) -> Option<()> {
        if scanner.peek()? != b'{' {
            return scanner.skip().map(drop);
        }
        let (object, start, first) = (*scanner, self.out.len(), self.fields.len());
        let (mut next, mut more) = (0, scanner.open(b'{')?);
        while more {
            match descriptor.find(&scanner.key()?, &mut next) {
                Some(field) if scanner.peek()? != b'n' => {
                    let from = self.out.len();
                    self.field(field, scanner)?;
                    self.fields.push((field.number, from..self.out.len()));
                }
                Some(_) | None => _ = scanner.skip()?,
            }
            more = scanner.advance()?;
        }
        for inlined in &descriptor.schema.inlined {
            let (from, mut again) = (self.out.len(), object);
            let content = self.begin(inlined.number);
            self.message(Descriptor::of(inlined.ty)?, &mut again)?;
            self.end(content);
            self.fields.push((inlined.number, from..self.out.len()));
        }
        self.sort(start, first);
        Some(())
    }

    /// Brings the fields of the message at `start`, which are `self.fields[first..]`, from the order of their names
    /// into that of their numbers, and forgets them.
    fn sort(&mut self, start: usize, first: usize) {
        let fields = &mut self.fields[first..];
        if !fields.is_sorted_by_key(|(number, _)| *number) {
            fields.sort_unstable_by_key(|(number, _)| *number);
            let end = self.out.len();
            fields.iter().for_each(|(_, range)| self.out.extend_from_within(range.clone()));
            self.out.copy_within(end.., start);
            self.out.truncate(end);
        }
        self.fields.truncate(first);
    }

    fn field(&mut self, field: &FieldDescriptor<'_>, scanner: &mut Scanner<'_>) -> Option<()> {
        let (number, element) = (field.number, &field.element);
        match (field.cardinality, scanner.peek()?) {
            (Cardinality::Singular, _) => self.single(number, element, scanner)?,
            (Cardinality::Repeated, b'[') => {
                let mut more = scanner.open(b'[')?;
                while more {
                    self.single(number, element, scanner)?;
                    more = scanner.advance()?;
                }
            }
            (Cardinality::Map, b'{') => {
                let mut more = scanner.open(b'{')?;
                while more {
                    let entry = self.begin(number);
                    put_bytes(&mut self.out, 1, scanner.key()?.as_bytes());
                    self.single(2, element, scanner)?;
                    self.end(entry);
                    more = scanner.advance()?;
                }
            }
            _ => write::single(&mut self.out, number, field.schema, &scanner.value()?),
        }
        Some(())
    }

    fn single(&mut self, number: u32, element: &Element<'_>, scanner: &mut Scanner<'_>) -> Option<()> {
        match (element.wire, scanner.peek()?) {
            (Wire::Plain, b'"') => put_bytes(&mut self.out, number, scanner.string()?.as_bytes()),
            (Wire::Plain, b't' | b'f') => {
                put_number(&mut self.out, number, u64::from(scanner.skip()? == "true"));
            }
            (Wire::Plain, b'{') => {
                let content = self.begin(number);
                match element.message {
                    Some(ty) => self.message(Descriptor::of(ty)?, scanner)?,
                    None => self.message(&Descriptor::new(element.schema), scanner)?,
                }
                self.end(content);
            }
            (Wire::Quantity, b'"') => {
                let content = self.begin(number);
                put_bytes(&mut self.out, 1, scanner.string()?.as_bytes());
                self.end(content);
            }
            (Wire::Bytes, b'"') => {
                let bytes = STANDARD.decode(scanner.string()?.as_bytes()).unwrap_or_default();
                put_bytes(&mut self.out, number, &bytes);
            }
            (Wire::RawExtension | Wire::RawJson, _) => {
                let content = self.begin(number);
                put_bytes(&mut self.out, 1, scanner.skip()?.as_bytes());
                self.end(content);
            }
            (wire, _) => {
                let text = scanner.skip()?;
                if wire == Wire::Plain
                    && let Ok(whole) = text.parse()
                {
                    put_number(&mut self.out, number, whole);
                } else if wire == Wire::Time
                    && let Some(seconds) = time::canonical_seconds(text.trim_matches('"'))
                {
                    let content = self.begin(number);
                    put_number(&mut self.out, 1, seconds.cast_unsigned());
                    put_number(&mut self.out, 2, 0);
                    self.end(content);
                } else {
                    write::single(&mut self.out, number, element.schema, &json::parse(text.as_bytes())?);
                }
            }
        }
        Some(())
    }
}
