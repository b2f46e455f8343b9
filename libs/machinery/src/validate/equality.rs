//! Equality of values of a built-in type, as Go compares its structs. An optional struct that is empty is not an absent
//! one: `labelSelector: {}` selects everything, and no selector selects nothing.

use serde_json::Value;

use super::{Field, same};
use crate::schema::{Property, Schema, TypeName};

/// Whether two values of the type `ty`, such as `core/v1.PodSpec`, are the [`same`] and have the same optional structs.
pub fn same_as(ty: &str, new: &Value, old: &Value) -> bool {
    same(new, old) && TypeName::find(ty).is_none_or(|ty| same_structs(ty.schema(), new, old))
}

impl Field<'_, '_> {
    /// Whether this is an update that changes a field of this value, whose type is `ty`. The name may be dotted.
    pub(super) fn changes(&self, ty: &str, name: &str) -> bool {
        let field = self.get(name);
        let Some(old) = field.old().filter(|old| *old != field.value()) else { return false };
        field.changed() || property(ty, name).is_some_and(|of| !same_presence(of, field.value(), old))
    }
}

fn property(ty: &str, name: &str) -> Option<&'static Property> {
    let mut names = name.split('.');
    let last = names.next_back()?;
    names.try_fold(TypeName::find(ty)?.schema(), |of, name| of.field(name))?.property(last)
}

fn same_presence(property: &Property, new: &Value, old: &Value) -> bool {
    let schema = property.schema.get();
    // A struct that is not optional has the default `{}`.
    let is_optional_struct = !schema.properties.is_empty() && property.default().is_none();
    (!is_optional_struct || new.is_null() == old.is_null()) && same_structs(schema, new, old)
}

fn same_structs(schema: &Schema, new: &Value, old: &Value) -> bool {
    if new == old {
        return true;
    }
    if let (Some(of), Value::Array(new), Value::Array(old)) = (schema.item(), new, old) {
        return new.iter().zip(old).all(|(new, old)| same_structs(of, new, old));
    }
    // Free-form JSON is compared as it is.
    !schema.preserve_unknown
        && schema.properties.iter().all(|(name, of)| same_presence(of, &new[&**name], &old[&**name]))
}
