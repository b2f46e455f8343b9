//! A cell of a table before the time of the request is known.

use jiff::Timestamp;
use serde_json::Value;

use super::age;

/// What a printer makes of an object. Printers have no clock, so their cells hold for as long as the object does.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Cell {
    /// The same at any time.
    Fixed(Value),
    /// A text with the time that has passed since a moment. Its other parts need no escapes in JSON.
    Age { before: String, since: Timestamp, after: &'static str },
}

impl Cell {
    /// The time since a moment.
    pub(super) fn since(since: Timestamp) -> Self {
        Self::Age { before: String::new(), since, after: "" }
    }

    /// The age of a timestamp in an object, or `<unknown>`.
    pub(super) fn age(timestamp: Option<&Value>) -> Self {
        let since = timestamp.and_then(Value::as_str).and_then(|text| text.parse().ok());
        since.map_or_else(|| "<unknown>".into(), Self::since)
    }

    /// The cell as it is shown at `now`.
    pub(super) fn at(self, now: Timestamp) -> Value {
        match self {
            Self::Fixed(value) => value,
            Self::Age { before, since, after } => {
                format!("{before}{}{after}", age::human_duration(age::seconds_between(since, now))).into()
            }
        }
    }
}

impl<T: Into<Value>> From<T> for Cell {
    fn from(value: T) -> Self {
        Self::Fixed(value.into())
    }
}
