//! A copy of a tree that is in use, in passes of which each sends only the blocks that have changed.
//!
//! ```text
//! source                                  target
//! Hello: key, size              ─►
//!                               ◄─        the index of what it has, read from its disk
//!                               ◄─        Pass                                    ┐
//! changes, End: digests         ─►        writes, syncs, reads back and compares  ┘ repeated
//! ```
//!
//! The source keeps the index of what it has sent in a file without a name. Neither end stores anything else, so a new
//! connection continues from whatever a crash has left. Memory does not grow with the data: only with the names in one
//! directory and its ancestors, and with the hard links whose other names are still to come.

mod blocks;
mod diff;
mod names;
mod patch;
mod record;
mod source;
mod target;

pub use source::serve;
pub use target::Target;

#[cfg(test)]
mod tests;
