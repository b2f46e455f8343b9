//! Writes JSON text directly. Building a document as a `Value` first costs an allocation for every key, which is most
//! of the time that it takes. The caller sees to it that no key is written twice.

use std::fmt::{Display, Write as _};

use crate::json::write::needs_escapes;

/// JSON text that is being written. Commas are set by the writer.
pub(super) struct Writer(String);

impl Writer {
    /// The text of an object with these fields.
    pub(super) fn text_of(fields: impl FnOnce(&mut Self)) -> String {
        Self::text_with_capacity(1024, fields)
    }

    /// The text of these items, without the brackets of their array.
    pub(super) fn items_of(items: impl FnOnce(&mut Self)) -> String {
        let mut writer = Self(String::new());
        items(&mut writer);
        writer.0
    }

    /// Like [`Self::text_of`], with room for so many bytes.
    pub(super) fn text_with_capacity(bytes: usize, fields: impl FnOnce(&mut Self)) -> String {
        let mut writer = Self(String::with_capacity(bytes));
        writer.object(fields);
        writer.0
    }

    /// Begins a field whose name needs no escapes. Its value is written next.
    #[inline]
    pub(super) fn key(&mut self, keyword: &'static str) -> &mut Self {
        self.raw("\"");
        self.0.push_str(keyword);
        self.0.push_str("\":");
        self
    }

    /// Like [`Self::key`] for any name.
    pub(super) fn name(&mut self, name: &str) -> &mut Self {
        self.string(name);
        self.0.push(':');
        self
    }

    pub(super) fn object(&mut self, fields: impl FnOnce(&mut Self)) {
        self.raw("{");
        fields(self);
        self.0.push('}');
    }

    pub(super) fn array(&mut self, items: impl FnOnce(&mut Self)) {
        self.raw("[");
        items(self);
        self.0.push(']');
    }

    /// An array of strings.
    pub(super) fn strings(&mut self, texts: impl IntoIterator<Item = impl AsRef<str>>) {
        self.array(|out| texts.into_iter().for_each(|text| out.string(text.as_ref())));
    }

    pub(super) fn string(&mut self, text: &str) {
        self.joined(&[text]);
    }

    /// One string of these parts.
    pub(super) fn joined(&mut self, parts: &[&str]) {
        self.raw("\"");
        for part in parts {
            self.escape(part);
        }
        self.0.push('"');
    }

    /// A value that is displayed as JSON: a number or a `Value`.
    pub(super) fn value(&mut self, value: impl Display) {
        self.raw("");
        // Writing to a `String` does not fail.
        let _ = write!(self.0, "{value}");
    }

    /// A value that is JSON text already.
    #[inline]
    pub(super) fn raw(&mut self, json: &str) {
        if !matches!(self.0.as_bytes().last(), None | Some(b'{' | b'[' | b':')) {
            self.0.push(',');
        }
        self.0.push_str(json);
    }

    /// RFC 8259, section 7.
    fn escape(&mut self, mut text: &str) {
        if !needs_escapes(text) {
            return self.0.push_str(text);
        }
        loop {
            let (plain, rest) = text.split_at(unescaped_length(text.as_bytes()));
            self.0.push_str(plain);
            let mut rest = rest.chars();
            match rest.next() {
                None => return,
                Some('\n') => self.0.push_str("\\n"),
                Some(quoted @ ('"' | '\\')) => self.0.extend(['\\', quoted]),
                Some(control) => {
                    let _ = write!(self.0, "\\u{:04x}", u32::from(control));
                }
            }
            text = rest.as_str();
        }
    }
}

/// The number of bytes before the first one that has to be escaped.
fn unescaped_length(bytes: &[u8]) -> usize {
    const CHUNK: usize = 16;
    let is_escaped = |byte: &u8| *byte < b' ' || *byte == b'"' || *byte == b'\\';
    // Without an early exit the compiler tests a chunk at once. Descriptions are most of a document.
    let is_plain = |chunk: &&[u8; CHUNK]| !chunk.iter().fold(false, |found, byte| found | is_escaped(byte));
    let skipped = CHUNK * bytes.as_chunks::<CHUNK>().0.iter().take_while(is_plain).count();
    let rest = bytes.split_at(skipped).1;
    skipped + rest.iter().position(is_escaped).unwrap_or(rest.len())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    proptest! {
        #[test]
        fn any_text_is_read_back(text in r#"([a-z]{0,40}[\x00-\x1f"\\\[{:,é𝄞]?){0,6}"#) {
            let written = Writer::text_of(|out| {
                out.name(&text).array(|out| {
                    out.string(&text);
                    out.object(|_| {});
                    out.value(json!([text]));
                    out.strings([&text, &text]);
                });
                out.key("A").joined(&[&text, &text]);
            });
            let expected = json!({&text: [text, {}, [text], [text, text]], "A": text.repeat(2)});
            prop_assert_eq!(serde_json::from_str::<Value>(&written).unwrap(), expected);
        }
    }
}
