//! Webhook configurations, admission policies and their bindings. Their CEL expressions are compiled by the server.

use std::collections::BTreeSet;

use super::Checks;
use crate::resource::NameRule;
use crate::validate::{Field, name_errors, qualified_name_errors};

pub(super) const CHECKS: Checks = &[
    ("admission-rule", rule),
    ("admission-operations", |list| lone_wildcard(list, "operations")),
    ("webhook-name", webhook_name),
    ("review-versions", review_versions),
    ("param-kind", param_kind),
    ("param-ref", param_ref),
    ("policy-message", message),
    ("policy-variable", variable),
    ("audit-annotations", audit_annotations),
    ("validation-actions", actions),
];

const RESERVED: &str = "as break const continue else false for function if import in let loop namespace null package \
    return true var void while";

fn has(list: Field, wanted: &str) -> bool {
    list.list().iter().any(|item| item == wanted)
}

/// A `*` is the only item of its list.
pub(super) fn lone_wildcard(list: Field, noun: &str) {
    if list.list().len() > 1 && has(list, "*") {
        list.invalid(format!("if '*' is present, must not specify other {noun}"));
    }
}

fn rule(rule: Field) {
    lone_wildcard(rule.get("apiGroups"), "API groups");
    lone_wildcard(rule.get("apiVersions"), "API versions");
    let resources = rule.get("resources");
    // As in kube-apiserver, a wildcard is held only against what follows it, and `*` against the last plain resource.
    let (mut seen, mut last_plain) = (BTreeSet::new(), "*");
    for item in resources.items().filter(|item| !item.is_empty()) {
        let Some((resource, subresource)) = item.str().split_once('/') else {
            last_plain = item.str();
            continue;
        };
        for (resource, subresource) in
            [(resource, "*"), ("*", subresource)].iter().filter(|wide| seen.contains(*wide))
        {
            item.invalid(format!(
                "if '{resource}/{subresource}' is present, must not specify {}",
                item.str()
            ));
        }
        seen.insert((resource, subresource));
    }
    if resources.list().len() > 1 && has(resources, "*/*") {
        resources.invalid("if '*/*' is present, must not specify other resources");
    }
    if has(resources, "*") && last_plain != "*" {
        resources.invalid("if '*' is present, must not specify other resources without subresources");
    }
}

/// Reports all errors in a part of a field as one. Returns whether there are none.
pub(super) fn joined(field: Field, part: &str, rule: NameRule) -> bool {
    let details = name_errors(rule, part, false);
    if !details.is_empty() {
        field.invalid_as(part, details.join(","));
    }
    details.is_empty()
}

fn webhook_name(name: Field) {
    if name.require() && joined(name, name.str(), NameRule::Subdomain) && name.str().split('.').count() < 3 {
        name.invalid("should be a domain with at least three segments separated by dots");
    }
}

fn review_versions(versions: Field) {
    let mut seen = BTreeSet::new();
    for version in versions.items() {
        if seen.insert(version.str()) {
            version.name(NameRule::Dns1035);
        } else {
            version.invalid("duplicate version");
        }
    }
    if !seen.is_empty() && !seen.contains("v1") && !seen.contains("v1beta1") {
        versions.invalid("must include at least one of v1, v1beta1");
    }
}

fn param_kind(param: Field) {
    let (api_version, kind) = (param.get("apiVersion"), param.get("kind"));
    if api_version.require() {
        let (group, version) = api_version.str().split_once('/').unwrap_or(("", api_version.str()));
        if !group.is_empty() {
            joined(api_version, group, NameRule::Subdomain);
        }
        joined(api_version, version, NameRule::Dns1035);
    }
    let details = name_errors(NameRule::Dns1035, &kind.str().to_lowercase(), false);
    if kind.require() && !details.is_empty() {
        kind.invalid(format!("may have mixed case, but should otherwise match: {}", details.join(",")));
    }
}

fn param_ref(param: Field) {
    const BOTH: &str = "name and selector are mutually exclusive";
    let (name, selector) = (param.get("name"), param.get("selector"));
    if name.is_set() && selector.is_set() {
        name.forbidden(BOTH);
        selector.forbidden(BOTH);
    } else if !name.is_set() && !selector.is_set() {
        param.required("one of name or selector must be specified");
    }
    let action = param.get("parameterNotFoundAction");
    if action.require() {
        action.among(&["Deny", "Allow"]);
    }
}

fn message(message: Field) {
    match message.str().trim() {
        "" => message.invalid("message must be non-empty if specified"),
        text if text.contains(['\n', '\r']) => message.invalid("message must not contain line breaks"),
        _ => {}
    }
}

fn variable(name: Field) {
    let text = name.str();
    let is_identifier = !text.starts_with(|c: char| c.is_ascii_digit())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        && !RESERVED.split(' ').any(|word| word == text);
    if text.trim().is_empty() {
        name.required("name is not specified");
    } else if !is_identifier {
        name.invalid("name is not a valid CEL identifier");
    }
}

/// In the audit log, a key has the name of its policy as a prefix.
fn audit_annotations(list: Field) {
    if list.list().len() > 20 {
        list.invalid("must not have more than 20 auditAnnotations");
    }
    let policy = list.root()["metadata"]["name"].as_str().unwrap_or_default();
    for annotation in list.items() {
        let (key, expression) = (annotation.get("key"), annotation.get("valueExpression"));
        let whole = format!("{policy}/{}", key.str());
        qualified_name_errors(&whole).into_iter().for_each(|detail| key.invalid_as(whole.as_str(), detail));
        if expression.str().trim().len() > 5 * 1024 {
            expression.required("must not exceed 5120 bytes in length");
        }
    }
    list.unique(&["key"]);
}

fn actions(actions: Field) {
    actions.items().for_each(|action| _ = action.among(&["Audit", "Deny", "Warn"]));
    actions.unique(&[]);
    if has(actions, "Deny") && has(actions, "Warn") {
        actions.invalid("must not contain both Deny and Warn (repeating the same validation failure information in the API response and headers serves no purpose)");
    }
}
