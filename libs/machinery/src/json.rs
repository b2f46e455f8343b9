//! Writes JSON, and reads parts of it without building a tree of the whole. Only what the server wrote itself is read
//! here: text that is skipped is not validated. Request bodies go through [`crate::decode`].

mod blocks;
mod projection;
mod scanner;
pub(crate) mod write;

use std::borrow::Cow;
use std::ops::Range;

pub(crate) use blocks::unquoted;
pub use projection::Projection;
pub(crate) use scanner::Scanner;
pub use write::to_vec;

/// The whole value; `None` if the text is not JSON.
pub fn parse(json: &[u8]) -> Option<serde_json::Value> {
    Scanner::new(json)?.value()
}

/// The position of the value of a top-level field; `None` if the text is not an object with that field.
pub fn field_range(json: &[u8], field: &str) -> Option<Range<usize>> {
    path_range(json, &[field])
}

/// An object with `null` for its `managedFields`. They take a typed reader longer than all the rest.
pub fn without_managed_fields(json: &[u8]) -> Cow<'_, [u8]> {
    match path_range(json, &["metadata", "managedFields"]) {
        Some(range) => [&json[..range.start], b"null", &json[range.end..]].concat().into(),
        None => json.into(),
    }
}

fn path_range(json: &[u8], path: &[&str]) -> Option<Range<usize>> {
    let mut scanner = Scanner::new(json)?;
    for field in path {
        scanner.open(b'{').filter(|more| *more)?;
        while scanner.key()? != *field {
            scanner.skip()?;
            scanner.advance().filter(|more| *more)?;
        }
    }
    let length = scanner.skip()?.len();
    Some(scanner.position() - length..scanner.position())
}

#[cfg(test)]
pub(crate) mod tests;
