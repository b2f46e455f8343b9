//! Field paths and validation errors in the wording of kube-apiserver, which clients print and match.

use std::collections::BTreeSet;
use std::fmt;

use litek8s_reconcile::strconv::quote;
use serde_json::Value;

/// The most bytes of a rejected value that an error repeats. kube-apiserver has no such limit.
const MAX_SHOWN: usize = 1024;

/// A path into an object. Each part borrows its parent, so that walking an object allocates nothing until there is an
/// error.
#[derive(Debug, Clone, Copy)]
pub struct Path<'a> {
    parent: Option<&'a Path<'a>>,
    segment: Segment<'a>,
}

#[derive(Debug, Clone, Copy)]
enum Segment<'a> {
    Root,
    Field(&'a str),
    Index(usize),
    Key(&'a str),
}

impl<'a> Path<'a> {
    /// The object itself. Prints as `<nil>` alone and as nothing in front of a field.
    pub const fn root() -> Self {
        Self { parent: None, segment: Segment::Root }
    }

    /// A path of one top-level field.
    pub const fn new(field: &'a str) -> Self {
        Self { parent: None, segment: Segment::Field(field) }
    }

    /// The path of a field of this object.
    #[must_use]
    pub const fn child(&'a self, field: &'a str) -> Self {
        Self { parent: Some(self), segment: Segment::Field(field) }
    }

    /// The path of an item of this list.
    #[must_use]
    pub const fn index(&'a self, index: usize) -> Self {
        Self { parent: Some(self), segment: Segment::Index(index) }
    }

    /// The path of an entry of this map; the key is printed in brackets.
    #[must_use]
    pub const fn key(&'a self, key: &'a str) -> Self {
        Self { parent: Some(self), segment: Segment::Key(key) }
    }

    fn is_root(&self) -> bool {
        matches!(self.segment, Segment::Root)
    }

    /// Whether this is the object itself.
    pub(crate) fn is_top(&self) -> bool {
        self.is_root()
    }

    fn write(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let inner = self.parent.filter(|parent| !parent.is_root());
        if let Some(parent) = inner {
            parent.write(f)?;
        }
        match self.segment {
            Segment::Root => Ok(()),
            Segment::Field(name) if inner.is_some() => write!(f, ".{name}"),
            Segment::Field(name) => f.write_str(name),
            Segment::Index(index) => write!(f, "[{index}]"),
            Segment::Key(key) => write!(f, "[{key}]"),
        }
    }
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_root() { f.write_str("<nil>") } else { self.write(f) }
    }
}

/// The category of a field error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FieldErrorKind {
    /// A required value is missing.
    Required,
    /// The value is malformed.
    Invalid,
    /// The value is not one of the supported ones.
    NotSupported,
    /// The value must be unique and occurs twice.
    Duplicate,
    /// The value is valid but not permitted in this place or state.
    Forbidden,
    /// The value has too many bytes or characters.
    TooLong,
    /// The value has too few bytes or characters.
    TooShort,
    /// The list has too many items.
    TooMany,
    /// The list has too few items.
    TooFew,
    /// The value does not have the type of the schema.
    TypeInvalid,
    /// The value refers to something that does not exist.
    NotFound,
    /// The server could not check the value.
    Internal,
}

impl FieldErrorKind {
    /// The `reason` of the cause in a Status.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Required => "FieldValueRequired",
            Self::Invalid => "FieldValueInvalid",
            Self::NotSupported => "FieldValueNotSupported",
            Self::Duplicate => "FieldValueDuplicate",
            Self::Forbidden => "FieldValueForbidden",
            Self::TooLong => "FieldValueTooLong",
            Self::TooShort => "FieldValueTooShort",
            Self::TooMany => "FieldValueTooMany",
            Self::TooFew => "FieldValueTooFew",
            Self::TypeInvalid => "FieldValueTypeInvalid",
            Self::NotFound => "FieldValueNotFound",
            Self::Internal => "InternalError",
        }
    }

    /// The words that precede the value in a message.
    pub fn text(self) -> &'static str {
        match self {
            Self::Required => "Required value",
            Self::Invalid | Self::TypeInvalid => "Invalid value",
            Self::NotSupported => "Unsupported value",
            Self::Duplicate => "Duplicate value",
            Self::Forbidden => "Forbidden",
            Self::TooLong => "Too long",
            Self::TooShort => "Too short",
            Self::TooMany => "Too many",
            Self::TooFew => "Too few",
            Self::NotFound => "Not found",
            Self::Internal => "Internal error",
        }
    }
}

/// One validation error of an object.
#[derive(Debug, Clone, PartialEq)]
pub struct FieldError {
    /// The category of the error.
    pub kind: FieldErrorKind,
    /// The path of the field, as in `spec.ports[0].port`.
    pub path: String,
    /// The rejected value; `None` prints no value.
    pub bad_value: Option<Value>,
    /// What a valid value looks like; may be empty.
    pub detail: String,
}

impl FieldError {
    fn with(
        kind: FieldErrorKind,
        path: impl ToString,
        bad: Option<Value>,
        detail: impl Into<String>,
    ) -> Self {
        Self { kind, path: path.to_string(), bad_value: bad, detail: detail.into() }
    }

    /// A required value is missing.
    pub fn required(path: impl ToString, detail: impl Into<String>) -> Self {
        Self::with(FieldErrorKind::Required, path, None, detail)
    }

    /// The value is malformed.
    pub fn invalid(path: impl ToString, value: impl Into<Value>, detail: impl Into<String>) -> Self {
        Self::with(FieldErrorKind::Invalid, path, Some(value.into()), detail)
    }

    /// The value does not have the type of the schema.
    pub fn type_invalid(path: impl ToString, value: impl Into<Value>, detail: impl Into<String>) -> Self {
        Self::with(FieldErrorKind::TypeInvalid, path, Some(value.into()), detail)
    }

    /// The value is not one of `supported`, which the message lists.
    pub fn not_supported<S: AsRef<str>>(
        path: impl ToString,
        value: impl Into<Value>,
        supported: impl IntoIterator<Item = S>,
    ) -> Self {
        let known: Vec<String> = supported.into_iter().map(|value| quote(value.as_ref())).collect();
        let detail =
            if known.is_empty() { String::new() } else { format!("supported values: {}", known.join(", ")) };
        Self::with(FieldErrorKind::NotSupported, path, Some(value.into()), detail)
    }

    /// The value must be unique and occurs twice.
    pub fn duplicate(path: impl ToString, value: impl Into<Value>) -> Self {
        Self::with(FieldErrorKind::Duplicate, path, Some(value.into()), "")
    }

    /// The value is valid but not permitted in this place or state.
    pub fn forbidden(path: impl ToString, detail: impl Into<String>) -> Self {
        Self::with(FieldErrorKind::Forbidden, path, None, detail)
    }

    /// The value has more than `max_bytes`.
    pub fn too_long(path: impl ToString, max_bytes: usize) -> Self {
        let unit = if max_bytes == 1 { "byte" } else { "bytes" };
        Self::with(FieldErrorKind::TooLong, path, None, format!("may not be more than {max_bytes} {unit}"))
    }

    /// The list has more than `max` items.
    pub fn too_many(path: impl ToString, actual: usize, max: usize) -> Self {
        let unit = if max == 1 { "item" } else { "items" };
        Self::with(
            FieldErrorKind::TooMany,
            path,
            Some(Value::from(actual)),
            format!("must have at most {max} {unit}"),
        )
    }

    /// The value refers to something that does not exist.
    pub fn not_found(path: impl ToString, value: impl Into<Value>) -> Self {
        Self::with(FieldErrorKind::NotFound, path, Some(value.into()), "")
    }

    /// The error without its path: the message of a cause in a Status.
    pub fn body(&self) -> String {
        let mut text = self.kind.text().to_owned();
        if let (Some(value), true) = (&self.bad_value, self.shows_value()) {
            text.push_str(": ");
            text.push_str(&shortened(shown(value)));
        }
        if !self.detail.is_empty() {
            text.push_str(": ");
            text.push_str(&self.detail);
        }
        text
    }

    fn shows_value(&self) -> bool {
        !matches!(
            self.kind,
            FieldErrorKind::Required
                | FieldErrorKind::Forbidden
                | FieldErrorKind::TooLong
                | FieldErrorKind::TooShort
                | FieldErrorKind::Internal
        )
    }
}

impl fmt::Display for FieldError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path, self.body())
    }
}

impl std::error::Error for FieldError {}

/// All errors as one text: a single error as it is, several as `[a, b]`, each distinct text once.
pub fn aggregate(errors: &[FieldError]) -> String {
    let mut seen = BTreeSet::new();
    let texts: Vec<String> =
        errors.iter().map(ToString::to_string).filter(|text| seen.insert(text.clone())).collect();
    match texts.as_slice() {
        [] => String::new(),
        [one] => one.clone(),
        several => format!("[{}]", several.join(", ")),
    }
}

/// A value as Go prints it in an error: strings quoted, numbers and booleans plain, everything else as JSON.
fn shown(value: &Value) -> String {
    match value {
        Value::String(text) => quote(text),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => {
            value.to_string().replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026")
        }
    }
}

fn shortened(text: String) -> String {
    if text.len() <= MAX_SHOWN {
        return text;
    }
    let (start, rest) = text.split_at(text.floor_char_boundary(MAX_SHOWN));
    format!("{start}... ({} more bytes)", rest.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn paths_print_as_upstream_prints_them() {
        let root = Path::root();
        let spec = root.child("spec");
        let ports = spec.child("ports");
        let port = ports.index(2);
        assert_eq!(port.child("port").to_string(), "spec.ports[2].port");
        let labels = Path::new("metadata");
        let labels = labels.child("labels");
        assert_eq!(labels.key("a/b").to_string(), "metadata.labels[a/b]");
        assert_eq!(Path::root().to_string(), "<nil>");
    }

    #[test]
    fn errors_have_the_words_clients_match() {
        let cases = [
            (FieldError::required("spec.x", ""), "spec.x: Required value"),
            (FieldError::invalid("a", "b", "too odd"), r#"a: Invalid value: "b": too odd"#),
            (FieldError::invalid("a", 5, ""), "a: Invalid value: 5"),
            (
                FieldError::invalid("a", json!({"k": "<v>"}), "no"),
                r#"a: Invalid value: {"k":"\u003cv\u003e"}: no"#,
            ),
            (
                FieldError::not_supported("p", "x", ["TCP", "UDP"]),
                r#"p: Unsupported value: "x": supported values: "TCP", "UDP""#,
            ),
            (FieldError::duplicate("p", "x"), r#"p: Duplicate value: "x""#),
            (FieldError::forbidden("p", "no"), "p: Forbidden: no"),
            (FieldError::too_long("p", 253), "p: Too long: may not be more than 253 bytes"),
            (FieldError::too_many("p", 3, 1), "p: Too many: 3: must have at most 1 item"),
        ];
        for (error, text) in cases {
            assert_eq!(error.to_string(), text);
        }
    }

    #[test]
    fn a_huge_value_is_not_repeated_in_full() {
        let text = FieldError::invalid("a", "x".repeat(1 << 20), "too odd").to_string();
        assert!(text.len() < 1100 && text.ends_with("x... (1047554 more bytes): too odd"), "{text}");
        for value in [json!("é".repeat(1 << 16)), json!(vec![7; 1 << 16])] {
            assert!(FieldError::duplicate("a", value).to_string().len() < 1100);
        }
    }

    #[test]
    fn several_errors_stand_in_brackets_once_each() {
        let one = FieldError::required("a", "");
        let two = FieldError::required("b", "");
        assert_eq!(aggregate(std::slice::from_ref(&one)), "a: Required value");
        assert_eq!(aggregate(&[one.clone(), two, one]), "[a: Required value, b: Required value]");
    }
}
