//! Shares equal schemas and texts of one definition. Operators embed the PodSpec many times, and those copies are most
//! of their schemas.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use serde_json::{Map, Value};

use super::{Schema, SchemaRef};

/// The schemas and texts read so far. Schemas that differ only in their own description count as equal.
#[derive(Default)]
pub(super) struct Shared<'a> {
    schemas: BTreeMap<u64, (&'a Map<String, Value>, Arc<Schema>)>,
    texts: BTreeSet<Arc<str>>,
}

impl<'a> Shared<'a> {
    /// The shared copy of a text.
    pub(super) fn text(&mut self, text: &str) -> Arc<str> {
        if let Some(known) = self.texts.get(text) {
            return known.clone();
        }
        let text = Arc::<str>::from(text);
        self.texts.insert(text.clone());
        text
    }

    /// The schema that was read from an equal JSON schema before.
    pub(super) fn schema(&self, json: &Value) -> Option<Arc<Schema>> {
        let json = json.as_object()?;
        let (known, schema) = self.schemas.get(&print(json))?;
        said(known).eq(said(json)).then(|| schema.clone())
    }

    /// Remembers the schema that was read from `json`.
    pub(super) fn keep(&mut self, json: &'a Value, schema: &SchemaRef) {
        if let (Some(json), SchemaRef::Inline(schema)) = (json.as_object(), schema) {
            self.schemas.insert(print(json), (json, schema.clone()));
        }
    }
}

fn said(json: &Map<String, Value>) -> impl Iterator<Item = (&String, &Value)> {
    json.iter().filter(|(name, _)| *name != "description")
}

fn print(json: &Map<String, Value>) -> u64 {
    let mut hasher = DefaultHasher::new();
    said(json).for_each(|part| part.hash(&mut hasher));
    hasher.finish()
}
