//! A copy, on another node, of trees that are in use. A move and a standby use the same passes, each of which sends only the
//! blocks that have changed, and looks only at the files that a [watch](crate::changes) has reported.
//!
//! ```text
//! source                                  target
//! Hello: key, volumes           ─►
//!                               ◄─        the listing of what it has, read from its disk
//!
//! a move ([`serve`], [`Target`]):
//!                               ◄─        Pass                                       ┐
//! changes, End                  ─►        writes, syncs, reads back and compares     ┘ repeated
//!
//! a standby ([`Sender`], [`Receiver`]):
//! a pass into a local spool                                                          ┐
//! freeze, another pass, thaw                                                         │
//! the spool, End: moment        ─►        writes a journal, commits, applies it      │
//!                               ◄─        Done                                       ┘ repeated
//! ```
//!
//! The source keeps an index of what the target has in a file without a name. A new connection builds it from the listing, so
//! it continues from whatever a crash has left, or from any older copy of the tree. Memory grows only with the names in one
//! directory, with the directories that have changed, and by about 10 MB for each TB.

mod blocks;
mod content;
mod index;
mod journal;
mod link;
mod listing;
mod moving;
mod names;
mod pass;
mod patch;
mod place;
mod receiver;
mod record;
mod scratch;
mod sender;
mod source;
mod state;
mod table;
mod tree;

pub use journal::{adopt, recover};
pub use moving::{Target, serve};
pub use receiver::{Applied, CheckRoom, Receiver};
pub use sender::{Freeze, MAX_PAUSE, Round, Sender};
pub use state::Stored;
pub use tree::Volume;

#[cfg(test)]
mod tests;
