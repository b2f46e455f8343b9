//! The values of the fields that selectors can name, read once for a revision of an object.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use bytes::Bytes;
use litek8s_machinery::json::Projection;
use litek8s_machinery::resource::Resource;
use litek8s_machinery::schema::{Schema, Type};
use litek8s_store::Object;
use serde_json::Value;

/// Follows each value. UTF-8 never has this byte.
const END: u8 = 0xff;

/// The selectable fields of a resource, other than name and namespace.
#[derive(Debug, Default)]
pub(crate) struct SelectableFields {
    fields: Vec<Field>,
    projection: Projection,
    /// A hash of `fields`: versions and definitions that select by the same fields share their entries.
    tag: u64,
}

#[derive(Debug, Hash)]
struct Field {
    label: Arc<str>,
    /// Where the field is found in the stored object: the first of these paths with a non-empty value.
    paths: Vec<Vec<String>>,
    /// The value that an absent field is compared as: the zero value of its Go type. Custom resources have none.
    absent: &'static str,
}

/// The values of one object's selectable fields.
#[derive(Clone, Copy)]
pub(crate) struct Values<'a>(&'a [u8]);

impl<'a> Values<'a> {
    /// The values in the order of their indices.
    pub(crate) fn iter(self) -> impl Iterator<Item = &'a [u8]> {
        self.0.split_inclusive(|byte| *byte == END).map(|value| &value[..value.len() - 1])
    }

    /// The value of the field with this [`SelectableFields::index`].
    pub(crate) fn get(self, index: usize) -> &'a [u8] {
        self.iter().nth(index).unwrap_or_default()
    }
}

impl SelectableFields {
    /// The fields of a resource.
    pub(crate) fn of(resource: &Resource) -> Self {
        let mut fields = Vec::new();
        for selector in &resource.field_selectors {
            let split =
                |path: &Arc<str>| path.trim_start_matches('.').split('.').map(str::to_owned).collect();
            let paths: Vec<Vec<String>> = selector.paths.iter().map(split).collect();
            let absent = paths
                .first()
                .filter(|_| !resource.custom)
                .map_or("", |path| zero_value(resource.schema.get(), path));
            let paths = paths.into_iter().map(|path| as_stored(resource, path)).collect();
            fields.push(Field { label: selector.label.clone(), paths, absent });
        }
        let mut projection = Projection::default();
        for path in fields.iter().flat_map(|field| &field.paths) {
            projection
                .keep(path.iter().map(String::as_str).take_while(|step| step.parse::<usize>().is_err()));
        }
        let mut hasher = DefaultHasher::new();
        fields.hash(&mut hasher);
        Self { fields, projection, tag: hasher.finish() }
    }

    /// The position of a field among the [`Values`].
    pub(crate) fn index(&self, label: &str) -> Option<usize> {
        self.fields.iter().position(|field| *field.label == *label)
    }

    /// Calls `read` with the values of an object.
    pub(crate) fn read<T>(&self, object: &Arc<Object>, mut read: impl FnMut(Values<'_>) -> T) -> T {
        object.derived.read(self.tag, |values| read(Values(values))).unwrap_or_else(|| {
            let values = self.extract(&object.json);
            super::insert(object, self.tag, &values);
            read(Values(&values))
        })
    }

    /// Calls `read` with the values in the JSON of an object as it is served.
    pub(crate) fn read_json<T>(&self, json: &[u8], read: impl FnOnce(Values<'_>) -> T) -> T {
        read(Values(&self.extract(json)))
    }

    fn extract(&self, json: &[u8]) -> Bytes {
        let object = self.projection.parse(json).unwrap_or_default();
        let mut values = Vec::new();
        for field in &self.fields {
            let found = field.paths.iter().filter_map(|path| text_at(&object, path)).find(|t| !t.is_empty());
            values.extend_from_slice(found.as_deref().unwrap_or(field.absent).as_bytes());
            values.push(END);
        }
        values.into_boxed_slice().into()
    }
}

/// The path of a field in the stored object, which can be of another kind with renamed fields.
fn as_stored(resource: &Resource, mut path: Vec<String>) -> Vec<String> {
    let renames = resource.stored.as_ref().map_or(&[][..], |stored| &stored.renames);
    if let Some(first) = path.first_mut()
        && let Some((_, stored)) = renames.iter().find(|(shown, _)| **shown == **first)
    {
        *first = stored.to_string();
    }
    path
}

/// The scalar at a path, as text.
fn text_at(object: &Value, path: &[String]) -> Option<String> {
    let found = path.iter().try_fold(object, |at, step| match at.as_array() {
        Some(items) => items.get(step.parse::<usize>().ok()?),
        None => at.get(step),
    });
    match found? {
        Value::String(text) => Some(text.clone()),
        Value::Bool(flag) => Some(flag.to_string()),
        Value::Number(number) => Some(number.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

fn zero_value(schema: &Schema, path: &[String]) -> &'static str {
    let found = path.iter().try_fold(schema, |at, step| at.field(step).or_else(|| at.item()));
    match found.map(|s| s.ty) {
        Some(Type::Boolean) => "false",
        Some(Type::Integer | Type::Number) => "0",
        Some(Type::Any | Type::String | Type::Object | Type::Array | Type::IntOrString) | None => "",
    }
}
