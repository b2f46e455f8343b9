//! `metadata.managedFields`: which field manager owns which fields of an object, in memory and as JSON.
//!
//! The field sets and their operations are those of structured-merge-diff. [`crate::apply`] decides how a write changes
//! them.

mod entries;
mod fields_v1;
mod path;
mod set;

pub use entries::{EntryError, Managers, Operation, Owned, OwnerId};
pub use path::{PathElement, path_text};
pub use set::FieldSet;

pub(crate) use entries::{MAX_UPDATE_MANAGERS, is_reset};
pub(crate) use fields_v1::field_key;
pub(crate) use path::same_value;

#[cfg(test)]
mod tests;
