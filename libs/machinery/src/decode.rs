//! Decodes request bodies in JSON, YAML and protobuf within limits, and prunes and normalizes the fields of a value by
//! its schema.
//!
//! Only what a typed client can read is stored. So a `null` in a list becomes the zero value, and a missing time that
//! such clients require becomes Go's zero time, where kube-apiserver writes `null`. Unlike kube-apiserver, this reads
//! `0X7F` in YAML as a string, as YAML 1.2 does; `0x7F` is a number.

mod fields;
mod mend;
mod scalars;
mod tree;

use litek8s_reconcile::strconv::quote;
use serde_json::Value;

pub use crate::protobuf::{MAGIC, from_protobuf};
pub use fields::{normalize, normalize_metadata, prune, unknown_fields};
pub use mend::{is_damaged, mend, mended};
pub use scalars::base64_len;
pub(crate) use scalars::bytes as base64_bytes;

/// Limits of a request body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The most bytes of a body.
    pub bytes: usize,
    /// The deepest nesting of objects and lists.
    pub depth: usize,
}

impl Default for Limits {
    /// 3 MiB, as kube-apiserver allows, and 100 levels.
    fn default() -> Self {
        Self { bytes: 3 * 1024 * 1024, depth: 100 }
    }
}

/// A decoded body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decoded {
    /// The value. Of a duplicate field, the last occurrence counts.
    pub value: Value,
    /// Paths of the duplicate fields.
    pub duplicate_keys: Vec<String>,
}

/// Why a body could not be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The body has more bytes than allowed.
    #[error("limit is {limit}")]
    TooLarge {
        /// The limit in bytes.
        limit: usize,
    },
    /// The body is nested deeper than allowed.
    #[error("exceeded max depth of {limit}")]
    TooDeep {
        /// The limit in levels.
        limit: usize,
    },
    /// The body is malformed.
    #[error("{0}")]
    Malformed(String),
}

/// Decodes JSON. Anything but white space after the value is an error.
pub fn from_json(bytes: &[u8], limits: &Limits) -> Result<Decoded, DecodeError> {
    check_size(bytes, limits)?;
    // One check of all bytes is faster than one for each string. Those say where the error is.
    match str::from_utf8(bytes) {
        Ok(text) => read_json(serde_json::Deserializer::from_str(text), limits),
        Err(_) => read_json(serde_json::Deserializer::from_slice(bytes), limits),
    }
}

fn read_json<'de>(
    mut reader: serde_json::Deserializer<impl serde_json::de::Read<'de>>,
    limits: &Limits,
) -> Result<Decoded, DecodeError> {
    let decoded =
        tree::read(&mut reader, limits.depth).map_err(|(error, deep)| refuse(&error, deep, limits))?;
    reader.end().map_err(|error| DecodeError::Malformed(error.to_string()))?;
    Ok(decoded)
}

/// Decodes one YAML document; empty ones after it do not count. Numbers are read as in YAML 1.1, where `0644` is octal.
pub fn from_yaml(bytes: &[u8], limits: &Limits) -> Result<Decoded, DecodeError> {
    check_size(bytes, limits)?;
    let options = yaml(limits, serde_saphyr::DuplicateKeyPolicy::PassThrough);
    let mut deep = false;
    serde_saphyr::with_deserializer_from_slice_with_options(
        without_empty_documents(bytes),
        options,
        |reader| {
            tree::read(reader, limits.depth).map_err(|(error, too_deep)| {
                deep = too_deep;
                error
            })
        },
    )
    .map_err(|error| {
        if matches!(error, serde_saphyr::Error::MultipleDocuments { .. }) {
            DecodeError::Malformed(
                "the YAML has several documents; send each in a request of its own".to_owned(),
            )
        } else if let Some(line) = no_break_space(bytes).filter(|_| !deep) {
            DecodeError::Malformed(format!(
                "{error}; line {line} has a no-break space: type an ordinary space instead"
            ))
        } else {
            refuse(&error, deep, limits)
        }
    })
}

/// The first line, from 1, with a no-break space where YAML needs a space. Text copied from a web page has them.
fn no_break_space(bytes: &[u8]) -> Option<usize> {
    let has_one =
        |line: &str| line.trim_start_matches([' ', '-']).starts_with('\u{a0}') || line.contains(":\u{a0}");
    str::from_utf8(bytes).ok()?.lines().position(has_one).map(|index| index + 1)
}

/// A text up to the first `---` after which there are only comments.
fn without_empty_documents(bytes: &[u8]) -> &[u8] {
    let is_blank = |line: &[u8]| matches!(line.trim_ascii_start(), [] | [b'#', ..]);
    let (mut kept, mut start) = (bytes.len(), bytes.len());
    for line in bytes.split_inclusive(|byte| *byte == b'\n').rev() {
        start -= line.len();
        match line.strip_prefix(b"---").or_else(|| line.strip_prefix(b"...")) {
            Some(rest) if is_blank(rest) && !rest.starts_with(b"#") => kept = start,
            None if is_blank(line) => {}
            Some(_) | None => break,
        }
    }
    &bytes[..kept]
}

/// The error about the first duplicate key of a YAML document, with its line, in the form that clients know from their
/// own parsers.
pub fn yaml_duplicate(bytes: &[u8], limits: &Limits) -> Option<String> {
    let options = yaml(limits, serde_saphyr::DuplicateKeyPolicy::Error);
    let read = serde_saphyr::with_deserializer_from_slice_with_options(
        without_empty_documents(bytes),
        options,
        |reader| tree::read(reader, limits.depth).map_err(|(error, _)| error),
    );
    match read {
        Err(serde_saphyr::Error::DuplicateMappingKey { key: Some(key), location }) => {
            let key = quote(&key);
            Some(format!("line {}: key {key} already set in map", location.line()))
        }
        Ok(_) | Err(_) => None,
    }
}

fn yaml(limits: &Limits, duplicates: serde_saphyr::DuplicateKeyPolicy) -> serde_saphyr::Options {
    let mut budget = serde_saphyr::Budget::default();
    budget.max_depth = limits.depth;
    // Aliases count with what they expand to, so that a small body cannot become a large object.
    budget.enforce_alias_anchor_ratio = false;
    budget.max_nodes = 1_000_000;
    budget.max_total_scalar_bytes = 4 * limits.bytes;
    let mut options = serde_saphyr::Options::default();
    options.budget = Some(budget);
    options.legacy_octal_numbers = true;
    options.duplicate_keys = duplicates;
    // Otherwise the parser refuses a long run of comments.
    options.emit_comments = false;
    options.with_snippet = false;
    options
}

fn check_size(bytes: &[u8], limits: &Limits) -> Result<(), DecodeError> {
    if bytes.len() > limits.bytes { Err(DecodeError::TooLarge { limit: limits.bytes }) } else { Ok(()) }
}

fn refuse(error: &impl ToString, deep: bool, limits: &Limits) -> DecodeError {
    if deep {
        DecodeError::TooDeep { limit: limits.depth }
    } else {
        DecodeError::Malformed(error.to_string())
    }
}

/// The messages of strict field validation, one for each field. Unknown fields come first, as in kube-apiserver.
pub fn strict_texts(unknown: &[String], duplicate: &[String]) -> Vec<String> {
    let one = |what: &str, path: &String| format!("{what} field {}", quote(path));
    let unknown = unknown.iter().map(|path| one("unknown", path));
    unknown.chain(duplicate.iter().map(|path| one("duplicate", path))).collect()
}

#[cfg(test)]
pub(crate) mod tests;
