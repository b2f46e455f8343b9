//! Checks of PersistentVolumes and PersistentVolumeClaims.

use serde_json::Value;

use super::Checks;
use super::resources::is_native;
use crate::field::{FieldError, Path};
use crate::resource::NameRule;
use crate::schema::TypeName;
use crate::validate::cursor::nanos;
use crate::validate::{Field, qualified_name_errors, same};

pub(super) const CHECKS: Checks = &[
    ("access-modes", access_modes),
    ("volume-spec", volume_spec),
    ("volume-capacity", capacity),
    ("volume-update", volume_update),
    ("claim-spec", claim_spec),
    ("claim-update", claim_update),
    ("claim-status", claim_status),
];

const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";
/// While a `local` volume has it, its path and its node can change: `litek8s volume move` commits with one write.
const MOVE_ANNOTATION: &str = "litek8s.dev/local-path-move";
const REQUIRED_TERMS: &str = "required.nodeSelectorTerms";

fn access_modes(modes: Field) {
    const KNOWN: &[&str] = &["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];
    let known: Vec<&Value> = modes.list().iter().filter(|mode| modes.with(mode).among(KNOWN)).collect();
    let of_one_pod = known.iter().filter(|mode| ***mode == "ReadWriteOncePod").count();
    if 0 < of_one_pod && of_one_pod < known.len() {
        modes.forbidden("may not use ReadWriteOncePod with other access modes");
    }
}

fn positive(size: Field) {
    if size.nanos().is_some_and(|size| size <= 0) {
        size.invalid("must be greater than zero");
    }
}

fn volume_spec(spec: Field) {
    let policy = spec.get("persistentVolumeReclaimPolicy");
    let host_path = spec.get("hostPath.path").str();
    let is_root = host_path.starts_with('/') && host_path.split('/').all(|part| matches!(part, "" | "."));
    if is_root && policy.str() == "Recycle" {
        policy.forbidden("may not be 'recycle' for a hostPath mount of '/'");
    }
    let class = spec.get("volumeAttributesClassName");
    if *class.value() == "" {
        class.required("an empty string is disallowed");
    }
}

fn capacity(spec: Field) {
    let capacity = spec.get("capacity");
    if capacity.is_empty() {
        capacity.required("");
    } else if !capacity.keys().eq(["storage"]) {
        capacity.not_supported(&["storage"]);
    }
    capacity.entries().for_each(|(_, size)| positive(size));
}

fn volume_update(volume: Field) {
    let spec = volume.get("spec");
    let is_moving = spec.get("local").is_set()
        && volume.old().is_some_and(|old| old["metadata"]["annotations"][MOVE_ANNOTATION].is_string());
    let Some(sources) = TypeName::find("core/v1.PersistentVolumeSource") else { return };
    let changed = |name: &str| {
        let source = spec.get(name);
        let Some(old) = source.old() else { return false };
        source.keys().chain(source.with(old).keys()).any(|field| match field {
            "path" if is_moving && name == "local" => false,
            "controllerExpandSecretRef" => source.get(field).changed_once_set(),
            _ => source.get(field).changed(),
        })
    };
    if sources.schema().properties.keys().any(|name| changed(name)) {
        spec.get("persistentvolumesource")
            .forbidden("spec.persistentvolumesource is immutable after creation");
    }
    // kube-apiserver names these fields without `spec`.
    spec.get("volumeMode").at(Path::new("volumeMode")).immutable();
    let affinity = spec.get("nodeAffinity");
    if !is_moving && affinity.changed_once_set() && !only_labels_graduate(affinity.get(REQUIRED_TERMS)) {
        affinity.at(Path::new("nodeAffinity")).immutable();
    }
    let class = spec.get("volumeAttributesClassName");
    if class.changed() && !class.is_set() {
        class.forbidden("update from non-nil value to nil is forbidden");
    }
}

/// Whether an update only replaces deprecated node labels by their successors.
fn only_labels_graduate(terms: Field) -> bool {
    const SUCCESSORS: [(&str, &str); 5] = [
        ("failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone"),
        ("failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region"),
        ("beta.kubernetes.io/arch", "kubernetes.io/arch"),
        ("beta.kubernetes.io/os", "kubernetes.io/os"),
        ("beta.kubernetes.io/instance-type", "node.kubernetes.io/instance-type"),
    ];
    let mut expected = terms.old().cloned().unwrap_or_default();
    for (term, new) in expected.as_array_mut().into_iter().flatten().zip(terms.list()) {
        let expressions = term.get_mut("matchExpressions").and_then(Value::as_array_mut);
        for (at, expression) in expressions.into_iter().flatten().enumerate() {
            let key = &new["matchExpressions"][at]["key"];
            if SUCCESSORS.iter().any(|(old, new)| expression["key"] == *old && key == new) {
                expression["key"] = key.clone();
            }
        }
    }
    same(terms.value(), &expected)
}

fn claim_spec(spec: Field) {
    let resources = spec.get("resources");
    let size = resources.key("storage").with(resources.get("requests.storage").value());
    size.require();
    positive(size);
    let (source, reference) = (spec.get("dataSource"), spec.get("dataSourceRef"));
    for source in [source, reference].into_iter().filter(Field::is_set) {
        let (group, kind) = (source.get("apiGroup"), source.get("kind"));
        source.get("name").require();
        kind.require();
        if !group.is_empty() {
            group.name(NameRule::Subdomain);
        } else if kind.str() != "PersistentVolumeClaim" {
            source.invalid_as(
                kind.str(),
                "must be 'PersistentVolumeClaim' when referencing the default apiGroup",
            );
        }
    }
    if source.is_set() && !reference.get("namespace").is_empty() {
        spec.invalid_as(
            source.path().to_string(),
            "may not be specified when dataSourceRef.namespace is specified",
        );
    } else if source.is_set() && reference.is_set() && !same(source.value(), reference.value()) {
        spec.invalid_as(source.path().to_string(), "must match dataSourceRef");
    }
}

/// A claim keeps what selects its volume. Once it is bound, it can ask for more space and other attributes.
fn claim_update(claim: Field) {
    // The claim templates of a StatefulSet have the same type, and a rule of their own.
    let Some(old) = claim.old().filter(|_| claim.path().is_top()) else { return };
    let (spec, annotations) = (claim.get("spec"), claim.get("metadata.annotations"));
    let (class, annotated) = (spec.get("storageClassName"), annotations.key(CLASS_ANNOTATION));
    let (old_class, old_annotated) =
        (&old["spec"]["storageClassName"], &old["metadata"]["annotations"][CLASS_ANNOTATION]);
    let gets_class = old_class.is_null() && (old_annotated.is_null() || old_annotated == class.value());
    if !(gets_class && class.is_set() && !annotated.is_set()) {
        annotated.at(annotations.path().child(CLASS_ANNOTATION)).immutable();
    }
    let is_bound = claim.get("status.phase").str() == "Bound";
    let (size, attributes) = (spec.get("resources.requests.storage"), spec.get("volumeAttributesClassName"));
    let old_size = size.old().and_then(nanos);
    let is_changed = |name: &str| match name {
        "volumeName" => spec.get(name).changed_once_set(),
        "storageClassName" => class.changed() && !gets_class,
        "volumeAttributesClassName" => attributes.changed() && !is_bound,
        "resources" if is_bound => spec.get("resources.limits").changed(),
        // Either field may name the source, and the server fills in the other.
        "dataSource" | "dataSourceRef" => !same(data_source(spec.value()), data_source(&old["spec"])),
        _ => spec.changes("core/v1.PersistentVolumeClaimSpec", name),
    };
    if spec.keys().chain(spec.with(&old["spec"]).keys()).any(is_changed) {
        spec.forbidden("spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims");
    }
    // A request may shrink only to take back an expansion that has not happened (KEP-1790).
    if size.nanos() < old_size
        && size.nanos() <= Some(nanos(&old["status"]["capacity"]["storage"]).unwrap_or(0))
    {
        size.forbidden("field can not be less than status.capacity");
    }
    spec.get("volumeMode").at(Path::new("volumeMode")).immutable();
    if attributes.changed()
        && attributes.is_empty()
        && !old["status"]["currentVolumeAttributesClassName"].is_null()
    {
        let nothing = if attributes.is_set() { "an empty string" } else { "nil" };
        attributes.forbidden(format!(
            "update to {nothing} is forbidden when status.currentVolumeAttributesClassName is not nil"
        ));
    }
}

/// What a claim is filled from. `dataSource` counts only for two kinds (KEP-1495).
fn data_source(spec: &Value) -> &Value {
    let source = &spec["dataSource"];
    match (source["apiGroup"].as_str().unwrap_or_default(), source["kind"].as_str().unwrap_or_default()) {
        ("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot") => source,
        _ => &spec["dataSourceRef"],
    }
}

fn claim_status(status: Field) {
    const STATES: [&str; 5] = [
        "ControllerResizeInProgress",
        "ControllerResizeInfeasible",
        "NodeResizeInProgress",
        "NodeResizeInfeasible",
        "NodeResizePending",
    ];
    let (allocated, states) = (status.get("allocatedResources"), status.get("allocatedResourceStatuses"));
    for (_, size) in status.get("capacity").entries().chain(allocated.entries()) {
        size.non_negative_quantity();
    }
    states.entries().for_each(|(_, state)| _ = states.with(state.value()).among(&STATES));
    for (map, name) in [allocated, states].into_iter().flat_map(|map| map.keys().map(move |name| (map, name)))
    {
        qualified_name_errors(name).into_iter().for_each(|detail| map.invalid_as(name, detail));
        if is_native(name) && name != "storage" {
            map.report(|path| FieldError::not_supported(path, name, ["storage"]));
        }
    }
}
