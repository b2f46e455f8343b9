//! Checks of environment variables, and of the references to a pod's fields and resources that files can have too.

use super::Checks;
use crate::resource::NameRule;
use crate::validate::name::config_key_errors;
use crate::validate::{Field, name_errors, qualified_name_errors};

pub(super) const CHECKS: Checks = &[
    ("variable", variable),
    ("variable-sources", sources),
    ("variable-name", name),
    ("key-selector", key_selector),
];

const SEVERAL: &str = "may not have more than one field specified at a time";

/// The fields of a pod that a variable can have as its value.
const VARIABLE_FIELDS: &[&str] = &[
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
];

/// The fields of a pod that a file of the downward API can hold.
pub(super) const FILE_FIELDS: &[&str] =
    &["metadata.annotations", "metadata.labels", "metadata.name", "metadata.namespace", "metadata.uid"];

/// The fields that the downward API knows but offers neither way.
const OTHER_FIELDS: &[&str] = &["spec.restartPolicy", "spec.schedulerName", "status.phase"];

const RESOURCES: &[&str] = &[
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
];

const BYTE_DIVISORS: &[&str] =
    &["1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei"];

fn name(name: Field) {
    if !name.str().bytes().all(|byte| (0x20..0x7f).contains(&byte) && byte != b'=') {
        name.invalid("a valid environment variable name must consist only of printable ASCII characters other than '='");
    }
}

fn variable(variable: Field) {
    if variable.get("name").require() {
        name(variable.get("name"));
    }
    let from = variable.get("valueFrom");
    if !from.is_set() {
        return;
    }
    field_ref(from.get("fieldRef"), VARIABLE_FIELDS);
    resource_ref(from.get("resourceFieldRef"));
    let detail = match from.entries().filter(|(_, source)| source.is_set()).count() {
        0 => "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef` or `secretKeyRef`",
        _ if !variable.get("value").is_empty() => "may not be specified when `value` is not empty",
        1 => return,
        _ => SEVERAL,
    };
    from.invalid_as("", detail);
}

fn sources(list: Field) {
    for source in list.items() {
        let references = [source.get("configMapRef"), source.get("secretRef")];
        for reference in references.iter().filter(|reference| reference.is_set()) {
            let name = reference.get("name");
            if name.require() {
                name.invalid_each(name_errors(NameRule::Subdomain, name.str(), true));
            }
        }
        match references.map(|reference| reference.is_set()) {
            [false, false] => list.invalid_as("", "must specify one of: `configMapRef` or `secretRef`"),
            [true, true] => list.invalid_as("", SEVERAL),
            _ => {}
        }
    }
}

fn key_selector(selector: Field) {
    selector.get("name").name(NameRule::Subdomain);
    let key = selector.get("key");
    if key.require() {
        key.invalid_each(config_key_errors(key.str()));
    }
}

/// The reference names one of `known`, or one label or annotation as in `metadata.labels['app']`.
pub(super) fn field_ref(reference: Field, known: &[&str]) {
    let field = reference.get("fieldPath");
    if !reference.is_set() || !field.require() {
        return;
    }
    // `spec.host` is the first name of `spec.nodeName`.
    let text = if field.str() == "spec.host" { "spec.nodeName" } else { field.str() };
    let version = reference.get("apiVersion").str();
    let subscripted = text.strip_suffix("']").and_then(|rest| rest.split_once("['"));
    let unknown = |why: String| field.invalid(format!("error converting fieldPath: {why}"));
    let label_key = |key: &str| {
        qualified_name_errors(key).into_iter().for_each(|detail| reference.invalid_as(key, detail));
    };
    match subscripted {
        _ if !matches!(version, "" | "v1") => unknown(format!("unsupported pod version: {version}")),
        Some(("metadata.labels", key)) => label_key(key),
        Some(("metadata.annotations", key)) => label_key(&key.to_lowercase()),
        Some(_) => unknown(format!("field label does not support subscript: {text}")),
        None if known.contains(&text) => {}
        None if [VARIABLE_FIELDS, FILE_FIELDS, OTHER_FIELDS].iter().any(|all| all.contains(&text)) => {
            field.not_supported(known);
        }
        None => unknown(format!("field label not supported: {text}")),
    }
}

/// The reference names a request or limit, with a divisor that is a unit of it.
pub(super) fn resource_ref(reference: Field) {
    let resource = reference.get("resource");
    if !reference.is_set() || !resource.require() {
        return;
    }
    let name = resource.str().strip_prefix("limits.").or(resource.str().strip_prefix("requests."));
    let noun = match name.unwrap_or_default() {
        "cpu" => "cpu",
        "memory" => "memory",
        "ephemeral-storage" => "local ephemeral storage",
        name if name.starts_with("hugepages-") => "hugepages",
        _ => return resource.not_supported(RESOURCES),
    };
    let divisor = reference.get("divisor");
    let (units, separator) = if noun == "cpu" { (&["1m", "1"][..], " and ") } else { (BYTE_DIVISORS, ", ") };
    if !matches!(divisor.str(), "" | "0") && !units.contains(&divisor.str()) {
        let detail =
            format!("only divisor's values {} are supported with the {noun} resource", units.join(separator));
        divisor.invalid_as(resource.str(), detail);
    }
}
