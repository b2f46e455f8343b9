//! Reads parts of a JSON text without building a tree of the whole. This is for JSON that the server wrote itself: text
//! that is skipped is not validated. Request bodies go through [`crate::decode`].

mod projection;
mod scanner;

use std::ops::Range;

pub use projection::Projection;
pub(crate) use scanner::{Scanner, end_of_string};

/// The position of the value of a top-level field; `None` if the text is not an object with that field.
pub fn field_range(json: &[u8], field: &str) -> Option<Range<usize>> {
    let mut scanner = Scanner::new(json)?;
    let mut more = scanner.open(b'{')?;
    while more {
        let is_wanted = scanner.key()? == field;
        let length = scanner.skip()?.len();
        if is_wanted {
            return Some(scanner.position() - length..scanner.position());
        }
        more = scanner.advance()?;
    }
    None
}

#[cfg(test)]
pub(crate) mod tests;
