//! DaemonSets: the generation of the pod template, which is counted in an annotation since the field was removed from
//! the spec.

use litek8s_machinery::object::metadata;
use litek8s_workloads::TEMPLATE_GENERATION;
use serde_json::Value;

use super::{Strategy, WriteContext};
use crate::response::Failure;

/// The behaviour of DaemonSets.
pub(super) struct DaemonSet;

impl Strategy for DaemonSet {
    fn prepare_create(&self, _: &WriteContext<'_>, object: &mut Value) -> Result<(), Failure> {
        annotate(object, 1);
        Ok(())
    }

    fn prepare_update(&self, cx: &WriteContext<'_>, object: &mut Value, old: &Value) -> Result<(), Failure> {
        if cx.subresource.is_empty() {
            let changed = object["spec"]["template"] != old["spec"]["template"];
            annotate(object, generation(old) + i64::from(changed));
        }
        Ok(())
    }
}

/// The template generation of an object; 1 if it has no annotation.
fn generation(object: &Value) -> i64 {
    let annotations = metadata::field(object, "annotations");
    annotations.and_then(|all| all[TEMPLATE_GENERATION].as_str()?.parse().ok()).unwrap_or(1)
}

fn annotate(object: &mut Value, generation: i64) {
    let annotations = metadata::object(metadata::object(object, "metadata"), "annotations");
    annotations[TEMPLATE_GENERATION] = Value::from(generation.to_string());
}
