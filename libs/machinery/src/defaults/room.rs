//! A budget for the bytes that defaults add. Without it, a small body with many empty objects could become a huge
//! value.

use serde_json::Value;

/// Bytes counted for a field that a rule sets: its name and a short value.
const FIELD: usize = 48;

/// The defaults of a value would exceed the budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("its defaults alone would have more than {0} bytes")]
pub struct TooLarge(pub usize);

/// The bytes of JSON that may still be added; `None` when the budget was exceeded.
#[derive(Debug)]
pub(super) struct Room(Option<usize>);

impl Room {
    pub(super) fn of(bytes: usize) -> Self {
        Self(Some(bytes))
    }

    pub(super) fn endless() -> Self {
        Self(Some(usize::MAX))
    }

    /// Whether the budget was exceeded.
    pub(super) fn is_over(&self) -> bool {
        self.0.is_none()
    }

    /// Counts `count` fields that rules have set.
    pub(super) fn take_fields(&mut self, count: usize) {
        self.take(count * FIELD);
    }

    /// Counts a copy of the value.
    pub(super) fn take_value(&mut self, value: &Value) {
        self.take(FIELD + size(value));
    }

    fn take(&mut self, bytes: usize) {
        self.0 = self.0.and_then(|left| left.checked_sub(bytes));
    }
}

/// The approximate size of the value as JSON, in bytes.
fn size(value: &Value) -> usize {
    match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => 8,
        Value::String(text) => text.len() + 2,
        Value::Array(items) => 2 + items.iter().map(|item| size(item) + 1).sum::<usize>(),
        Value::Object(fields) => {
            2 + fields.iter().map(|(name, value)| name.len() + size(value) + 4).sum::<usize>()
        }
    }
}
