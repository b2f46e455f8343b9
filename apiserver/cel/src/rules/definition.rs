//! Validates the CEL rules of a definition: that they compile, that `fieldPath` exists, that `oldSelf` is used only
//! where old and new values can be correlated, and the estimated cost. Error messages are kube-apiserver's.

use litek8s_machinery::field::FieldError;
use litek8s_machinery::schema::{ListType, MapType, Rule, Schema, SchemaRef};

use super::{CompiledRule, has_rules};
use crate::cost::{Costs, Times, times_inside};
use crate::on_large_stack;

/// The valid reasons of a rule.
const REASONS: [&str; 4] =
    ["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];

/// All errors in the rules of a schema at `path`.
pub fn check(schema: &SchemaRef, path: &str) -> Vec<FieldError> {
    if !has_rules(schema.get()) {
        return Vec::new();
    }
    let check = || {
        let mut walk = Walk { costs: Costs::default(), errors: Vec::new() };
        walk.schema(schema, &Here { path: path.to_owned(), is_root: true, times: Some(1), atomic: None });
        walk.errors.extend(walk.costs.finish(path));
        walk.errors
    };
    // The expression parser is recursive.
    on_large_stack(check).unwrap_or_else(|| {
        vec![FieldError::invalid(path, serde_json::Value::Null, "the rules cannot be compiled")]
    })
}

/// The current position of the walk.
struct Here {
    path: String,
    is_root: bool,
    times: Times,
    /// The path of the outermost enclosing value that is atomic. Values inside it cannot be correlated with old ones,
    /// so `oldSelf` is not available.
    atomic: Option<String>,
}

struct Walk {
    costs: Costs,
    errors: Vec<FieldError>,
}

impl Walk {
    fn schema(&mut self, reference: &SchemaRef, here: &Here) {
        // References lead to built-in types. They have no rules, and some are recursive.
        let SchemaRef::Inline(schema) = reference else { return };
        let times = times_inside(schema, here.times);
        let inside = |step: String, is_whole: bool| Here {
            path: format!("{}.{step}", here.path),
            is_root: false,
            times,
            atomic: here.atomic.clone().or_else(|| is_whole.then(|| here.path.clone())),
        };
        if let Some(values) = &schema.additional {
            self.schema(values, &inside("additionalProperties".to_owned(), false));
        }
        for (name, property) in &schema.properties {
            let whole = schema.map == MapType::Atomic;
            self.schema(&property.schema, &inside(format!("properties[{name}]"), whole));
        }
        if let Some(items) = &schema.items {
            let whole = !matches!(schema.list, ListType::Map { .. });
            self.schema(items, &inside("items".to_owned(), whole));
        }
        for (index, rule) in schema.rules.iter().enumerate() {
            let path = format!("{}.x-kubernetes-validations[{index}]", here.path);
            let before = self.errors.len();
            worded(rule, schema, &path, &mut self.errors);
            if self.errors.len() == before {
                self.rule(rule, schema, here, &path);
            }
        }
    }

    fn rule(&mut self, rule: &Rule, schema: &Schema, here: &Here, path: &str) {
        let compiled = match CompiledRule::compile(rule, schema, here.is_root, path) {
            Ok(compiled) => compiled,
            Err(error) => return self.errors.push(error),
        };
        let (is_root, optional) = (here.is_root, rule.optional_old_self);
        let at = format!("{path}.rule");
        let cost = self.costs.rule(&rule.rule, schema, is_root, optional, here.times, &at);
        self.errors.extend(cost.err());
        if let Some(message) = &rule.message_expression {
            let cost = self.costs.message(message, schema, is_root, &format!("{path}.messageExpression"));
            self.errors.extend(cost.err());
        }
        if let Some(whole) = here.atomic.as_ref().filter(|_| compiled.program.uses_old_self()) {
            let detail =
                format!("oldSelf cannot be used on the uncorrelatable portion of the schema within {whole}");
            self.errors.push(FieldError::invalid(at, &*rule.rule, detail));
        }
    }
}

/// Checks the fields of a rule that are not expressions.
fn worded(rule: &Rule, schema: &Schema, path: &str, errors: &mut Vec<FieldError>) {
    let lines = |text: &str| text.contains(['\n', '\r']);
    let at = |field: &str| format!("{path}.{field}");
    let message = rule.message.as_deref().unwrap_or_default();
    let told = message.trim();
    if rule.rule.trim().is_empty() {
        errors.push(FieldError::required(at("rule"), "rule is not specified"));
    } else if !message.is_empty() && told.is_empty() {
        errors.push(FieldError::invalid(at("message"), message, "must be non-empty if specified"));
    } else if lines(told) {
        errors.push(FieldError::invalid(at("message"), message, "must not contain line breaks"));
    } else if lines(rule.rule.trim()) && told.is_empty() {
        let detail = "message must be specified if rule contains line breaks";
        errors.push(FieldError::required(at("message"), detail));
    }
    if rule.message_expression.as_deref().is_some_and(|text| text.trim().is_empty()) {
        let detail = "messageExpression must be non-empty if specified";
        errors.push(FieldError::required(at("messageExpression"), detail));
    }
    if let Some(reason) = rule.reason.as_deref().filter(|reason| !REASONS.contains(reason)) {
        errors.push(FieldError::not_supported(at("reason"), reason, REASONS));
    }
    let Some(blamed) = rule.field_path.as_deref() else { return };
    let detail = if blamed.trim().is_empty() {
        "must be non-empty if specified"
    } else if lines(blamed) {
        "must not contain line breaks"
    } else if !leads_to_a_field(schema, blamed) {
        "must be a valid path"
    } else {
        return;
    };
    errors.push(FieldError::invalid(at("fieldPath"), blamed, detail));
}

/// Whether a path like `.spec['a-b'].c` names a field of the schema.
fn leads_to_a_field(schema: &Schema, mut path: &str) -> bool {
    let mut schema = schema;
    while !path.is_empty() {
        let (name, rest) = if let Some(quoted) = path.strip_prefix("['") {
            let Some((name, rest)) = quoted.split_once("']") else { return false };
            (name, rest)
        } else if let Some(named) = path.strip_prefix('.') {
            named.split_at(named.find(['.', '[']).unwrap_or(named.len()))
        } else {
            return false;
        };
        let found = if schema.properties.is_empty() {
            schema.additional.as_ref().map(SchemaRef::get)
        } else {
            schema.property(name).map(|property| property.schema.get())
        };
        let Some(found) = found else { return false };
        (schema, path) = (found, rest);
    }
    true
}
