//! What a node would make of a pod or a definition, for programs that only have manifests. Pure.

use k8s_openapi::api::core::v1::Pod;
use kube::api::DynamicObject;

use crate::error::{AttachmentError, Result};
use crate::{definition, selection};

/// The namespace and name of each definition that a pod selects. A pod without a namespace is in `default`.
///
/// # Errors
/// Why a node refuses the pod's annotations.
pub fn selected_networks(pod: &Pod) -> Result<Vec<(String, String)>> {
    let all = selection::of_pod(pod)?;
    Ok(all.into_iter().map(|one| (one.namespace, one.name)).collect())
}

/// The CNI plugins that a definition needs, with those for IPAM.
///
/// # Errors
/// Why a node refuses the definition.
pub fn plugin_types(definition: &DynamicObject) -> Result<Vec<String>> {
    let plugins = definition::plugins(definition).map_err(AttachmentError::Config)?;
    Ok(definition::types(&plugins))
}

/// Whether the pods of a namespace may use a definition.
pub fn is_granted(definition: &DynamicObject, namespace: &str) -> bool {
    definition::check_grant(definition, namespace).is_ok()
}
