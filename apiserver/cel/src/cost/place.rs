//! Schema positions, and the size limits of the values there. Where the schema sets no limit, the size is that of the
//! largest value that fits into a request.

use std::cell::RefCell;
use std::collections::BTreeMap;

use litek8s_machinery::schema::{Constraints, Schema, SchemaRef, Type};
use serde_json::Value;

use super::kind::Kind;
use crate::value::escaped;

/// The largest request, in bytes. Upstream's estimates depend on this number, so it must not change with our own
/// limits.
pub(super) const REQUEST: u64 = 3 * 1024 * 1024;

/// A position in a schema.
#[derive(Debug, Clone, Copy)]
pub(super) enum Place<'a> {
    /// A value that this schema describes. A resource also has `apiVersion`, `kind` and `metadata`.
    Of { schema: &'a Schema, resource: bool },
    /// A string without limits.
    Text,
    /// The metadata of a resource: rules can read `name` and `generateName`.
    Metadata,
    /// The keys of a map.
    Key,
    /// A position that the schema does not describe.
    Nowhere,
}

/// A cache of computed minimum sizes; each computation walks the whole subtree.
#[derive(Debug, Default)]
pub(super) struct Known {
    smallest: RefCell<BTreeMap<(usize, bool), Option<u64>>>,
}

impl<'a> Place<'a> {
    pub(super) fn of(schema: &'a Schema) -> Self {
        Self::Of { schema, resource: schema.embedded_resource }
    }

    fn at(reference: &'a SchemaRef) -> Self {
        Self::of(reference.get())
    }

    pub(super) fn kind(self) -> Kind {
        let schema = match self {
            Self::Of { schema, .. } => schema,
            Self::Text | Self::Key => return Kind::Text,
            Self::Metadata => return Kind::Object,
            Self::Nowhere => return Kind::Dynamic,
        };
        match schema.ty {
            Type::Any | Type::IntOrString => Kind::Dynamic,
            Type::Boolean => Kind::Bool,
            Type::Integer => Kind::Int,
            Type::Number => Kind::Double,
            Type::Array => Kind::List,
            Type::Object if schema.additional.is_some() => Kind::Map,
            Type::Object => Kind::Object,
            Type::String => match schema.format.as_deref() {
                Some("byte") => Kind::Bytes,
                Some("duration") => Kind::Duration,
                Some("date" | "date-time") => Kind::Time,
                _ => Kind::Text,
            },
        }
    }

    /// The position of an object's field, by its (escaped) name in CEL.
    pub(super) fn field(self, name: &str) -> Self {
        let (schema, resource) = match self {
            Self::Of { schema, resource } => (schema, resource),
            Self::Metadata if matches!(name, "name" | "generateName") => return Self::Text,
            Self::Metadata | Self::Text | Self::Key | Self::Nowhere => return Self::Nowhere,
        };
        match name {
            "apiVersion" | "kind" if resource => return Self::Text,
            "metadata" if resource => return Self::metadata(schema),
            _ => {}
        }
        if schema.ty != Type::Object || schema.additional.is_some() {
            return Self::Nowhere;
        }
        let mut fields = schema.properties.iter();
        let found = fields.find(|(field, _)| escaped(field).is_some_and(|field| field == name));
        found.map_or(Self::Nowhere, |(_, property)| Self::at(&property.schema))
    }

    /// The position of `metadata`. Limits that a definition sets for names count only if it sets them for both `name`
    /// and `generateName`.
    fn metadata(schema: &'a Schema) -> Self {
        let Some(metadata) = schema.property("metadata").map(|property| property.schema.get()) else {
            return Self::Metadata;
        };
        // Properties from the definition have no protobuf field number, unlike those of the built-in ObjectMeta.
        let is_said = |name| metadata.property(name).is_some_and(|property| property.number == 0);
        if is_said("name") && is_said("generateName") { Self::of(metadata) } else { Self::Metadata }
    }

    /// The position of the elements of a list, or of the values of a map.
    pub(super) fn item(self) -> Self {
        let Self::Of { schema, .. } = self else { return Self::Nowhere };
        let of = if schema.ty == Type::Array { &schema.items } else { &schema.additional };
        of.as_ref().map_or(Self::Nowhere, Self::at)
    }

    /// The position of the keys of a map.
    pub(super) fn key(self) -> Self {
        if self.kind() == Kind::Map { Self::Key } else { Self::Nowhere }
    }

    /// The maximum number of characters, bytes, elements or entries; 0 for types without a size, `None` if it is
    /// unknown.
    pub(super) fn largest(self, known: &Known) -> Option<u64> {
        let schema = match self {
            Self::Of { schema, .. } => schema,
            Self::Text => return Some(REQUEST - 2),
            Self::Metadata | Self::Key => return Some(0),
            Self::Nowhere => return None,
        };
        let limits = schema.constraints.as_deref();
        let limit = |of: fn(&Constraints) -> Option<u64>| limits.and_then(of);
        // A UTF-8 character has up to four bytes.
        let text = || limit(|limits| limits.max_length).map(|length| length.saturating_mul(4));
        Some(match (schema.ty, self.kind()) {
            (Type::Any, _) => return None,
            (Type::IntOrString, _) => text().unwrap_or(REQUEST - 2),
            (_, Kind::List) => {
                let least = self.item().smallest(known)?;
                limit(|limits| limits.max_items).unwrap_or((REQUEST - 2) / (least + 1))
            }
            (_, Kind::Map) => {
                let least = self.item().smallest(known)?;
                limit(|limits| limits.max_properties).unwrap_or((REQUEST - 2) / (least + 6))
            }
            (_, Kind::Bytes) => limit(|limits| limits.max_length).unwrap_or(REQUEST - 2),
            (_, Kind::Time) if schema.format.as_deref() == Some("date") => 12,
            (_, Kind::Duration | Kind::Time) => 32,
            (_, Kind::Text) => text().or_else(|| longest(limits?)).unwrap_or(REQUEST - 2),
            _ => 0,
        })
    }

    /// The minimum size as JSON, in bytes; `None` for values that rules cannot access.
    pub(super) fn smallest(self, known: &Known) -> Option<u64> {
        let Self::Of { schema, resource } = self else { return Some(2) };
        let key = (std::ptr::from_ref(schema).addr(), resource);
        if let Some(found) = known.smallest.borrow().get(&key) {
            return *found;
        }
        let found = self.smallest_of(schema, known);
        known.smallest.borrow_mut().insert(key, found);
        found
    }

    fn smallest_of(self, schema: &'a Schema, known: &Known) -> Option<u64> {
        match self.kind() {
            Kind::Dynamic if schema.ty == Type::Any => None,
            Kind::Dynamic | Kind::Int | Kind::Double => Some(1),
            Kind::Bool => Some(4),
            Kind::Duration => Some(3),
            Kind::Time if schema.format.as_deref() == Some("date") => Some(12),
            Kind::Time => Some(21),
            Kind::List | Kind::Map => self.item().smallest(known).map(|_| 2),
            Kind::Object => {
                let fields = schema.required.iter().filter_map(|name| {
                    let property = schema.property(name).filter(|property| property.default().is_none())?;
                    let least = Place::at(&property.schema).smallest(known)?;
                    // Two quotes, a colon and a comma.
                    Some(
                        u64::try_from(name.len()).unwrap_or(u64::MAX).saturating_add(least).saturating_add(4),
                    )
                });
                Some(fields.fold(2, u64::saturating_add))
            }
            _ => Some(2),
        }
    }
}

/// The length of the longest string in the `enum`.
fn longest(limits: &Constraints) -> Option<u64> {
    let lengths = limits.enumeration.iter().filter_map(Value::as_str).map(str::len);
    let longest = lengths.max().unwrap_or(0);
    (!limits.enumeration.is_empty()).then(|| u64::try_from(longest).unwrap_or(u64::MAX))
}
