//! JSON patch, JSON merge patch and strategic merge patch, each as a function from the current object to the patched
//! one.
//!
//! All three are bounded: a patch can neither nest an object deeper than a client could send it as a whole, nor let it
//! grow by copying.

mod json;
mod list;
mod merge;
mod strategic;

use serde_json::Value;

use crate::schema::Schema;
use crate::status::{Reason, Status};

/// The most operations in one JSON patch.
pub const MAX_OPERATIONS: usize = 10_000;
/// The most bytes that all `copy` operations of one JSON patch may add.
pub const MAX_COPIED_BYTES: usize = 3 * 1024 * 1024;
/// The most steps that the operations of one JSON patch may take together. A step is a value that is moved, or a list
/// element that shifts.
pub const MAX_STEPS: usize = 20_000_000;
/// The deepest nesting of a patched object.
pub const MAX_DEPTH: usize = 100;

/// Applies a JSON patch (RFC 6902), a list of operations. Either all of them are applied or none.
pub fn json(current: &Value, patch: &Value) -> Result<Value, Status> {
    json::apply(current, patch).map_err(status)
}

/// Applies a JSON merge patch (RFC 7386).
pub fn merge(current: &Value, patch: &Value) -> Result<Value, Status> {
    merge_owned(current, patch.clone())
}

/// Like [`merge`], but moves the values of the patch into the result.
pub fn merge_owned(current: &Value, patch: Value) -> Result<Value, Status> {
    merge::apply(current, patch).map_err(status)
}

/// Applies a strategic merge patch. Lists are merged by the merge keys in `schema`; directives such as `$patch: delete`
/// express what a merge cannot.
pub fn strategic(schema: &Schema, current: &Value, patch: &Value) -> Result<Value, Status> {
    strategic::apply(schema, current, patch).map_err(status)
}

/// Why a patch was not applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum PatchError {
    /// The patch is not of its format.
    #[error("{0}")]
    Malformed(String),
    /// An element of a merged list lacks the merge key. kube-apiserver answers this with 500, not 400.
    #[error("{0}")]
    NoKey(String),
    /// The patch does not fit the object.
    #[error("the server rejected our request due to an error in our request: {0}")]
    DoesNotApply(String),
    /// The patch exceeds a limit.
    #[error("{0}")]
    TooLarge(String),
}

fn status(error: PatchError) -> Status {
    let message = error.to_string();
    match error {
        PatchError::Malformed(_) => Status::bad_request(message),
        PatchError::NoKey(_) => Status::new(500, Reason::Unknown, message),
        PatchError::DoesNotApply(_) => Status::new(422, Reason::Invalid, message),
        PatchError::TooLarge(_) => Status::request_entity_too_large(message),
    }
}

/// The nesting of a value: 0 for a scalar.
fn depth(value: &Value) -> usize {
    measure(value).0
}

/// The nesting of a value, and the number of values in it.
fn measure(value: &Value) -> (usize, usize) {
    let (mut deepest, mut count) = (0, 0);
    let mut open = vec![(value, 0)];
    while let Some((value, level)) = open.pop() {
        (deepest, count) = (deepest.max(level), count + 1);
        if let Value::Object(fields) = value {
            open.extend(fields.values().map(|v| (v, level + 1)));
        } else if let Value::Array(items) = value {
            open.extend(items.iter().map(|v| (v, level + 1)));
        }
    }
    (deepest, count)
}

#[cfg(test)]
mod tests;
