//! Type checking of ValidatingAdmissionPolicies: finds fields that the matched kinds do not have, and operators whose
//! operand types do not match. The results are warnings in the policy's status, since the policy may be right for other
//! kinds.

use std::sync::Arc;

use litek8s_cel::Program;
use litek8s_machinery::object::metadata;
use serde_json::{Value, json};

use super::super::expressions::{NAMES_AND_PARAMS, compiling};
use super::definition::Head;
use crate::admission::{Catalog, ServedResource};

/// The most kinds that a policy is checked against, as in kube-apiserver.
const MAX_KINDS: usize = 10;

/// Writes the warnings into the status, with the generation that they are about.
pub(crate) fn observe(catalog: &dyn Catalog, policy: &mut Value, generation: i64) {
    let warnings = warnings(catalog, &policy["spec"]);
    let status = metadata::object(policy, "status");
    status["observedGeneration"] = json!(generation);
    status["typeChecking"] =
        if warnings.is_empty() { json!({}) } else { json!({"expressionWarnings": warnings}) };
}

fn warnings(catalog: &dyn Catalog, spec: &Value) -> Vec<Value> {
    let kinds = kinds(catalog, spec);
    let expressions = expressions(spec);
    let checked = compiling(|| {
        let head = Head::compile(spec).map_err(|error| error.body())?;
        let told = expressions.iter().map(|(path, text)| {
            let found = kinds.iter().filter_map(|kind| {
                let error = confused(kind, text, &head)?;
                Some(format!("{}, Kind={}: {error}", kind.api_version(), kind.resource().kind))
            });
            (path, found.collect::<Vec<_>>().join("\n"))
        });
        let told = told.filter(|(_, warning)| !warning.is_empty());
        Ok(told.map(|(path, warning)| json!({"fieldRef": path, "warning": warning})).collect())
    });
    // Validation rejects expressions that cannot be compiled, with the reason.
    checked.unwrap_or_default()
}

fn confused(kind: &Arc<dyn ServedResource>, text: &str, head: &Head) -> Option<String> {
    let schema = kind.resource().schema.get();
    let names = NAMES_AND_PARAMS.map(|name| (name, matches!(name, "object" | "oldObject").then_some(schema)));
    Program::confused(text, &names, &head.variables).err().map(|error| error.to_string())
}

/// The kinds that the policy matches by name, without wildcards.
fn kinds(catalog: &dyn Catalog, spec: &Value) -> Vec<Arc<dyn ServedResource>> {
    let mut kinds: Vec<Arc<dyn ServedResource>> = Vec::new();
    for rule in spec["matchConstraints"]["resourceRules"].as_array().into_iter().flatten() {
        let words = |field: &str| rule[field].as_array().into_iter().flatten().filter_map(Value::as_str);
        for (group, version) in words("apiGroups").flat_map(|g| words("apiVersions").map(move |v| (g, v))) {
            for plural in words("resources") {
                let Some(served) = catalog.by_resource(group, version, plural) else { continue };
                if kinds.len() < MAX_KINDS && !kinds.iter().any(|known| Arc::ptr_eq(known, &served)) {
                    kinds.push(served);
                }
            }
        }
    }
    kinds
}

/// The expressions to check, with their paths.
fn expressions(spec: &Value) -> Vec<(String, &str)> {
    let mut found = Vec::new();
    for (index, validation) in spec["validations"].as_array().into_iter().flatten().enumerate() {
        for field in ["expression", "messageExpression"] {
            let text = validation[field].as_str().filter(|text| !text.is_empty());
            found.extend(text.map(|text| (format!("spec.validations[{index}].{field}"), text)));
        }
    }
    found
}
