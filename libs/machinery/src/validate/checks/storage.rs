//! Checks of the kinds of storage.k8s.io.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::Checks;
use crate::field::FieldError;
use crate::resource::NameRule;
use crate::validate::{Field, qualified_name_errors, same};

pub(super) const CHECKS: Checks = &[
    ("provisioner", provisioner),
    ("storage-parameters", parameters),
    ("allowed-topologies", allowed_topologies),
    ("storage-class-update", |class| fixed(class, &["parameters", "provisioner", "reclaimPolicy"])),
    ("attributes-class", attributes_class),
    ("attachment-source", attachment_source),
    ("attachment-metadata", |map| total_bytes(map, MAX_BYTES)),
    ("csi-node-drivers", node_drivers),
    ("csi-driver", driver),
];

const MAX_PARAMETERS: usize = 512;
const MAX_BYTES: usize = 256 * 1024;

/// A qualified name in any case.
fn provisioner(name: Field) {
    if !name.is_empty() {
        name.invalid_each(qualified_name_errors(&name.str().to_lowercase()));
    }
}

fn total_bytes(map: Field, most: usize) {
    if map.entries().map(|(key, value)| key.len() + value.str().len()).sum::<usize>() > most {
        map.report(|path| FieldError::too_long(path, most));
    }
}

fn parameters(parameters: Field) {
    if parameters.keys().count() > MAX_PARAMETERS {
        return parameters.report(|path| FieldError::too_long(path, MAX_PARAMETERS));
    }
    if parameters.key("").is_set() {
        parameters.invalid_as("", "field can not be empty.");
    }
    total_bytes(parameters, MAX_BYTES);
}

fn fixed(class: Field, fields: &[&str]) {
    for name in fields.iter().filter(|name| class.get(name).changed()) {
        class.get(name).forbidden(format!("updates to {name} are forbidden."));
    }
}

fn attributes_class(class: Field) {
    if class.get("parameters").is_empty() {
        class.get("parameters").required("must contain at least one key/value pair");
    }
    fixed(class, &["driverName", "parameters"]);
}

/// No two terms select the same, in whatever order they list it.
fn allowed_topologies(terms: Field) {
    let mut seen = BTreeSet::new();
    for term in terms.items() {
        let expressions = term.get("matchLabelExpressions");
        let mut selected = BTreeMap::new();
        for expression in expressions.items() {
            let values: BTreeSet<&str> =
                expression.get("values").list().iter().filter_map(Value::as_str).collect();
            selected.insert(expression.get("key").str(), values);
        }
        if !seen.insert(selected) {
            expressions.report(|path| FieldError::duplicate(path, ""));
        }
    }
}

fn attachment_source(source: Field) {
    const ONE: &str = "must specify exactly one of inlineVolumeSpec and persistentVolumeName";
    const INLINE: &str = "in the context of inline volumes";
    let (name, spec) = (source.get("persistentVolumeName"), source.get("inlineVolumeSpec"));
    match (name.is_set(), spec.is_set()) {
        (false, false) => source.required(ONE),
        (true, true) => source.forbidden(ONE),
        (true, false) if name.is_empty() => name.required("must specify non empty persistentVolumeName"),
        (true, false) => name.name(NameRule::Subdomain),
        (false, true) => {
            for field in ["claimRef", "capacity", "nodeAffinity", "storageClassName"] {
                spec.get(field).forbid(&format!("may not be specified {INLINE}"));
            }
            if !spec.get("csi").is_set() {
                spec.get("csi").required(format!("has to be specified {INLINE}"));
            }
            if !matches!(spec.get("persistentVolumeReclaimPolicy").str(), "" | "Retain") {
                spec.get("persistentVolumeReclaimPolicy").forbidden(format!("may only be Retain {INLINE}"));
            }
            if !matches!(spec.get("volumeMode").str(), "" | "Filesystem") {
                spec.get("volumeMode")
                    .forbidden(format!("may not specify volumeMode other than Filesystem {INLINE}"));
            }
        }
    }
}

/// A driver's entry is replaced, not changed, except for the number of volumes that the node can take.
fn node_drivers(drivers: Field) {
    let old = drivers.old().and_then(Value::as_array).into_iter().flatten();
    let old: BTreeMap<_, _> = old.map(|driver| (driver["name"].as_str(), driver)).collect();
    for driver in drivers.items() {
        let id = driver.get("nodeID");
        if id.require() && id.str().len() > 256 {
            id.invalid("must be 256 characters or less");
        }
        let mut keys = BTreeSet::new();
        for key in driver.get("topologyKeys").list().iter().map(|key| driver.with(key)) {
            key.qualified_name();
            if !keys.insert(key.str()) {
                key.duplicate();
            }
        }
        if let Some(old) = old.get(&driver.get("name").value().as_str())
            && ["nodeID", "topologyKeys"].iter().any(|field| !same(driver.get(field).value(), &old[field]))
        {
            drivers.with(driver.value()).invalid("field is immutable");
        }
    }
}

fn driver(spec: Field) {
    let (modes, tokens) = (spec.get("volumeLifecycleModes"), spec.get("tokenRequests"));
    modes.list().iter().for_each(|mode| _ = modes.with(mode).among(&["Persistent", "Ephemeral"]));
    // kube-apiserver spells the field so in this error.
    spec.get("attachRequired").at(spec.path().child("attachedRequired")).immutable();
    let mut audiences = BTreeSet::new();
    for token in tokens.items().filter(|token| !audiences.insert(token.get("audience").str())) {
        token.get("audience").duplicate();
    }
    let (period, in_secrets) =
        (spec.get("nodeAllocatableUpdatePeriodSeconds"), spec.get("serviceAccountTokenInSecrets"));
    if period.int().is_some_and(|seconds| seconds < 10) {
        period.invalid("must be greater than or equal to 10 seconds");
    }
    if in_secrets.is_set() && tokens.is_empty() {
        in_secrets.invalid("serviceAccountTokenInSecrets is set but no tokenRequests are specified");
    }
}
