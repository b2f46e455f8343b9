//! Checks of volumes and their mounts. They guard the node: no path may lead out of its volume, and only a privileged
//! container may change the host's mounts.

use std::collections::BTreeSet;

use serde_json::Value;

use super::workload::items;
use crate::field::{FieldError, Path};
use crate::validate::full;

/// No component of the path is `..`.
pub(super) fn no_backsteps(value: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    if value.as_str().is_some_and(|text| text.split('/').any(|component| component == "..")) {
        errors.push(FieldError::invalid(path, value.clone(), "must not contain '..'"));
    }
}

/// The path leads down from the folder that it is joined to.
pub(super) fn relative_path(value: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    if value.as_str().is_some_and(|text| text.starts_with('/')) {
        errors.push(FieldError::invalid(path, value.clone(), "must be a relative path"));
    }
    no_backsteps(value, path, errors);
}

/// A file of a projected volume. Names that begin with `..` are reserved for the volume's atomic updates.
pub(super) fn projected_path(value: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    relative_path(value, path, errors);
    if value.as_str().is_some_and(|text| text.starts_with("..") && !text.starts_with("../") && text != "..") {
        errors.push(FieldError::invalid(path, value.clone(), "must not start with '..'"));
    }
}

/// No two sources of a projected volume write the same file.
pub(super) fn projections(sources: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let mut files = BTreeSet::new();
    for (at, source) in sources.as_array().into_iter().flatten().enumerate() {
        let kinds = source.as_object().into_iter().flatten().filter(|(_, kind)| !kind.is_null());
        if kinds.count() > 1 {
            errors.push(FieldError::forbidden(
                path.index(at),
                "may not specify more than 1 volume type per source",
            ));
        }
        let listed =
            ["secret", "configMap", "downwardAPI"].into_iter().flat_map(|kind| items(&source[kind], "items"));
        for file in listed.filter_map(|item| item["path"].as_str()) {
            if !files.insert(file) && !full(errors) {
                errors.push(FieldError::invalid(path.index(at), file, "conflicting duplicate paths"));
            }
        }
    }
}

pub(super) fn token_lifetime(seconds: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let detail = match seconds.as_i64() {
        Some(..600) => "may not specify a duration less than 10 minutes",
        Some(seconds) if seconds > 1 << 32 => "may not specify a duration larger than 2^32 seconds",
        Some(_) | None => return,
    };
    errors.push(FieldError::invalid(path, seconds.clone(), detail));
}

/// The options of a container's mounts fit each other and the container.
pub(super) fn mounts(mounts: &Value, container: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    for (at, mount) in mounts.as_array().into_iter().flatten().enumerate() {
        let at = path.index(at);
        let text = |field: &str| mount[field].as_str().unwrap_or_default();
        if !text("subPath").is_empty() && !text("subPathExpr").is_empty() {
            let detail = "subPathExpr and subPath are mutually exclusive";
            errors.push(FieldError::invalid(at.child("subPathExpr"), text("subPathExpr"), detail));
        }
        if text("mountPropagation") == "Bidirectional" && container["securityContext"]["privileged"] != true {
            let detail = "Bidirectional mount propagation is available only to privileged containers";
            errors.push(FieldError::forbidden(at.child("mountPropagation"), detail));
        }
        if matches!(text("recursiveReadOnly"), "Enabled" | "IfPossible") {
            if mount["readOnly"] != true {
                let detail = "may only be specified when readOnly is true";
                errors.push(FieldError::forbidden(at.child("recursiveReadOnly"), detail));
            }
            if !matches!(text("mountPropagation"), "" | "None") {
                let detail = "may only be specified when mountPropagation is None or not specified";
                errors.push(FieldError::forbidden(at.child("recursiveReadOnly"), detail));
            }
        }
        if full(errors) {
            return;
        }
    }
}
