//! The objects that deployers refer to, and the API versions that charts may ask for. It keeps no Secret's values. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use litek8s_manifests::footprint;
use serde_json::{Value, json};

use super::repository::encryption;
use crate::json::{items, scalar, text};
use crate::variables::UNKNOWN;

/// The tree that has every object, also as it stands in its file.
pub(super) const ANY_TREE: usize = 0;

/// The memory that all rendered objects may take. Generators, variables and includes can multiply any input.
pub(super) const MAX_HELD_BYTES: usize = 256 << 20;

#[derive(Default)]
pub(super) struct Sources {
    /// By tree, and by kind, namespace and name: the data of ConfigMaps and Secrets, and the specs of Flux's sources.
    objects: BTreeMap<(usize, [String; 3]), Rc<Value>>,
    /// The memory of all that was inserted, in bytes. Past [`MAX_HELD_BYTES`], no object is added.
    pub(super) held: usize,
    /// `GROUP/VERSION` and `GROUP/VERSION/KIND` of the custom resources that are used or defined.
    pub(super) api_versions: BTreeSet<String>,
}

impl Sources {
    pub(super) fn insert(&mut self, tree: usize, object: &Value) {
        if self.held > MAX_HELD_BYTES {
            return;
        }
        let (metadata, spec) = (&object["metadata"], &object["spec"]);
        let [version, kind, namespace, name] =
            [&object["apiVersion"], &object["kind"], &metadata["namespace"], &metadata["name"]]
                .map(|it| it.as_str().unwrap_or_default());
        // The server says which versions of Kubernetes' own groups there are.
        if version.contains('.') && (!version.contains(".k8s.io/") || version.starts_with("gateway.")) {
            self.insert_version(version, kind);
        }
        if let (Some(group), Some(kind)) = (text(&spec["group"]), text(&spec["names"]["kind"])) {
            for version in items(&spec["versions"]).filter_map(|it| text(&it["name"])) {
                self.insert_version(&format!("{group}/{version}"), kind);
            }
        }
        let content = match (version, kind) {
            ("v1", "ConfigMap" | "Secret") => {
                let entries =
                    ["data", "stringData"].into_iter().filter_map(|it| object[it].as_object()).flatten();
                let readable = |value: &Value| {
                    let value = scalar(value).unwrap_or_default();
                    if kind == "Secret" || encryption(&value).is_some() {
                        json!(UNKNOWN)
                    } else {
                        json!(value)
                    }
                };
                Value::Object(entries.map(|(key, value)| (key.clone(), readable(value))).collect())
            }
            _ if version.starts_with("source.toolkit.fluxcd.io/") => spec.clone(),
            _ => return,
        };
        self.held += footprint(&content) + 2 * (kind.len() + namespace.len() + name.len());
        let content = Rc::new(content);
        for tree in [tree, ANY_TREE] {
            self.objects.insert((tree, [kind, namespace, name].map(str::to_owned)), content.clone());
        }
    }

    fn insert_version(&mut self, version: &str, kind: &str) {
        let both = format!("{version}/{kind}");
        if both.len() < 400 && both.chars().all(|it| it.is_ascii_alphanumeric() || "./-".contains(it)) {
            self.api_versions.extend([version.to_owned(), both]);
        }
    }

    /// What a `{kind, name, namespace}` of an object in `namespace` refers to, in one tree.
    pub(super) fn find_in(&self, tree: usize, reference: &Value, namespace: Option<&str>) -> Option<&Value> {
        let (kind, name) = (text(&reference["kind"])?, text(&reference["name"])?);
        let namespaces = text(&reference["namespace"]).or(namespace).into_iter().chain([""]);
        namespaces
            .map(|it| (tree, [kind, it, name].map(str::to_owned)))
            .find_map(|key| self.objects.get(&key))
            .map(Rc::as_ref)
    }

    /// The own tree comes first, because the clusters of one repository use the same names.
    pub(super) fn find(&self, tree: usize, reference: &Value, namespace: Option<&str>) -> Option<&Value> {
        self.find_in(tree, reference, namespace).or_else(|| self.find_in(ANY_TREE, reference, namespace))
    }
}

/// `KIND NAME` of a reference.
pub(super) fn describe(reference: &Value) -> String {
    format!(
        "{} {}",
        text(&reference["kind"]).unwrap_or("source"),
        text(&reference["name"]).unwrap_or("without a name")
    )
}
