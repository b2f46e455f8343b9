//! The rules that many types share, as methods of [`Field`]. An absent value passes each of them unless it says
//! otherwise.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Field;
use super::meta::{self, IMMUTABLE};
use super::name::{label_value_errors, name_errors, port_name_errors, qualified_name_errors};
use crate::field::FieldError;
use crate::resource::NameRule;

/// The message for a negative number.
pub(super) const NEGATIVE: &str = "must be greater than or equal to 0";

impl Field<'_, '_> {
    /// The field is there and is not `""` or `[]`. Returns whether that holds.
    pub fn require(&self) -> bool {
        let there = self.value().is_object() || !self.is_empty();
        if !there {
            self.required("");
        }
        there
    }

    /// The field is absent.
    pub fn forbid(&self, detail: &str) {
        if self.is_set() {
            self.forbidden(detail);
        }
    }

    /// The string is one of `known`. Returns whether that holds.
    pub fn among(&self, known: &[&str]) -> bool {
        let fits = !self.is_set() || known.contains(&self.str());
        if !fits {
            self.not_supported(known);
        }
        fits
    }

    /// The string is one of `known`. An absent one is not.
    pub fn must_be_among(&self, known: &[&str]) {
        if !known.contains(&self.str()) {
            self.not_supported(known);
        }
    }

    /// The number is within both bounds.
    pub fn range(&self, low: i64, high: i64) {
        if self.int().is_some_and(|number| !(low..=high).contains(&number)) {
            self.invalid(format!("must be between {low} and {high}, inclusive"));
        }
    }

    /// The number is `low` or more.
    pub fn min(&self, low: i64) {
        match self.int() {
            Some(number) if number < low && low == 0 => self.invalid(NEGATIVE),
            Some(number) if number < low => self.invalid(format!("must be greater than {}", low - 1)),
            Some(_) | None => {}
        }
    }

    /// The list or map has at most so many items. Returns whether that holds.
    pub fn max_items(&self, most: usize) -> bool {
        let count = self.value().as_object().map_or(self.list().len(), serde_json::Map::len);
        if count > most {
            self.report(|path| FieldError::too_many(path, count, most));
        }
        count <= most
    }

    /// The string has at most so many bytes.
    pub fn max_bytes(&self, most: usize) {
        if self.str().len() > most {
            self.report(|path| FieldError::too_long(path, most));
        }
    }

    /// The string is a name of this kind. An absent or empty one is not.
    pub fn name(&self, rule: NameRule) {
        self.invalid_each(name_errors(rule, self.str(), false));
    }

    /// The string is `prefix/name` or `name`, as the key of a label. An absent or empty one is not.
    pub fn qualified_name(&self) {
        self.invalid_each(qualified_name_errors(self.str()));
    }

    /// The string can be the value of a label.
    pub fn label_value(&self) {
        self.invalid_each(label_value_errors(self.str()));
    }

    /// The map holds labels.
    pub fn labels(&self) {
        self.append(|path, errors| meta::labels(Some(self.value()), path, errors));
    }

    /// The map holds annotations.
    pub fn annotations(&self) {
        self.append(|path, errors| meta::annotations(Some(self.value()), path, errors));
    }

    /// The value is the number or the name of a port.
    pub fn port(&self) {
        match self.value().as_str() {
            Some(name) => self.invalid_each(port_name_errors(name)),
            None => self.range(1, 65535),
        }
    }

    /// The quantity is not negative.
    pub fn non_negative_quantity(&self) {
        if self.nanos().is_some_and(|amount| amount < 0) {
            self.invalid(NEGATIVE);
        }
    }

    /// The value is a number that is not negative, or a percentage.
    pub fn int_or_percent(&self) {
        if self.value().is_string() && self.percent().is_none() {
            self.invalid("a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%',  or '93%', regex used for validation is '[0-9]+%')");
        }
        self.min(0);
    }

    /// A percentage is 100 at most.
    pub fn max_100_percent(&self) {
        if self.percent().is_some_and(|percent| percent > 100) {
            self.invalid("must not be greater than 100%");
        }
    }

    /// The number in a string such as `25%`.
    pub fn percent(&self) -> Option<u64> {
        let digits = self.str().strip_suffix('%')?;
        let fits = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        fits.then(|| digits.parse().unwrap_or(u64::MAX))
    }

    /// An update leaves the field as it is.
    pub fn immutable(&self) {
        if self.changed() {
            self.invalid(IMMUTABLE);
        }
    }

    /// No two items of the list agree in all of `keys`. Without keys, no two items are equal.
    pub fn unique(&self, keys: &[&str]) {
        if self.list().len() < 2 {
            return;
        }
        let (mut names, mut tuples) = (BTreeSet::new(), BTreeSet::new());
        for item in self.items() {
            if let [] | [_] = keys {
                let field = keys.first().map_or(item, |key| item.get(key));
                let is_new = match field.value().as_str() {
                    Some(name) => name.is_empty() || names.insert(name),
                    None => !field.is_set() || tuples.insert(field.value().to_string()),
                };
                if !is_new {
                    field.duplicate();
                }
            } else {
                let key: Value = keys.iter().map(|&key| (key, item.value()[key].clone())).collect();
                if !tuples.insert(key.to_string()) {
                    item.report(|path| FieldError::duplicate(path, key));
                }
            }
        }
    }

    /// Exactly one of these fields is set, as for the source of a volume or the action of a probe.
    pub fn one_of(&self, noun: &str, names: &[&str]) {
        let mut there = names.iter().filter(|name| !self.value()[**name].is_null());
        if self.is_set() && there.next().is_none() {
            self.required(format!("must specify a {noun} type"));
        }
        for extra in there {
            self.get(extra).forbidden(format!("may not specify more than 1 {noun} type"));
        }
    }

    /// The object is a label selector.
    pub fn label_selector(&self) {
        self.get("matchLabels").labels();
        for expression in self.get("matchExpressions").items() {
            let (operator, values) = (expression.get("operator"), expression.get("values"));
            match operator.str() {
                "In" | "NotIn" if values.is_empty() => {
                    values.required("must be specified when `operator` is 'In' or 'NotIn'");
                }
                "Exists" | "DoesNotExist" if !values.is_empty() => {
                    values.forbidden("may not be specified when `operator` is 'Exists' or 'DoesNotExist'");
                }
                "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
                other => operator.invalid_as(other, "not a valid selector operator"),
            }
            expression.get("key").qualified_name();
            values.items().for_each(|value| value.label_value());
        }
    }
}
