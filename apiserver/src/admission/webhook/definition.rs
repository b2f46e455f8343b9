//! Validates webhook configurations when they are written.

use litek8s_machinery::field::FieldError;
use litek8s_machinery::resource::NameRule;
use litek8s_machinery::validate::name_errors;
use serde_json::Value;

use super::super::expressions::{self, NAMES};
use super::super::policy::definition::refusal;

/// The expected form of a URL, appended to error messages.
const FORM: &str = "; desired format: https://host[/path]";

/// Validates a mutating or validating webhook configuration that replaces `old`.
pub(crate) fn validate_webhooks(object: &Value, old: Option<&Value>) -> Vec<FieldError> {
    if old.is_some_and(|old| old["webhooks"] == object["webhooks"]) {
        return Vec::new();
    }
    let mut errors = Vec::new();
    for (index, hook) in object["webhooks"].as_array().into_iter().flatten().enumerate() {
        check(hook, &format!("webhooks[{index}]"), &mut errors);
    }
    errors
}

fn check(hook: &Value, path: &str, errors: &mut Vec<FieldError>) {
    match hook["sideEffects"].as_str().filter(|text| !text.is_empty()) {
        Some("None" | "NoneOnDryRun") => {}
        Some(other) => {
            errors.push(FieldError::not_supported(
                format!("{path}.sideEffects"),
                other,
                ["None", "NoneOnDryRun"],
            ));
        }
        None => {
            let detail = "must specify one of None, NoneOnDryRun";
            errors.push(FieldError::required(format!("{path}.sideEffects"), detail));
        }
    }
    if hook["admissionReviewVersions"][0].is_null() {
        let detail = "must specify one of v1, v1beta1";
        errors.push(FieldError::required(format!("{path}.admissionReviewVersions"), detail));
    }
    if let Some(seconds) = hook["timeoutSeconds"].as_i64().filter(|seconds| !(1..=30).contains(seconds)) {
        let detail = "the timeout value must be between 1 and 30 seconds";
        errors.push(FieldError::invalid(format!("{path}.timeoutSeconds"), seconds, detail));
    }
    check_config(&hook["clientConfig"], &format!("{path}.clientConfig"), errors);
    let conditions = &hook["matchConditions"];
    if conditions.as_array().is_some_and(|list| !list.is_empty()) {
        errors.extend(refusal(|| expressions::conditions(conditions, path, &NAMES).map(drop)));
    }
}

/// Validates a `clientConfig`; conversion webhooks of CustomResourceDefinitions have the same.
pub(crate) fn check_config(config: &Value, path: &str, errors: &mut Vec<FieldError>) {
    match (config["url"].as_str(), config["service"].as_object()) {
        (Some(url), None) => {
            let path = format!("{path}.url");
            match url.parse::<http::Uri>() {
                Err(error) => {
                    errors
                        .push(FieldError::required(path, format!("url must be a valid URL: {error}{FORM}")));
                }
                Ok(uri) if uri.scheme_str() != Some("https") => {
                    let scheme = uri.scheme_str().unwrap_or_default();
                    let detail = format!("'https' is the only allowed URL scheme{FORM}");
                    errors.push(FieldError::invalid(path, scheme, detail));
                }
                Ok(uri) if uri.query().is_some() => {
                    let detail = "query parameters are not permitted in the URL";
                    errors.push(FieldError::invalid(path, uri.query().unwrap_or_default(), detail));
                }
                Ok(uri) if uri.authority().is_some_and(|authority| authority.as_str().contains('@')) => {
                    // The value would show a password.
                    errors.push(FieldError::invalid(
                        path,
                        "",
                        "user information is not permitted in the URL",
                    ));
                }
                Ok(_) => {
                    let fragment =
                        url.split_once('#').map(|(_, fragment)| fragment).filter(|text| !text.is_empty());
                    let detail = "fragments are not permitted in the URL";
                    errors.extend(fragment.map(|fragment| FieldError::invalid(path, fragment, detail)));
                }
            }
        }
        (None, Some(service)) => {
            for field in ["name", "namespace"] {
                if service.get(field).and_then(Value::as_str).unwrap_or_default().is_empty() {
                    errors.push(FieldError::required(format!("{path}.service.{field}"), ""));
                }
            }
            let given = service.get("path").and_then(Value::as_str).unwrap_or_default();
            let details = path_errors(given).into_iter();
            errors.extend(
                details.map(|detail| FieldError::invalid(format!("{path}.service.path"), given, detail)),
            );
            let port = service.get("port").and_then(Value::as_i64);
            if let Some(port) = port.filter(|port| !(1..=65535).contains(port)) {
                let detail = "port is not valid: must be between 1 and 65535, inclusive";
                errors.push(FieldError::invalid(format!("{path}.service.port"), port, detail));
            }
        }
        _ => errors.push(FieldError::required(path, "exactly one of url or service is required")),
    }
}

/// The errors in the path of a webhook's Service, whose segments are DNS names.
fn path_errors(path: &str) -> Vec<String> {
    if matches!(path, "" | "/") {
        return Vec::new();
    }
    let Some(segments) = path.strip_prefix('/') else { return vec!["must start with a '/'".to_owned()] };
    let segments = segments.strip_suffix('/').unwrap_or(segments).split('/').enumerate();
    let errors = segments.flat_map(|(at, segment)| match segment {
        "" => vec![format!("segment[{at}] may not be empty")],
        name => name_errors(NameRule::Subdomain, name, false)
            .iter()
            .map(|why| format!("segment[{at}]: {why}"))
            .collect(),
    });
    errors.collect()
}
