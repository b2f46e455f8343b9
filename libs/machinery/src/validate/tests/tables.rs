//! The cases of `pods.yaml`, `workloads.yaml` and `storage.yaml`.
//!
//! Each group has a valid `object`. A case is a merge patch for the place `at` in it, and a part of an error that the
//! result must have, or `""` for none. With `update`, the result replaces the object.

use serde::Deserialize;
use serde_json::{Value, json};

use super::builtin;
use crate::gvk::GroupVersionKind;
use crate::resource::find_kind;
use crate::{defaults, validate};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Group {
    object: Value,
    #[serde(default)]
    at: String,
    #[serde(default)]
    update: bool,
    cases: Vec<(Value, String)>,
}

fn completed(mut object: Value) -> Value {
    let resource = find_kind(&GroupVersionKind::of(&object).unwrap()).unwrap();
    if object["metadata"]["name"].is_null() {
        object["metadata"]["name"] = json!("a");
    }
    if resource.namespaced {
        object["metadata"]["namespace"] = json!("b");
    }
    defaults::apply(resource.schema.get(), &mut object);
    object
}

fn run(table: &str) {
    let mut wrong = Vec::new();
    for group in serde_saphyr::from_str::<Vec<Group>>(table).unwrap() {
        let old = group.update.then(|| completed(group.object.clone()));
        for (patch, part) in group.cases.iter().chain([&(json!({}), String::new())]) {
            let mut object = group.object.clone();
            json_patch::merge(object.pointer_mut(&group.at).unwrap(), patch);
            let errors = builtin(&completed(object), old.as_ref()).join("\n");
            if errors.is_empty() != part.is_empty() || !errors.contains(part) {
                wrong.push(format!("{} {patch}\n  wanted: {part}\n  got: {errors}", group.object["kind"]));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn pods_have_the_errors_of_kube_apiserver() {
    run(include_str!("pods.yaml"));
}

#[test]
fn workloads_have_the_errors_of_kube_apiserver() {
    run(include_str!("workloads.yaml"));
}

#[test]
fn storage_and_classes_have_the_errors_of_kube_apiserver() {
    run(include_str!("storage.yaml"));
}

#[test]
fn an_object_with_too_many_errors_to_compare_can_change_only_its_metadata_and_status() {
    let pods = find_kind(&GroupVersionKind::new("", "v1", "Pod")).unwrap();
    let env = vec![json!({"name": "a=b"}); 2 * validate::MAX_ERRORS];
    let spec = json!({"containers": [{"name": "c", "image": "i", "env": env}]});
    let old = completed(json!({"apiVersion": "v1", "kind": "Pod", "spec": spec}));
    for (patch, is_valid) in [
        (json!({"metadata": {"labels": {"a": "b"}}, "status": {"phase": "Running"}}), true),
        (json!({"metadata": {"labels": {"a": "-"}}}), false),
        (json!({"spec": {"volumes": [{"name": "v", "hostPath": {"path": "/.."}}]}}), false),
    ] {
        let mut new = old.clone();
        json_patch::merge(&mut new, &patch);
        let mut errors = validate::object(pods, &new, Some(&old));
        validate::drop_stored(&mut errors, &validate::object(pods, &old, Some(&old)), &new, &old);
        assert_eq!(errors.is_empty(), is_valid, "{patch}");
    }
}
