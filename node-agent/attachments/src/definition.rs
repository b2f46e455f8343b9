//! Gets a NetworkAttachmentDefinition, and reads its CNI configuration and the namespaces that may use it.

use std::time::Duration;

use kube::api::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Api, ResourceExt};
use litek8s_client::Client;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::error::{AttachmentError, Result};
use crate::selection::{Selection, check_name};

/// Annotation of a NetworkAttachmentDefinition, by the user: the other namespaces whose pods may use it, separated by
/// commas, or `*`.
const GRANT: &str = "litek8s.dev/namespaces";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_CONFIG_BYTES: usize = 64 * 1024;
const MAX_PLUGINS: usize = 8;

pub(crate) async fn get(client: &Client, selection: &Selection) -> Result<DynamicObject> {
    let kind = GroupVersionKind::gvk("k8s.cni.cncf.io", "v1", "NetworkAttachmentDefinition");
    let resource = ApiResource::from_gvk_with_plural(&kind, "network-attachment-definitions");
    let api = Api::<DynamicObject>::namespaced_with(client.kube(), &selection.namespace, &resource);
    match client.unless_offline(timeout(REQUEST_TIMEOUT, api.get(&selection.name))).await {
        Some(Ok(Ok(definition))) => Ok(definition),
        Some(Ok(Err(kube::Error::Api(status)))) if status.code == 404 => Err(AttachmentError::NoDefinition),
        Some(Ok(Err(error))) => Err(AttachmentError::Unavailable(error.to_string())),
        Some(Err(_)) | None => Err(AttachmentError::Unavailable("no server answers".to_owned())),
    }
}

pub(crate) fn check_grant(definition: &DynamicObject, namespace: &str) -> Result<()> {
    let others = definition.annotations().get(GRANT).into_iter().flat_map(|list| list.split(','));
    let mut granted = others.map(str::trim).chain(definition.metadata.namespace.as_deref());
    if granted.any(|one| one == "*" || one == namespace) {
        return Ok(());
    }
    Err(AttachmentError::NotGranted(namespace.to_owned()))
}

/// The configuration of each plugin: at least one object, each with `type`, `name` and `cniVersion`.
pub(crate) fn plugins(definition: &DynamicObject) -> std::result::Result<Vec<Value>, String> {
    let text = definition.data["spec"]["config"].as_str().unwrap_or_default();
    if text.trim().is_empty() {
        return Err("it is empty, and files in /etc/cni are not read".to_owned());
    }
    if text.len() > MAX_CONFIG_BYTES {
        return Err(format!("it has {} bytes; the limit is {MAX_CONFIG_BYTES}", text.len()));
    }
    let config: Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
    let name = config["name"].as_str().filter(|name| !name.is_empty());
    let name = name.map_or_else(|| definition.name_any(), str::to_owned);
    check_name("name", &name, 253)?;
    // The earlier versions differ only in their results, which list no interfaces.
    let version = config["cniVersion"].as_str().filter(|version| !["", "0.1.0", "0.2.0"].contains(version));
    let mut plugins = config["plugins"].as_array().cloned().unwrap_or_else(|| vec![config.clone()]);
    if !(1..=MAX_PLUGINS).contains(&plugins.len()) {
        return Err(format!("it has {} plugins, and needs 1 to {MAX_PLUGINS}", plugins.len()));
    }
    for plugin in &mut plugins {
        check_name("type", plugin["type"].as_str().unwrap_or_default(), 63)?;
        if let Some(ipam) = plugin["ipam"]["type"].as_str().filter(|ipam| !ipam.is_empty()) {
            check_name("ipam.type", ipam, 63)?;
        }
        if !plugin["runtimeConfig"].is_null() && !plugin["runtimeConfig"].is_object() {
            return Err("runtimeConfig is not an object".to_owned());
        }
        plugin["name"] = json!(name);
        plugin["cniVersion"] = json!(version.unwrap_or("0.3.1"));
    }
    Ok(plugins)
}

/// The names of the programs that these configurations need.
pub(crate) fn types(plugins: &[Value]) -> Vec<String> {
    let names = plugins.iter().flat_map(|plugin| [&plugin["type"], &plugin["ipam"]["type"]]);
    names.filter_map(Value::as_str).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}
