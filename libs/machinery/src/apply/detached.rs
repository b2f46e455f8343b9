//! `managedFields` as text beside their object. They have more values than all the rest of it, and most writes neither
//! set them nor show them to anybody before they are stored.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::compare::{Comparison, compare};
use super::{Writer, created, managed_fields, ownership, put_managed_fields, take_managed_fields};
use crate::json::{self, Scanner, write};
use crate::managed::{MAX_UPDATE_MANAGERS, Managers, OwnerId};
use crate::schema::Schema;

const FIELD: &str = "managedFields";

/// The JSON of `metadata.managedFields`, for an object whose tree lacks them. The results are those of
/// [`super::update_managed`], provided that the schema has not changed since the object was stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DetachedManagers(Option<Vec<u8>>);

/// For each manager, the text below those top-level keys of its `fieldsV1` that were not parsed.
type Unparsed<'a> = BTreeMap<OwnerId, BTreeMap<String, &'a str>>;

impl DetachedManagers {
    /// The managers of a new object; `None` if it names some itself, or is written through a subresource.
    pub fn created(schema: &Schema, object: &Value, writer: &Writer<'_>) -> Option<Self> {
        (managed_fields(object).is_none() && writer.subresource.is_empty())
            .then(|| Self(created::managed_fields(schema, object, writer)))
    }

    /// Parses a stored object, except for its managers. `None` if the text is not such an object.
    pub fn split(json: &[u8]) -> Option<(Value, Self)> {
        let mut text = None;
        let mut of_metadata = |scanner: &mut Scanner<'_>, name: &str| {
            if name != FIELD {
                return scanner.value();
            }
            text = Some(scanner.skip()?.into());
            Some(Value::Null)
        };
        let mut object = Scanner::new(json)?.object(|scanner, name| match name {
            "metadata" => scanner.object(&mut of_metadata),
            _ => scanner.value(),
        })?;
        take_managed_fields(&mut object);
        Some((object, Self(text)))
    }

    /// The managers after an update that turned `live` into `new`. Only what they own in the top-level fields that
    /// differ is parsed.
    #[must_use]
    pub fn updated(&self, schema: &Schema, live: &Value, new: &Value, writer: &Writer<'_>) -> Self {
        let changes = compare(schema, live, new).filtered(writer);
        let (list, unparsed) = self.outline(&changes).unwrap_or_else(|| (self.parse(), Unparsed::new()));
        let managers = Managers::decode(Some(&list)).unwrap_or_default();
        if managers.owners.is_empty() {
            return Self(None);
        }
        let mut managers = ownership::after_update(schema, changes, managers, writer);
        managers.cap_updates();
        let Some(Value::Array(entries)) = managers.encode() else { return Self(None) };
        let mut out = Vec::with_capacity(self.0.as_ref().map_or(0, Vec::len) + 1024);
        write::sequence(&mut out, *b"[]", &entries, |out, entry| write_entry(out, entry, &unparsed));
        Self(Some(out))
    }

    /// The list, with `{}` below the top-level fields that `changes` do not touch. `None` if all of it has to be parsed.
    fn outline(&self, changes: &Comparison) -> Option<(Value, Unparsed<'_>)> {
        let mut unparsed = Unparsed::new();
        let list = Scanner::new(self.0.as_ref()?)?.array(|scanner| {
            let mut texts = BTreeMap::new();
            let entry = scanner.object(|scanner, name| match name {
                "fieldsV1" => scanner.object(|scanner, key| {
                    if changes.touches(key.strip_prefix("f:")?) {
                        return scanner.value();
                    }
                    texts.insert(key.to_owned(), scanner.skip()?);
                    Some(Value::Object(Map::new()))
                }),
                _ => scanner.value(),
            })?;
            unparsed.insert(OwnerId::of_entry(&entry, 0).ok()?, texts);
            Some(entry)
        })?;
        // With one more manager, any of them may be merged into another.
        (unparsed.len() < MAX_UPDATE_MANAGERS).then_some((list, unparsed))
    }

    /// The list; `null` if there is none.
    pub fn parse(&self) -> Value {
        self.0.as_deref().and_then(json::parse).unwrap_or_default()
    }

    /// Puts the list into the object's metadata.
    pub fn attach(&self, object: &mut Value) {
        put_managed_fields(object, Some(self.parse()).filter(|list| !list.is_null()));
    }

    /// What [`json::to_vec`] makes of the object after [`Self::attach`]. The object must have metadata.
    pub fn to_vec(&self, object: &Value) -> Vec<u8> {
        let (Some(text), Value::Object(fields)) = (&self.0, object) else { return json::to_vec(object) };
        let mut out = Vec::with_capacity(2 * text.len() + 1024);
        write::object(&mut out, fields, |out, name, value| {
            let ("metadata", Value::Object(metadata)) = (name, value) else {
                return write::write(out, value);
            };
            let all = metadata.iter().map(|(name, value)| (name.as_str(), Some(value)));
            let before = all.clone().take_while(|(name, _)| *name < FIELD);
            let fields = before.chain([(FIELD, None)]).chain(all.skip_while(|(name, _)| *name <= FIELD));
            write::object(out, fields, |out, _, value| match value {
                Some(value) => write::write(out, value),
                None => out.extend_from_slice(text),
            });
        });
        out
    }
}

fn write_entry(out: &mut Vec<u8>, entry: &Value, unparsed: &Unparsed<'_>) {
    let texts = OwnerId::of_entry(entry, 0).ok().and_then(|owner| unparsed.get(&owner));
    let (Some(texts), Value::Object(fields)) = (texts, entry) else { return write::write(out, entry) };
    write::object(out, fields, |out, name, value| {
        let ("fieldsV1", Value::Object(keys)) = (name, value) else { return write::write(out, value) };
        write::object(out, keys, |out, key, below| match texts.get(key) {
            Some(text) => out.extend_from_slice(text.as_bytes()),
            None => write::write(out, below),
        });
    });
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::super::update_managed;
    use super::*;
    use crate::json::tests::Generator;
    use crate::schema::TypeName;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        /// Among the writers are enough for the oldest to be merged.
        #[test]
        fn the_stored_text_is_that_of_an_update_of_the_tree(
            seed: [u8; 32],
            steps in prop::collection::vec((0..14_u8, 0..6_u8), 40),
        ) {
            let (schema, mut generator) = (TypeName::find("core/v1.Pod").unwrap().schema(), Generator::well_typed(seed));
            let now = jiff::Timestamp::UNIX_EPOCH;
            let creator = Writer { manager: "0", subresource: "", api_version: "v1", has_status: true, now };
            let mut live = json!({"metadata": {"name": "a", "labels": {"a": "b"}}, "spec": {"nodeName": "n"}});
            update_managed(schema, None, &mut live, &creator);
            for (second, (manager, step)) in (1..).zip(steps) {
                let (manager, mut new) = (manager.to_string(), live.clone());
                let now = jiff::Timestamp::from_second(second).unwrap();
                let subresource = if step == 0 { "status" } else { "" };
                let writer = Writer { manager: &manager, subresource, now, ..creator };
                match step {
                    0 => new["status"] = generator.object(schema.field("status").unwrap(), 3),
                    1 => new["spec"] = generator.object(schema.field("spec").unwrap(), 3),
                    2 => _ = new.as_object_mut().unwrap().remove("spec"),
                    _ => new["metadata"]["labels"][&manager] = step.to_string().into(),
                }
                let (old, managers) = DetachedManagers::split(&json::to_vec(&live)).unwrap();
                let (bare, _) = DetachedManagers::split(&json::to_vec(&new)).unwrap();
                let text = managers.updated(schema, &old, &bare, &writer).to_vec(&bare);
                update_managed(schema, Some(&live), &mut new, &writer);
                prop_assert_eq!(String::from_utf8(text).unwrap(), new.to_string());
                live = new;
            }
        }
    }

    #[test]
    fn an_object_without_readable_managers_stays_untracked() {
        let now = jiff::Timestamp::UNIX_EPOCH;
        let writer = Writer { manager: "m", subresource: "", api_version: "v1", has_status: false, now };
        for metadata in
            [json!({}), json!({FIELD: null}), json!({FIELD: []}), json!({FIELD: [{"fieldsV1": 1}]})]
        {
            let (live, managers) =
                DetachedManagers::split(&json::to_vec(&json!({"metadata": metadata}))).unwrap();
            let new = json!({"metadata": {}, "spec": 1});
            assert_eq!(
                managers.updated(Schema::anything(), &live, &new, &writer).to_vec(&new),
                json::to_vec(&new)
            );
        }
    }
}
