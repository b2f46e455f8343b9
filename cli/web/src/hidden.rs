//! The values that the page shows only on request. A reply has a placeholder for each of them, and the page asks for one
//! value at a time by the ID in its placeholder. Whether a value is hidden depends on its place, never on its name or content.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Mutex, PoisonError};

use serde_json::Value;

/// A value is forgotten when between one and two times this many bytes of others have been hidden since.
const GENERATION_BYTES: usize = 8 << 20;
/// What an entry costs beside its text.
const ENTRY_BYTES: usize = 100;

#[derive(Default)]
pub(crate) struct Hidden {
    /// Has a random key, so an ID says nothing about its value.
    hasher: RandomState,
    values: Mutex<Generations>,
}

#[derive(Default)]
struct Generations {
    current: HashMap<String, String>,
    bytes: usize,
    previous: HashMap<String, String>,
}

impl Hidden {
    /// The placeholder for a text, which `page/hidden.js` recognizes. It is the same while `place` has the same text.
    pub(crate) fn hide(&self, place: &str, text: &str) -> String {
        if text.is_empty() {
            return String::new();
        }
        let id = format!("{:016x}", self.hasher.hash_one((place, text)));
        let placeholder = format!("(hidden-{id})");
        let mut values = self.values.lock().unwrap_or_else(PoisonError::into_inner);
        if values.bytes > GENERATION_BYTES {
            (values.previous, values.bytes) = (std::mem::take(&mut values.current), 0);
        }
        if values.current.insert(id, text.to_owned()).is_none() {
            values.bytes += text.len() + ENTRY_BYTES;
        }
        placeholder
    }

    /// The text behind a recent placeholder.
    pub(crate) fn reveal(&self, id: &str) -> Option<String> {
        let values = self.values.lock().unwrap_or_else(PoisonError::into_inner);
        values.current.get(id).or_else(|| values.previous.get(id)).cloned()
    }

    /// Hides the `output` of every finding in a report of `doctor`.
    pub(crate) fn in_report(&self, report: &mut Value) {
        report.as_array_mut().into_iter().flatten().for_each(|item| self.in_report(item));
        let object = report["object"].to_string();
        for (key, field) in report.as_object_mut().into_iter().flatten() {
            if let Some(text) = field.as_str().filter(|_| key == "output") {
                *field = self.hide(&object, text).into();
            } else {
                self.in_report(field);
            }
        }
    }

    /// The text behind the first placeholder in a reply.
    #[cfg(test)]
    pub(crate) fn first_in(&self, reply: &str) -> Option<String> {
        self.reveal(reply.split_once("(hidden-")?.1.split_once(')')?.0)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_placeholder_stands_for_one_value_in_one_place_while_it_is_in_use() {
        let hidden = Hidden::default();
        let [first, unused] = ["a", "b"].map(|place| hidden.hide(place, "hunter2"));
        assert!(first != unused && first != hidden.hide("a", "changed"));
        assert_ne!(first, Hidden::default().hide("a", "hunter2"));
        for round in 0..3 {
            hidden.hide(&round.to_string(), &"x".repeat(GENERATION_BYTES));
            assert_eq!(hidden.hide("a", "hunter2"), first);
        }
        assert_eq!([first, unused].map(|it| hidden.first_in(&it)), [Some("hunter2".to_owned()), None]);
    }

    #[test]
    fn no_finding_of_a_report_has_its_output() {
        let (hidden, finding) = (Hidden::default(), json!({"message": "it failed", "output": "hunter2"}));
        let mut report = json!({"findings": [{"effects": [finding]}, finding], "nearby": [finding]});
        hidden.in_report(&mut report);
        let text = report.to_string();
        assert!(text.contains("it failed") && !text.contains("hunter2"), "{text}");
        assert_eq!(hidden.first_in(&text).unwrap(), "hunter2");
    }
}
