//! Asks the nodes' code about the definitions and pods of Multus. Pure.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::DynamicObject;
use litek8s_attachments::{is_granted, plugin_types, selected_networks};
use litek8s_manifests::Object;
use serde::Deserialize;

use crate::report::{Judgement, Verdict};
use crate::variables::UNKNOWN;

pub(crate) const KIND: &str = "NetworkAttachmentDefinition";
const PAGE: &str = "docs/networking/pod-on-lan.md";

/// The NetworkAttachmentDefinitions, by namespace and name.
pub(crate) struct Networks(BTreeMap<(String, String), DynamicObject>);

impl Networks {
    pub(crate) fn among(objects: impl Iterator<Item = Object>) -> Self {
        let entry = |it: Object| Some(((it.namespace()?.to_owned(), it.name.clone()), definition(&it)?));
        Self(objects.filter_map(entry).collect())
    }

    /// Whether the pod of an object in `own_namespace` would get its interfaces.
    pub(crate) fn of_pod(&self, mut pod: Pod, own_namespace: Option<&str>) -> Option<Judgement> {
        let own = own_namespace.unwrap_or("default");
        pod.metadata.namespace = Some(own.to_owned());
        let selected = match selected_networks(&pod) {
            Err(_) if pod.annotations().values().any(|text| text.contains(UNKNOWN)) => return None,
            Err(why) => return Some((Verdict::Edit, format!("{why} ({PAGE})"))),
            Ok(selected) => selected,
        };
        let lacks_grant =
            |key: &&(String, String)| key.0 != own && !self.0.get(*key).is_some_and(|it| is_granted(it, own));
        let key @ (namespace, name) = selected.iter().find(lacks_grant)?;
        let is_certain = self.0.contains_key(key) && own_namespace.is_some();
        let advice =
            format!("the {KIND} {namespace}/{name} needs {own} in its annotation litek8s.dev/namespaces");
        Some((if is_certain { Verdict::Edit } else { Verdict::Note }, advice))
    }
}

fn definition(object: &Object) -> Option<DynamicObject> {
    (object.kind.kind == KIND).then(|| DynamicObject::deserialize(&object.content).ok()).flatten()
}

pub(crate) fn of_definition(object: &Object) -> Option<Judgement> {
    match plugin_types(&definition(object)?) {
        Ok(types) => {
            Some((Verdict::Note, format!("its nodes need the CNI plugins {} ({PAGE})", types.join(", "))))
        }
        Err(_) if object.content["spec"]["config"].as_str().is_some_and(|it| it.contains(UNKNOWN)) => None,
        Err(why) => Some((Verdict::Edit, why.to_string())),
    }
}
