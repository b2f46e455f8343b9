//! Applies the JSON patch of a mutating webhook to the object.

use std::sync::Arc;

use litek8s_machinery::patch;
use litek8s_machinery::status::Status;
use serde_json::Value;

use super::super::attributes::{Attributes, Operation, converted};
use crate::admission::ServedResource;
use crate::decoding::refine;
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
        refine(attributes.served.resource(), &mut patched)?;
    }
    let changed = patched != *object;
    *object = patched;
    Ok(changed)
}
