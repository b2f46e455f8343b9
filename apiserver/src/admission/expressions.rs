//! The variables that admission CEL expressions see, and `matchConditions`, which decide whether a policy or a
//! webhook is called.

use std::sync::Arc;

use kube_cel::cel::{Context, Value as Cel};
use litek8s_cel::authorizer::Check;
use litek8s_cel::dynamic::{REQUEST_RESOURCE, Variables, describe, exhausted};
use litek8s_cel::{OUT_OF_BUDGET, Program, on_large_stack, to_cel};
use litek8s_machinery::field::FieldError;
use serde_json::{Value, json};

use super::attributes::Attributes;
use super::authorizer::RequestAuthorizer;
use crate::admission::ServedResource;

/// The variables in scope of a webhook's match conditions and of a policy without parameters.
pub(super) const NAMES: [&str; 5] = ["object", "oldObject", "request", "authorizer", "namespaceObject"];
/// The variables in scope of a policy with `paramKind`.
pub(super) const NAMES_AND_PARAMS: [&str; 6] =
    ["object", "oldObject", "request", "authorizer", "namespaceObject", "params"];

/// One entry of `matchConditions`.
pub(super) struct Condition {
    name: String,
    text: String,
    program: Program,
}

/// The combined result of all match conditions.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// All conditions are true.
    Holds,
    /// At least one condition is false.
    Fails,
    /// No condition is false, but some could not be evaluated; holds their errors.
    Unknown(String),
}

/// Compiles `matchConditions`; the error is that of the first expression that does not compile.
pub(super) fn conditions(list: &Value, path: &str, names: &[&str]) -> Result<Vec<Condition>, FieldError> {
    let list = list.as_array().into_iter().flatten().enumerate();
    list.map(|(index, condition)| {
        let text = condition["expression"].as_str().unwrap_or_default().to_owned();
        let path = format!("{path}.matchConditions[{index}].expression");
        if text.trim().is_empty() {
            return Err(FieldError::required(path, ""));
        }
        let program = Program::compile_dynamic(&text, names, &Variables::new()).map_err(|error| {
            FieldError::invalid(path, text.trim(), format!("compilation failed: {error}"))
        })?;
        Ok(Condition { name: condition["name"].as_str().unwrap_or_default().to_owned(), text, program })
    })
    .collect()
}

/// Runs `act`, which compiles expressions, on a thread with a stack large enough for the recursive parser.
pub(super) fn compiling<T: Send>(act: impl FnOnce() -> Result<T, String> + Send) -> Result<T, String> {
    on_large_stack(act).unwrap_or_else(|| Err("the expressions cannot be compiled".to_owned()))
}

/// The nesting depth of the deepest condition.
pub(super) fn depth(conditions: &[Condition]) -> usize {
    conditions.iter().map(|c| c.program.depth()).max().unwrap_or(0)
}

/// Evaluates the conditions in order and stops at the first that is false.
pub(super) fn ask(conditions: &[Condition], scope: &Context<'_>) -> Verdict {
    let mut errors = Vec::new();
    for condition in conditions {
        match run(&condition.program, &condition.text, scope) {
            Ok(Cel::Bool(false)) => {
                tracing::debug!(condition = condition.name, "a match condition is false");
                return Verdict::Fails;
            }
            Ok(Cel::Bool(true)) => {}
            Ok(_) => errors.push(format!("cel expression '{}' did not return a boolean", condition.text)),
            Err(error) => errors.push(error),
        }
    }
    match errors.as_slice() {
        [] => Verdict::Holds,
        [one] => Verdict::Unknown(one.clone()),
        many => Verdict::Unknown(format!("[{}]", many.join(", "))),
    }
}

/// Evaluates one expression; the error is the message for the client.
pub(super) fn run(program: &Program, text: &str, scope: &Context<'_>) -> Result<Cel, String> {
    let outcome = program.run(scope);
    if exhausted() {
        return Err(OUT_OF_BUDGET.to_owned());
    }
    outcome.map_err(|error| format!("expression '{text}' resulted in error: {}", describe(&error)))
}

/// The variables in scope, with the objects in the version `served`.
pub(super) fn bindings(
    attributes: &Attributes<'_>,
    served: &Arc<dyn ServedResource>,
    object: Option<&Value>,
    old: Option<&Value>,
) -> Vec<(&'static str, Cel)> {
    let cx = attributes.cx;
    let authorizer = Arc::new(RequestAuthorizer {
        authorizer: cx.authorizer.clone(),
        view: cx.view.clone(),
        user: cx.user.clone(),
    });
    let request_resource = Check {
        group: cx.resource.group.to_string(),
        resource: cx.resource.plural.to_string(),
        subresource: cx.subresource.to_owned(),
        namespace: if attributes.is_namespace() { attributes.name } else { cx.namespace }.to_owned(),
        name: attributes.name.to_owned(),
        ..Check::default()
    };
    let value = |object: Option<&Value>| object.map_or(Cel::Null, |object| to_cel(object, None));
    vec![
        ("object", value(object)),
        ("oldObject", value(old)),
        ("request", to_cel(&attributes.request(served), None)),
        ("namespaceObject", value(attributes.namespace_object().map(shown).as_ref())),
        (REQUEST_RESOURCE, request_resource.into_value(authorizer.clone())),
        ("authorizer", Check::default().into_value(authorizer)),
    ]
}

/// The part of a Namespace that expressions may see: upstream exposes neither `managedFields` nor `ownerReferences`.
fn shown(namespace: Value) -> Value {
    let kept = [
        "name",
        "generateName",
        "uid",
        "resourceVersion",
        "generation",
        "creationTimestamp",
        "deletionTimestamp",
        "deletionGracePeriodSeconds",
        "labels",
        "annotations",
        "finalizers",
    ];
    let metadata: serde_json::Map<String, Value> = kept
        .iter()
        .filter_map(|field| Some(((*field).to_owned(), namespace["metadata"].get(field)?.clone())))
        .collect();
    json!({"metadata": metadata, "spec": namespace["spec"], "status": namespace["status"]})
}
