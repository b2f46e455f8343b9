//! Turns folders of manifests into server-side applies of their CustomResourceDefinitions and custom objects. Objects of
//! other kinds are left out.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context;
use bytes::Bytes;
use serde_json::{Value, json};

/// The path and the body of a request.
pub(super) type Apply = (String, Bytes);

pub(super) struct Manifests {
    pub(super) definitions: Vec<Apply>,
    pub(super) objects: Vec<Apply>,
    /// The same objects with another value of a label.
    pub(super) changed_objects: Vec<Apply>,
}

impl Manifests {
    /// Reads every `*.yaml` below the folders.
    pub(super) fn read(folders: &[PathBuf]) -> anyhow::Result<Self> {
        let mut all = Vec::new();
        folders.iter().try_for_each(|folder| read_into(&mut all, folder))?;
        let definitions: BTreeMap<&str, &Value> = all
            .iter()
            .filter(|object| object["kind"] == "CustomResourceDefinition")
            .filter_map(|object| Some((object["metadata"]["name"].as_str()?, object)))
            .collect();
        let objects = |round| -> Vec<Apply> {
            let one = |(number, object): (usize, &Value)| {
                let path = definitions.values().find_map(|definition| collection(definition, object))?;
                Some(apply(&path, &format!("o{number}"), object, round))
            };
            all.iter().enumerate().filter_map(one).collect()
        };
        let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
        Ok(Self {
            definitions: definitions.iter().map(|(name, object)| apply(path, name, object, "0")).collect(),
            objects: objects("0"),
            changed_objects: objects("1"),
        })
    }
}

fn read_into(objects: &mut Vec<Value>, folder: &Path) -> anyhow::Result<()> {
    let entries = std::fs::read_dir(folder).with_context(|| format!("read {}", folder.display()))?;
    let mut paths = entries.map(|entry| entry.map(|entry| entry.path())).collect::<Result<Vec<_>, _>>()?;
    paths.sort();
    for path in paths {
        if path.is_dir() {
            read_into(objects, &path)?;
        } else if path.extension().is_some_and(|extension| extension == "yaml") {
            let text = std::fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
            let mut options = serde_saphyr::Options::default();
            options.emit_comments = false;
            let documents: Result<Vec<Value>, _> =
                serde_saphyr::from_str_multiple_with_options(&text, options);
            objects.extend(documents.with_context(|| format!("parse {}", path.display()))?);
        }
    }
    Ok(())
}

/// The path of the object's collection, if the object is of this definition.
fn collection(definition: &Value, object: &Value) -> Option<String> {
    let (spec, (group, version)) = (&definition["spec"], object["apiVersion"].as_str()?.split_once('/')?);
    let namespace = if spec["scope"] == "Namespaced" { "/namespaces/default" } else { "" };
    let plural = spec["names"]["plural"].as_str()?;
    (spec["group"] == group && spec["names"]["kind"] == object["kind"])
        .then(|| format!("/apis/{group}/{version}{namespace}/{plural}"))
}

fn apply(collection: &str, name: &str, object: &Value, round: &str) -> Apply {
    let annotations = object["metadata"]["annotations"].as_object().cloned().unwrap_or_default();
    let mut object = object.clone();
    drop_nulls(&mut object);
    object["metadata"] = json!({"name": name, "labels": {"round": round}, "annotations": annotations});
    (format!("{collection}/{name}?fieldManager=bench&force=true"), object.to_string().into())
}

/// A key with only comments below it is `null`, which kube-apiserver refuses in an apply and litek8s does not.
fn drop_nulls(value: &mut Value) {
    if let Value::Object(fields) = value {
        fields.retain(|_, value| !value.is_null());
        fields.values_mut().for_each(drop_nulls);
    } else if let Value::Array(items) = value {
        items.iter_mut().for_each(drop_nulls);
    }
}
