//! Applies the JSON patch of a mutating webhook to the object.

use std::sync::Arc;

use litek8s_machinery::status::Status;
use litek8s_machinery::{patch, validate};
use serde_json::Value;

use super::super::attributes::{Attributes, Operation, converted};
use crate::admission::ServedResource;
use crate::decoding::{refine, settle_fields};
use crate::response::Failure;

/// Applies a JSON patch to the object in the version that the webhook saw, and converts the result back. Returns
/// whether the object changed.
pub(super) fn apply(
    attributes: &Attributes<'_>,
    served: &Arc<dyn ServedResource>,
    object: &mut Value,
    patch: &Value,
) -> Result<bool, Failure> {
    let seen = converted(object, attributes.served, served)?;
    let patched = patch::json(&seen, patch).map_err(|status| Status::internal(status.message))?;
    let mut patched = converted(&patched, served, attributes.served)?.into_owned();
    if !patched.is_object() {
        return Err(Status::internal("the patch of a webhook leaves no object"));
    }
    // Stream options are not objects of the resource, so its schema does not apply to them.
    if attributes.operation != Operation::Connect {
        let resource = attributes.served.resource();
        // The body of a subresource can be of another kind, such as a Scale or a Binding.
        let other = resource.subresource(attributes.cx.subresource).filter(|sub| sub.kind != resource.kind);
        match other
            .filter(|sub| object["kind"] == *sub.kind)
            .and_then(|sub| Some((sub, sub.schema?.schema())))
        {
            Some((sub, schema)) => {
                validate::well_typed(schema, &sub.kind, &sub.version, &patched)?;
                settle_fields(schema, false, &mut patched)?;
            }
            None => refine(resource, &mut patched)?,
        }
    }
    let changed = patched != *object;
    *object = patched;
    Ok(changed)
}
