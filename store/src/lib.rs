//! The replicated state machine: it applies the commands in the Raft log and holds the objects, their revisions and
//! their history. It never does I/O.
//!
//! [`Store::apply`] is total and deterministic: all servers that apply the same entries hold the same objects at the
//! same revisions and give the same outcomes.
//!
//! Objects are shared JSON bytes in persistent maps. A list, a page or an exact earlier revision therefore costs only a
//! pointer, and the answer to a GET is sent as it is stored.

pub mod codec;
mod command;
mod derived;
mod event;
mod frame;
mod history;
mod key;
mod metadata;
mod object;
mod outcome;
mod session;
mod snapshot;
mod store;
mod view;

pub use codec::DecodeError;
pub use command::{Claim, Command, Entry, Precondition};
pub use derived::Derived;
pub use event::{Event, EventKind, Expired};
pub use history::Limits;
pub use key::{GroupResource, ObjectKey, Revision};
pub use metadata::{Meta, OwnerReference};
pub use object::Object;
pub use outcome::{Outcome, Rejection};
pub use store::Store;
pub use view::View;
