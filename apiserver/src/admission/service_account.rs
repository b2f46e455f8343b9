//! The `ServiceAccount` plugin: a pod runs as a ServiceAccount of its namespace and finds that account's token in a
//! projected volume.

use litek8s_machinery::gvk::GroupResource;
use litek8s_machinery::object::metadata;
use litek8s_machinery::status::Status;
use litek8s_store::{GroupResource as StoreResource, ObjectKey};
use serde_json::{Value, json};

use crate::admission::Context;
use crate::authorization::MIRROR;
use crate::decoding;
use crate::object_meta::random_name;
use crate::response::Failure;

/// The beginning of the token volume's name.
const VOLUME_PREFIX: &str = "kube-api-access-";
/// Where containers find the token, the CA bundle and their namespace.
const MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// The requested lifetime of a token in seconds: an hour plus seven seconds, which marks it as the default
/// (`WarnOnlyBoundTokenExpirationPeriod` upstream).
const TOKEN_SECONDS: u32 = 3607;

/// Sets the ServiceAccount of a new pod (`default` unless it names one) and mounts its token; 403 if the account does
/// not exist.
pub(super) fn admit_create(cx: &Context<'_>, object: &mut Value) -> Result<(), Failure> {
    // A mirror pod has no ServiceAccount.
    if metadata::field(object, "annotations").is_some_and(|a| a.get(MIRROR).is_some()) {
        return Ok(());
    }
    let spec = metadata::object(object, "spec");
    let given = spec["serviceAccountName"].as_str().or(spec["serviceAccount"].as_str()).unwrap_or_default();
    let name = if given.is_empty() { "default".to_owned() } else { given.to_owned() };
    spec["serviceAccountName"] = Value::from(name.clone());
    spec["serviceAccount"] = Value::from(name.clone());
    let accounts = StoreResource::new("", "serviceaccounts");
    let stored = cx.view.get(&ObjectKey::new(accounts, cx.namespace, &name));
    let account: Value = match stored {
        Some(account) => decoding::stored(account).unwrap_or_default(),
        // A controller creates the default ServiceAccount shortly after its namespace; pods need not wait for it.
        None if name == "default" => Value::Null,
        None => {
            let ns = cx.namespace;
            let why =
                format!("error looking up service account {ns}/{name}: serviceaccount {name:?} not found");
            let pod = metadata::text(object, "name");
            return Err(Status::forbidden(&GroupResource::new("", "pods"), pod, why));
        }
    };
    if spec["imagePullSecrets"].as_array().is_none_or(Vec::is_empty)
        && account["imagePullSecrets"].as_array().is_some_and(|list| !list.is_empty())
    {
        spec["imagePullSecrets"] = account["imagePullSecrets"].clone();
    }
    let automount = spec["automountServiceAccountToken"]
        .as_bool()
        .or(account["automountServiceAccountToken"].as_bool())
        .unwrap_or(true);
    if automount {
        mount_token(spec);
    }
    if let Some(map) = spec.as_object_mut() {
        map.retain(|_, value| !value.is_null());
    }
    Ok(())
}

/// Adds the token volume and mounts it into every container that has no other mount at that path.
fn mount_token(spec: &mut Value) {
    // The plugin runs again after a webhook has added a container.
    let mut names =
        spec["volumes"].as_array().into_iter().flatten().filter_map(|volume| volume["name"].as_str());
    let existing = names.find(|name| name.starts_with(VOLUME_PREFIX)).map(str::to_owned);
    let name = existing.clone().unwrap_or_else(|| random_name(VOLUME_PREFIX));
    let mut used = false;
    for list in ["initContainers", "containers"] {
        for container in spec[list].as_array_mut().into_iter().flatten() {
            let mounts = &mut container["volumeMounts"];
            if mounts.as_array().into_iter().flatten().any(|mount| mount["mountPath"] == MOUNT_PATH) {
                continue;
            }
            let mount = json!({"name": name, "mountPath": MOUNT_PATH, "readOnly": true});
            push(mounts, mount);
            used = true;
        }
    }
    if !used || existing.is_some() {
        return;
    }
    let volume = json!({"name": name, "projected": {"defaultMode": 420, "sources": [
        {"serviceAccountToken": {"expirationSeconds": TOKEN_SECONDS, "path": "token"}},
        {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
        {"downwardAPI": {"items": [
            {"path": "namespace", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"}},
        ]}},
    ]}});
    push(&mut spec["volumes"], volume);
}

/// Appends to a list, which may be absent.
fn push(list: &mut Value, item: Value) {
    match list.as_array_mut() {
        Some(items) => items.push(item),
        None => *list = Value::Array(vec![item]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_mounted_once_where_nothing_else_is() {
        let mut spec = json!({"containers": [
            {"name": "a"},
            {"name": "b", "volumeMounts": [{"name": "own", "mountPath": MOUNT_PATH}]},
        ]});
        mount_token(&mut spec);
        assert_eq!(spec["volumes"].as_array().map(Vec::len), Some(1));
        assert_eq!(spec["containers"][0]["volumeMounts"][0]["name"], spec["volumes"][0]["name"]);
        assert_eq!(spec["containers"][1]["volumeMounts"][0]["name"], "own");
        spec["containers"].as_array_mut().unwrap().push(json!({"name": "injected"}));
        mount_token(&mut spec);
        assert_eq!(spec["volumes"].as_array().map(Vec::len), Some(1));
        assert_eq!(spec["containers"][2]["volumeMounts"], spec["containers"][0]["volumeMounts"]);
        let mut own = json!({"containers": [{"name": "b", "volumeMounts": [{"name": "own", "mountPath": MOUNT_PATH}]}]});
        mount_token(&mut own);
        assert!(own.get("volumes").is_none_or(Value::is_null));
    }
}
