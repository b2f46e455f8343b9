//! The binary encoding of log entries and outcomes: a versioned format of our own, without framing or checksums.
//!
//! Numbers are LEB128, strings and bytes are preceded by their length, and variants by a tag of one byte.

mod entry;
mod outcome;
mod primitive;

pub use primitive::{DecodeError, Reader, Writer};

pub(crate) use entry::{read_claims, read_key, write_claims, write_key};
pub(crate) use outcome::{read_object, read_outcome, write_object, write_outcome};
