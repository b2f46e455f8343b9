//! Finds every value of a built-in type in an object. A status is accepted as written unless a rule of its kind looks
//! at it, and the object's metadata and the schemas in a CustomResourceDefinition have rules of their own.

use serde_json::Value;

use super::{Field, check};
use crate::field::Path;
use crate::schema::{Schema, SchemaRef, TypeName};

/// Called for each value of a built-in type. Returning false ends the walk.
type Visit<'v> = dyn FnMut(TypeName, Field<'_, '_>) -> bool + 'v;

/// Visits an object and every value in it that has a built-in type, outer ones first. Its fields that are
/// `skipped` are not entered.
pub(super) fn types(ty: TypeName, object: Field, skipped: &[&str], visit: &mut Visit<'_>) {
    if visit(ty, object) {
        walk(ty.schema(), object, skipped, visit);
    }
}

/// [`types`] for callers that report no errors.
pub(crate) fn each_type(
    ty: TypeName,
    object: &Value,
    visit: &mut dyn FnMut(TypeName, &Value, &Path<'_>) -> bool,
) {
    check(object, None, |object| {
        types(ty, object, &["metadata"], &mut |ty, field| visit(ty, field.value(), field.path()))
    });
}

fn walk(schema: &Schema, field: Field, skipped: &[&str], visit: &mut Visit<'_>) -> bool {
    match field.value() {
        Value::Object(fields) => {
            fields.iter().filter(|(_, value)| value.is_object() || value.is_array()).all(|(name, value)| {
                let is_skipped =
                    matches!(name.as_str(), "status" | "openAPIV3Schema") || skipped.contains(&name.as_str());
                match schema.property(name) {
                    Some(property) => is_skipped || enter(&property.schema, field.child(name, value), visit),
                    None => schema.additional.as_ref().is_none_or(|of| enter(of, field.key(name), visit)),
                }
            })
        }
        Value::Array(_) => {
            schema.items.as_ref().is_none_or(|of| field.items().all(|item| enter(of, item, visit)))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => true,
    }
}

fn enter(schema: &SchemaRef, field: Field, visit: &mut Visit<'_>) -> bool {
    let here = match schema {
        SchemaRef::Type(ty) if field.value().is_object() => inlined(*ty, field, visit),
        SchemaRef::Type(_) | SchemaRef::Inline(_) => true,
    };
    here && walk(schema.get(), field, &[], visit)
}

/// Visits a value as its type, and as the types whose fields are inline in it.
fn inlined(ty: TypeName, field: Field, visit: &mut Visit<'_>) -> bool {
    visit(ty, field) && ty.schema().inlined.iter().all(|inner| inlined(inner.ty, field, visit))
}
