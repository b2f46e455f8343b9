//! Assembles a document from parts that are JSON text already. As one parsed value, a large document would take twenty
//! times its length in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;

use super::dialect::Dialect;
use super::paths;
use super::schemas::Schemas;
use super::writer::Writer;
use crate::resource::Resource;

/// JSON texts by the name of their path or schema.
pub(super) type Texts = BTreeMap<String, String>;

/// The paths and schemas of a document.
pub(super) struct Parts {
    pub(super) paths: Texts,
    pub(super) schemas: Texts,
}

impl Parts {
    /// The paths of the resources, and the schemas that they refer to directly or indirectly.
    pub(super) fn of<'a>(resources: impl IntoIterator<Item = &'a Arc<Resource>>, dialect: Dialect) -> Self {
        let mut schemas = Schemas::new(dialect);
        let mut paths = Texts::new();
        for resource in resources {
            schemas.add_resource(resource);
            paths.extend(paths::of(resource, dialect));
        }
        Self { paths, schemas: schemas.finish() }
    }
}

/// A field of a document.
pub(super) enum Section<'a> {
    Value(Value),
    Texts(&'a Texts),
    Object(Vec<(&'static str, Section<'a>)>),
}

/// The document with these fields, as JSON.
pub(super) fn json(sections: &[(&'static str, Section<'_>)]) -> Vec<u8> {
    Writer::text_with_capacity(length(sections), |out| fields(out, sections)).into_bytes()
}

/// An estimate of the bytes of the fields, so that a large document is not moved while it is written.
fn length(sections: &[(&'static str, Section<'_>)]) -> usize {
    let of_section = |section: &Section<'_>| match section {
        Section::Value(_) => 0,
        Section::Texts(texts) => texts.iter().map(|(name, text)| name.len() + text.len() + 4).sum(),
        Section::Object(sections) => length(sections),
    };
    sections.iter().map(|(_, section)| 256 + of_section(section)).sum()
}

fn fields(out: &mut Writer, sections: &[(&'static str, Section<'_>)]) {
    for (name, section) in sections {
        let out = out.key(name);
        match section {
            Section::Value(value) => out.value(value),
            Section::Object(sections) => out.object(|out| fields(out, sections)),
            Section::Texts(texts) => out.object(|out| {
                for (name, text) in *texts {
                    out.name(name).raw(text);
                }
            }),
        }
    }
}
