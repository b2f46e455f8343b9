//! Validates the names of a CustomResourceDefinition.

use litek8s_machinery::field::FieldError;
use litek8s_machinery::resource::NameRule;
use litek8s_machinery::validate::name_errors;
use serde_json::Value;

use super::{list, text};

/// Why a name is no DNS label as in RFC 1035; `None` if it is one.
pub(super) fn dns1035_label(name: &str) -> Option<String> {
    name_errors(NameRule::Dns1035, name, false).into_iter().next()
}

/// Why a name is no DNS subdomain as in RFC 1123; `None` if it is one.
pub(super) fn dns1123_subdomain(name: &str) -> Option<String> {
    name_errors(NameRule::Subdomain, name, false).into_iter().next()
}

/// Checks `spec.names`.
pub(super) fn check_names(names: &Value, errors: &mut Vec<FieldError>) {
    for field in ["plural", "singular", "kind", "listKind"] {
        if text(names, &format!("/{field}")).is_empty() {
            errors.push(FieldError::required(format!("spec.names.{field}"), ""));
        }
    }
    for field in ["plural", "singular"] {
        let name = text(names, &format!("/{field}"));
        if let Some(problem) = dns1035_label(name).filter(|_| !name.is_empty()) {
            errors.push(FieldError::invalid(format!("spec.names.{field}"), name, problem));
        }
    }
    for field in ["kind", "listKind"] {
        let name = text(names, &format!("/{field}"));
        if let Some(problem) = dns1035_label(&name.to_lowercase()).filter(|_| !name.is_empty()) {
            let detail = format!("may have mixed case, but should otherwise match: {problem}");
            errors.push(FieldError::invalid(format!("spec.names.{field}"), name, detail));
        }
    }
    for field in ["shortNames", "categories"] {
        for (index, name) in list(names, &format!("/{field}")).iter().enumerate() {
            let name = name.as_str().unwrap_or_default();
            if let Some(problem) = dns1035_label(name) {
                errors.push(FieldError::invalid(format!("spec.names.{field}[{index}]"), name, problem));
            }
        }
    }
    let (kind, list_kind) = (text(names, "/kind"), text(names, "/listKind"));
    if !kind.is_empty() && kind == list_kind {
        errors.push(FieldError::invalid(
            "spec.names.listKind",
            list_kind,
            "kind and listKind may not be the same",
        ));
    }
}
