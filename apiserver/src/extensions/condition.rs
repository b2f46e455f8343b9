//! The generation that the status of a CustomResourceDefinition has observed.

use litek8s_machinery::object::metadata;
use serde_json::{Value, json};

/// Sets `observedGeneration` in the status and in the conditions that this server maintains.
pub(super) fn observe(object: &mut Value, generation: i64) {
    const OURS: [&str; 4] = ["NamesAccepted", "Established", "NonStructuralSchema", "Terminating"];
    let status = metadata::object(object, "status");
    status["observedGeneration"] = json!(generation);
    for condition in status["conditions"].as_array_mut().into_iter().flatten() {
        if condition["type"].as_str().is_some_and(|ty| OURS.contains(&ty)) {
            condition["observedGeneration"] = json!(generation);
        }
    }
}
