//! A cursor into an object under validation: a value, what it replaces, its path, and where errors go. Moving it
//! allocates nothing, and nothing is formatted until there is an error.

use std::cell::RefCell;

use serde_json::Value;

use super::MAX_ERRORS;
use crate::field::{FieldError, Path};
use crate::quantity;

/// Runs `rules` on an object and returns what they report. `old` is the object that an update replaces.
pub fn check(new: &Value, old: Option<&Value>, rules: impl FnOnce(Field<'_, '_>)) -> Vec<FieldError> {
    let object = Object { root: new, errors: RefCell::default() };
    rules(Field { value: new, old, path: Path::root(), object: &object });
    object.errors.into_inner()
}

struct Object<'v> {
    root: &'v Value,
    errors: RefCell<Vec<FieldError>>,
}

/// A place in an object. An absent field is a place too, with the value `null`.
#[derive(Clone, Copy)]
pub struct Field<'v, 'p> {
    value: &'v Value,
    old: Option<&'v Value>,
    path: Path<'p>,
    object: &'v Object<'v>,
}

/// Moving.
impl<'v> Field<'v, '_> {
    /// A field of this object. The name may be dotted, as `template.spec`.
    pub fn get<'q>(&'q self, name: &'q str) -> Field<'v, 'q> {
        let find = |from: &'v Value| name.as_bytes().split(|byte| *byte == b'.').fold(from, member);
        Field {
            value: find(self.value),
            old: self.old.map(find),
            path: self.path.child(name),
            object: self.object,
        }
    }

    /// An entry of this map.
    pub fn key<'q>(&'q self, key: &'q str) -> Field<'v, 'q> {
        let old = self.old.map(|old| &old[key]);
        Field { value: &self.value[key], old, path: self.path.key(key), object: self.object }
    }

    /// An item of this list. It replaces the old item with the same index.
    pub fn index(&self, at: usize) -> Field<'v, '_> {
        let old = self.old.map(|old| &old[at]);
        Field { value: &self.value[at], old, path: self.path.index(at), object: self.object }
    }

    /// The items of this list, until there are [`MAX_ERRORS`] errors.
    pub fn items(&self) -> impl Iterator<Item = Field<'v, '_>> {
        (0..self.list().len()).take_while(|_| !self.is_full()).map(|at| self.index(at))
    }

    /// The entries of this map, until there are [`MAX_ERRORS`] errors.
    pub fn entries(&self) -> impl Iterator<Item = (&'v str, Field<'v, '_>)> {
        self.keys().take_while(|_| !self.is_full()).map(|key| (key, self.key(key)))
    }

    /// The whole object.
    pub fn root(&self) -> &'v Value {
        self.object.root
    }

    /// This path with another value. kube-apiserver reports some values under the path of their parent or sibling.
    #[must_use]
    pub fn with(&self, value: &'v Value) -> Self {
        Self { value, ..*self }
    }

    /// This value under another path.
    pub fn at<'q>(&self, path: Path<'q>) -> Field<'v, 'q> {
        Field { value: self.value, old: self.old, path, object: self.object }
    }

    /// A field whose value the caller has at hand.
    pub(super) fn child<'q>(&'q self, name: &'q str, value: &'v Value) -> Field<'v, 'q> {
        Field { value, old: self.old.map(|old| &old[name]), path: self.path.child(name), object: self.object }
    }
}

/// Reading.
impl<'v, 'p> Field<'v, 'p> {
    /// The value; `null` if it is absent.
    pub fn value(&self) -> &'v Value {
        self.value
    }

    /// The value that an update replaces, `null` if it was absent. `None` on creation.
    pub fn old(&self) -> Option<&'v Value> {
        self.old
    }

    /// The path.
    pub fn path(&self) -> &Path<'p> {
        &self.path
    }

    /// The string; empty for anything else.
    pub fn str(&self) -> &'v str {
        self.value.as_str().unwrap_or_default()
    }

    /// The whole number.
    pub fn int(&self) -> Option<i64> {
        self.value.as_i64()
    }

    /// The quantity, in billionths.
    pub fn nanos(&self) -> Option<i128> {
        nanos(self.value)
    }

    /// The items of the list; none for anything else.
    pub fn list(&self) -> &'v [Value] {
        self.value.as_array().map_or(&[], Vec::as_slice)
    }

    /// The keys of the map or object; none for anything else.
    pub fn keys(&self) -> impl Iterator<Item = &'v str> + use<'v> {
        self.value.as_object().into_iter().flatten().map(|(key, _)| key.as_str())
    }

    /// Whether the value is `true`.
    pub fn is_true(&self) -> bool {
        *self.value == true
    }

    /// Whether there is a value, even an empty one: a pointer that is not nil in Go.
    pub fn is_set(&self) -> bool {
        !self.value.is_null()
    }

    /// Whether the value is absent, `""`, `[]` or `{}`.
    pub fn is_empty(&self) -> bool {
        is_empty(self.value)
    }

    /// Whether this is an update that gives the field another meaning; see [`same`].
    pub fn changed(&self) -> bool {
        self.old.is_some_and(|old| !same(self.value, old))
    }

    /// Whether this is an update that changes a value which was not empty.
    pub fn changed_once_set(&self) -> bool {
        self.old.is_some_and(|old| !is_empty(old)) && self.changed()
    }
}

/// Reporting.
impl Field<'_, '_> {
    /// Whether there are [`MAX_ERRORS`] errors, so that further ones are dropped.
    pub fn is_full(&self) -> bool {
        self.object.errors.borrow().len() >= MAX_ERRORS
    }

    /// Reports the error that `error` makes of this path.
    pub fn report(&self, error: impl FnOnce(&Path<'_>) -> FieldError) {
        if !self.is_full() {
            let error = error(&self.path);
            self.object.errors.borrow_mut().push(error);
        }
    }

    /// Reports that the field is missing.
    pub fn required(&self, detail: impl Into<String>) {
        self.report(|path| FieldError::required(path, detail));
    }

    /// Reports that the value is malformed.
    pub fn invalid(&self, detail: impl Into<String>) {
        self.report(|path| FieldError::invalid(path, self.value.clone(), detail));
    }

    /// Reports that the field is malformed, showing `value` as its value.
    pub fn invalid_as(&self, value: impl Into<Value>, detail: impl Into<String>) {
        self.report(|path| FieldError::invalid(path, value, detail));
    }

    /// Reports that the string is malformed, once for each detail.
    pub fn invalid_each(&self, details: Vec<String>) {
        details.into_iter().for_each(|detail| self.invalid_as(self.str(), detail));
    }

    /// Reports that the field is not permitted here.
    pub fn forbidden(&self, detail: impl Into<String>) {
        self.report(|path| FieldError::forbidden(path, detail));
    }

    /// Reports that the value is none of `known`.
    pub fn not_supported(&self, known: &[&str]) {
        let shown = if self.is_set() { self.value.clone() } else { "".into() };
        self.report(|path| FieldError::not_supported(path, shown, known));
    }

    /// Reports that the value occurs twice.
    pub fn duplicate(&self) {
        self.report(|path| FieldError::duplicate(path, self.value.clone()));
    }

    /// Reports that the value refers to nothing.
    pub fn not_found(&self) {
        self.report(|path| FieldError::not_found(path, self.str()));
    }

    /// Lends the list of errors to a function that appends to it.
    pub(super) fn append(&self, check: impl FnOnce(&Path<'_>, &mut Vec<FieldError>)) {
        check(&self.path, &mut self.object.errors.borrow_mut());
    }
}

/// `object[name]`. Rules mostly ask small objects for absent fields. A search by equality then compares little more than
/// lengths, where the map would compare the text of each name.
fn member<'v>(object: &'v Value, name: &[u8]) -> &'v Value {
    const SMALL: usize = 16;
    let found = object.as_object().and_then(|fields| match fields.len() {
        ..=SMALL => fields.iter().find(|(known, _)| known.as_bytes() == name).map(|(_, value)| value),
        _ => fields.get(str::from_utf8(name).ok()?),
    });
    found.unwrap_or(&Value::Null)
}

/// A quantity in billionths.
pub(super) fn nanos(value: &Value) -> Option<i128> {
    match value {
        Value::String(text) => quantity::nanos(text),
        Value::Number(number) => quantity::nanos(&number.to_string()),
        Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Whether a value is `null`, `""`, `[]` or `{}`.
pub(super) fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

/// Whether two values mean the same. Clients differ in the empty lists and objects that they send, and in the units of
/// the quantities in `requests`, `limits` and `capacity`.
pub fn same(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Object(_) | Value::Null, Value::Object(_) | Value::Null) => {
            same_fields(new, old, |key, new, old| match key {
                "requests" | "limits" | "capacity" if new.is_object() && old.is_object() => {
                    same_fields(new, old, |_, new, old| same(new, old) || same_amount(new, old))
                }
                _ => same(new, old),
            })
        }
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| same(new, old))
        }
        (Value::Array(items), Value::Null) | (Value::Null, Value::Array(items)) => items.is_empty(),
        _ => new == old,
    }
}

fn same_amount(new: &Value, old: &Value) -> bool {
    nanos(new).is_some_and(|new| Some(new) == nanos(old))
}

fn same_fields(new: &Value, old: &Value, same: impl Fn(&str, &Value, &Value) -> bool) -> bool {
    let mut dropped = old.as_object().into_iter().flatten().filter(|(key, _)| new.get(*key).is_none());
    new.as_object().into_iter().flatten().all(|(key, value)| same(key, value, &old[key]))
        && dropped.all(|(key, value)| same(key, &Value::Null, value))
}
