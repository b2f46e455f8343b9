//! Checks of what containers take from their pod: volumes, devices and resource claims. Some guard the node: no path may
//! lead out of its volume, and only a privileged container may change the host's mounts.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::volume::relative_path;
use super::{Checks, container};
use crate::field::FieldError;
use crate::resource::NameRule;
use crate::validate::Field;

pub(super) const CHECKS: Checks = &[("mounts", mounts), ("pod-resource-claims", resource_claims)];

/// The volumes of a pod by name. A claim template of a StatefulSet is a volume without a value.
type Volumes<'v> = BTreeMap<&'v str, Option<&'v Value>>;

fn text<'v>(value: &'v Value, field: &str) -> &'v str {
    value[field].as_str().unwrap_or_default()
}

fn mounts(spec: Field) {
    let declared = spec.get("volumes").list().iter().map(|volume| (text(volume, "name"), Some(volume)));
    let templates = spec.root()["spec"]["volumeClaimTemplates"].as_array().into_iter().flatten();
    let volumes: Volumes =
        declared.chain(templates.map(|claim| (text(&claim["metadata"], "name"), None))).collect();
    container::each(spec, |container| {
        let (mounts, devices) = (container.get("volumeMounts"), container.get("volumeDevices"));
        let mut paths = BTreeSet::new();
        for mount in mounts.items() {
            reference(mount, "mountPath", &volumes, &mut paths);
            options(mount, mounts, container);
        }
        if !devices.is_empty() {
            block_devices(devices, &volumes);
            apart((mounts, "mountPath"), (devices, "devicePath"), "volumeDevices");
            apart((devices, "devicePath"), (mounts, "mountPath"), "volumeMounts");
        }
        for variable in container.get("env").items() {
            let reference = variable.get("valueFrom.fileKeyRef.volumeName");
            match volumes.get(reference.str()) {
                _ if reference.is_empty() => {}
                None => reference.not_found(),
                Some(Some(volume)) if !volume["emptyDir"].is_null() => {}
                Some(_) => reference.invalid("referenced volume must be of type emptyDir"),
            }
        }
    });
}

/// A mount or device names a volume and a path that no other has.
fn reference<'v>(item: Field<'v, '_>, path: &str, volumes: &Volumes, paths: &mut BTreeSet<&'v str>) {
    let (name, path) = (item.get("name"), item.get(path));
    name.require();
    if !volumes.contains_key(name.str()) {
        name.not_found();
    }
    if path.require() && !paths.insert(path.str()) {
        path.invalid("must be unique");
    }
}

/// kube-apiserver reports most of these without the index of the mount.
fn options(mount: Field, list: Field, container: Field) {
    let of = |name| list.get(name).with(&mount.value()[name]);
    let (sub_path, expression) = (of("subPath"), of("subPathExpr"));
    let (propagation, recursive) = (of("mountPropagation"), of("recursiveReadOnly"));
    relative_path(sub_path);
    relative_path(expression);
    if !sub_path.is_empty() && !expression.is_empty() {
        mount.get("subPathExpr").invalid("subPathExpr and subPath are mutually exclusive");
    }
    propagation.among(&["Bidirectional", "HostToContainer", "None"]);
    if propagation.str() == "Bidirectional" && !container.get("securityContext.privileged").is_true() {
        propagation.forbidden("Bidirectional mount propagation is available only to privileged containers");
    }
    recursive.among(&["Disabled", "Enabled", "IfPossible"]);
    if matches!(recursive.str(), "Enabled" | "IfPossible") {
        if !mount.get("readOnly").is_true() {
            recursive.forbidden("may only be specified when readOnly is true");
        }
        if propagation.is_set() && propagation.str() != "None" {
            recursive.forbidden("may only be specified when mountPropagation is None or not specified");
        }
    }
}

fn block_devices(devices: Field, volumes: &Volumes) {
    let (mut names, mut paths) = (BTreeSet::new(), BTreeSet::new());
    for device in devices.items() {
        reference(device, "devicePath", volumes, &mut paths);
        let (name, path) = (device.get("name"), device.get("devicePath"));
        if !name.is_empty() && !names.insert(name.str()) {
            name.invalid("must be unique");
        }
        if let Some(Some(volume)) = volumes.get(name.str())
            && volume["persistentVolumeClaim"].is_null()
            && volume["ephemeral"].is_null()
        {
            name.invalid(
                "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode",
            );
        }
        if path.str().split('/').any(|component| component == "..") {
            path.invalid("can not contain backsteps ('..')");
        }
    }
}

/// No item of a list has the volume or the path of an item of the other. Each list comes with the name of its path.
fn apart((list, path): (Field, &str), (others, other_path): (Field, &str), noun: &str) {
    for (field, other_field, role) in [("name", "name", ""), (path, other_path, " as a path")] {
        let taken: BTreeSet<&str> = others.list().iter().map(|other| text(other, other_field)).collect();
        for item in list.items().filter(|item| taken.contains(item.get(field).str())) {
            item.get(field).invalid(format!("must not already exist{role} in {noun}"));
        }
    }
}

/// The pod's resource claims each have one source, and containers use only these.
fn resource_claims(spec: Field) {
    let mut names = BTreeSet::new();
    for claim in spec.get("resourceClaims").items() {
        let name = claim.get("name");
        if name.require() && names.insert(name.str()) {
            name.name(NameRule::Label);
        } else if !name.is_empty() {
            name.duplicate();
        }
        match ["resourceClaimName", "resourceClaimTemplateName"].map(|field| claim.get(field).is_set()) {
            [true, true] => claim.invalid(
                "at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified",
            ),
            [false, false] => {
                claim.invalid("must specify one of: `resourceClaimName`, `resourceClaimTemplateName`")
            }
            _ => {}
        }
    }
    container::each(spec, |container| used_claims(container.get("resources.claims"), &names));
}

fn used_claims(claims: Field, of_pod: &BTreeSet<&str>) {
    // An empty request stands for all requests of the claim.
    let mut used: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for claim in claims.items() {
        let (name, request) = (claim.get("name").str(), claim.get("request"));
        if name.is_empty() {
            claim.required("");
            continue;
        }
        if !request.is_empty() {
            request.name(NameRule::Label);
        }
        let requests = used.entry(name).or_default();
        if requests.contains("") || request.is_empty() && !requests.is_empty() {
            claim.report(|path| FieldError::duplicate(path, name));
        } else if requests.contains(request.str()) {
            claim.report(|path| FieldError::duplicate(path, format!("{name}/{}", request.str())));
        }
        requests.insert(request.str());
        if !of_pod.contains(name) {
            claim.report(|path| {
                let known: Vec<&str> = of_pod.iter().copied().take(20).collect();
                let known = if known.is_empty() {
                    " which is empty".to_owned()
                } else {
                    format!(": {}", known.join(", "))
                };
                let detail = format!("must be one of the names in pod.spec.resourceClaims{known}");
                FieldError { detail, ..FieldError::not_found(path, name) }
            });
        }
    }
}
