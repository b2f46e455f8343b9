//! One object as YAML, with placeholders for its literal values.

use serde_json::Value;

use crate::hidden::Hidden;
use crate::reply::{Cause, Failure};

/// The kinds whose YAML the page shows, with their APIs and resources. Secrets and ConfigMaps are not among them.
const NAMESPACED: [[&str; 3]; 13] = [
    ["Pod", "api/v1", "pods"],
    ["Service", "api/v1", "services"],
    ["PersistentVolumeClaim", "api/v1", "persistentvolumeclaims"],
    ["Deployment", "apis/apps/v1", "deployments"],
    ["ReplicaSet", "apis/apps/v1", "replicasets"],
    ["StatefulSet", "apis/apps/v1", "statefulsets"],
    ["DaemonSet", "apis/apps/v1", "daemonsets"],
    ["Job", "apis/batch/v1", "jobs"],
    ["CronJob", "apis/batch/v1", "cronjobs"],
    ["HorizontalPodAutoscaler", "apis/autoscaling/v2", "horizontalpodautoscalers"],
    ["Ingress", "apis/networking.k8s.io/v1", "ingresses"],
    ["NetworkPolicy", "apis/networking.k8s.io/v1", "networkpolicies"],
    ["VipAddress", "apis/netwrangler.dev/v1", "vipaddresses"],
];
const GLOBAL: [[&str; 3]; 9] = [
    ["Node", "api/v1", "nodes"],
    ["Namespace", "api/v1", "namespaces"],
    ["PersistentVolume", "api/v1", "persistentvolumes"],
    ["StorageClass", "apis/storage.k8s.io/v1", "storageclasses"],
    ["ClusterNetworkPolicy", "apis/policy.networking.k8s.io/v1alpha2", "clusternetworkpolicies"],
    ["VipNetwork", "apis/netwrangler.dev/v1", "vipnetworks"],
    ["VipGateway", "apis/netwrangler.dev/v1", "vipgateways"],
    ["BgpPeer", "apis/netwrangler.dev/v1", "bgppeers"],
    ["MeshPeer", "apis/litek8s.dev/v1", "meshpeers"],
];
/// It repeats the whole object as one string.
pub(crate) const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// The fields of these kinds in which people or programs write free text, wherever they are. The other strings are names,
/// references, addresses, quantities and Kubernetes' own words.
const LITERALS: [&str; 9] = [
    "annotations",
    "userAnnotations",
    "volumeAttributes",
    "mountOptions",
    "parameters",
    "command",
    "args",
    // Of a variable, a header, a sysctl or an option.
    "value",
    // Of a gitRepo volume.
    "repository",
];
/// Likewise, with the field that they are in.
const NESTED_LITERALS: [[&str; 2]; 4] =
    [["httpGet", "path"], ["flexVolume", "options"], ["terminated", "message"], ["waiting", "message"]];
/// Their values have the syntax of labels, and objects are selected by them.
const LABELS: [&str; 6] = ["labels", "matchLabels", "nodeSelector", "selector", "taints", "tolerations"];

/// Whether the page shows the YAML of this kind. Its name in lower case then names it for `kubectl` too.
pub(crate) fn is_shown(kind: &str) -> bool {
    NAMESPACED.iter().chain(&GLOBAL).any(|[known, ..]| *known == kind)
}

pub(crate) fn path([kind, namespace, name]: [&str; 3]) -> Result<String, Failure> {
    let (kinds, scope) = match namespace {
        "" => (&GLOBAL[..], String::new()),
        _ => (&NAMESPACED[..], format!("/namespaces/{namespace}")),
    };
    let is_named =
        litek8s_command::is_name(name) && (namespace.is_empty() || litek8s_command::is_name(namespace));
    let known = kinds.iter().find(|[known, ..]| *known == kind && is_named);
    let [_, api, plural] = known
        .ok_or_else(|| Failure::new(Cause::Invalid, "the web UI does not show the YAML of this object"))?;
    Ok(format!("/{api}{scope}/{plural}/{name}"))
}

pub(crate) fn yaml(mut object: Value, hidden: &Hidden) -> Result<String, Failure> {
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("managedFields");
    }
    let uid = object["metadata"]["uid"].to_string();
    hide_literals(&mut object, "", &uid, hidden);
    serde_saphyr::to_string(&object).map_err(Failure::unavailable)
}

/// `parent` is the name of the field that has `value`, and `place` the whole way to it.
fn hide_literals(value: &mut Value, parent: &str, place: &str, hidden: &Hidden) {
    for (index, item) in value.as_array_mut().into_iter().flatten().enumerate() {
        hide_literals(item, parent, &format!("{place}/{index}"), hidden);
    }
    for (key, field) in value.as_object_mut().into_iter().flatten() {
        let (key, place) = (key.as_str(), format!("{place}/{key}"));
        if LITERALS.contains(&key) || NESTED_LITERALS.contains(&[parent, key]) {
            hide(field, &place, hidden);
        } else if !LABELS.contains(&key) {
            hide_literals(field, key, &place, hidden);
        }
    }
}

/// The keys of a map stay. A command line is one value.
fn hide(value: &mut Value, place: &str, hidden: &Hidden) {
    match value {
        Value::Object(map) => {
            map.remove(LAST_APPLIED);
            map.iter_mut().for_each(|(key, field)| hide(field, &format!("{place}/{key}"), hidden));
        }
        Value::String(text) => *text = hidden.hide(place, text),
        Value::Array(_) => *value = hidden.hide(place, &value.to_string()).into(),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn literal_values_are_hidden_whatever_they_are_called_and_names_are_not() {
        let variable = |name: &str, value: &str| json!({"name": name, "value": value});
        let get = json!({"httpGet": {"path": "/hunter2", "httpHeaders": [variable("X-Id", "hunter2")]}});
        let container = json!({"image": "keycloak:26", "command": ["db", "-phunter2"], "args": ["hunter2"],
            "env": [variable("ADMIN_PW", "hunter2"), variable("DB", "app:hunter2@tcp(db:3306)/app"),
                variable("INI", "[db]\npassword = hunter2"),
                {"name": "TOKEN", "valueFrom": {"secretKeyRef": {"name": "login", "key": "token"}}}],
            "livenessProbe": get, "lifecycle": {"preStop": {"exec": {"command": ["hunter2"]}}}});
        let metadata = json!({"labels": {"command": "serve"}, "annotations": {"note": "hunter2"}});
        let volumes = json!([{"csi": {"volumeAttributes": {"a": "hunter2"}}}, {"hostPath": {"path": "/srv"}},
            {"mountOptions": ["password=hunter2"], "parameters": {"a": "hunter2"}},
            {"flexVolume": {"options": {"a": "hunter2"}}}, {"gitRepo": {"repository": "https://hunter2@git"}}]);
        let status = json!({"state": {"waiting": {"reason": "RunContainerError", "message": "hunter2"}},
            "lastState": {"terminated": {"message": "hunter2"}}});
        let object = json!({"metadata": {"annotations": {LAST_APPLIED: "a"}, "managedFields": ["hunter2"]},
            "spec": {"template": {"metadata": metadata, "spec": {"initContainers": [container], "volumes": volumes,
                "tolerations": [{"key": "k", "value": "gpu"}]}}},
            "status": {"containerStatuses": [status]}});
        let text = yaml(object, &Hidden::default()).unwrap();
        assert!(!text.contains("hunter2") && !text.contains(LAST_APPLIED), "{text}");
        for shown in
            ["keycloak:26", "ADMIN_PW", "name: login", "note: (", "serve", "/srv", "gpu", "RunContainer"]
        {
            assert!(text.contains(shown), "{shown}: {text}");
        }
    }

    #[test]
    fn a_command_line_is_revealed_as_a_whole() {
        let hidden = Hidden::default();
        let text = yaml(json!({"args": ["--port", "80"]}), &hidden).unwrap();
        assert_eq!(hidden.first_in(&text).unwrap(), r#"["--port","80"]"#);
    }

    #[test]
    fn the_browser_reaches_only_the_listed_kinds() {
        assert_eq!(path(["Deployment", "a", "b"]).unwrap(), "/apis/apps/v1/namespaces/a/deployments/b");
        assert_eq!(path(["Node", "", "b"]).unwrap(), "/api/v1/nodes/b");
        for object in [["Secret", "a", "b"], ["Pod", "a", "../secrets/b"], ["Pod", "", "b"]] {
            assert_eq!(path(object).unwrap_err().cause, Cause::Invalid);
        }
    }
}
