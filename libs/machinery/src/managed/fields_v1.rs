//! `fieldsV1`, the JSON form of a field set: nested objects with the keys `f:NAME`, `k:{KEYS}`, `v:VALUE`, `i:INDEX`
//! and `.`.

use serde::Serializer;
use serde_json::{Map, Value};

use super::{EntryError, FieldSet, PathElement};

/// The key of a field.
pub(crate) fn field_key(name: &str) -> String {
    String::with_capacity(2 + name.len()) + "f:" + name
}

impl PathElement {
    pub(crate) fn to_key(&self) -> String {
        match self {
            PathElement::Field(name) => field_key(name),
            PathElement::Key(fields) => {
                let mut key = Vec::with_capacity(64);
                key.extend_from_slice(b"k:");
                // Writing into a vector cannot fail.
                _ = serde_json::Serializer::new(&mut key)
                    .collect_map(fields.iter().map(|(name, value)| (name, value)));
                String::from_utf8(key).unwrap_or_default()
            }
            PathElement::Value(value) => format!("v:{value}"),
            PathElement::Index(index) => format!("i:{index}"),
        }
    }

    /// `None` for a kind of path element that this version does not know; such elements are dropped.
    fn from_key(key: &str) -> Result<Option<Self>, EntryError> {
        let malformed = || EntryError(format!("invalid path element {key:?}"));
        let Some((kind, text)) = key.split_once(':') else {
            return Err(EntryError(format!("missing colon: {key}")));
        };
        Ok(Some(match kind {
            "f" => PathElement::Field(text.to_owned()),
            "v" => PathElement::Value(serde_json::from_str(text).map_err(|_| malformed())?),
            "i" => PathElement::Index(text.parse().map_err(|_| malformed())?),
            "k" => {
                let fields: Map<String, Value> = serde_json::from_str(text).map_err(|_| malformed())?;
                PathElement::Key(fields.into_iter().collect())
            }
            _ => return Ok(None),
        }))
    }
}

impl FieldSet {
    /// The set as a `fieldsV1` object.
    pub fn to_json(&self) -> Value {
        Value::Object(self.encode(false))
    }

    /// The fields of its `fieldsV1` object. `is_member` says whether the value that it describes is owned itself.
    pub(crate) fn encode(&self, is_member: bool) -> Map<String, Value> {
        let mut fields = Map::new();
        if is_member && !self.is_empty() {
            fields.insert(".".to_owned(), Value::Object(Map::new()));
        }
        for member in self.members().iter().filter(|m| self.below(m).is_none()) {
            fields.insert(member.to_key(), Value::Object(Map::new()));
        }
        for (element, child) in self.children() {
            fields.insert(element.to_key(), Value::Object(child.encode(self.members().contains(element))));
        }
        fields
    }

    /// False only if this set and a `fieldsV1` object have no member in common. The elements of a list are not told apart.
    pub(crate) fn may_overlap(&self, fields: &Value) -> bool {
        let holds_at = |element: &PathElement, test: &dyn Fn(&Value) -> bool| {
            !matches!(element, PathElement::Field(_)) || fields.get(element.to_key()).is_some_and(test)
        };
        self.members().iter().any(|member| holds_at(member, &|_| true))
            || self
                .children()
                .iter()
                .any(|(element, child)| holds_at(element, &|below| child.may_overlap(below)))
    }

    /// Parses a `fieldsV1` object.
    pub fn from_json(value: &Value) -> Result<Self, EntryError> {
        let Value::Object(fields) = value else {
            return Err(EntryError("fieldsV1 must be an object".to_owned()));
        };
        let mut set = FieldSet::default();
        for (key, below) in fields.iter().filter(|(key, _)| *key != ".") {
            let Some(element) = PathElement::from_key(key)? else { continue };
            let child = FieldSet::from_json(below)?;
            if child.is_empty() {
                set.put_member(element);
                continue;
            }
            if below.get(".").is_some() {
                set.put_member(element.clone());
            }
            set.put_child(element, child);
        }
        Ok(set)
    }
}
