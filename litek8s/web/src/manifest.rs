//! One object as YAML, without the values that look like credentials. Pure.

use serde_json::Value;

use crate::reply::{Cause, Failure};

/// The kinds that the page shows, with their API paths. Secrets and ConfigMaps are not among them.
const KINDS: [(&str, &str, &str); 11] = [
    ("Node", "api/v1", "nodes"),
    ("Pod", "api/v1", "pods"),
    ("Service", "api/v1", "services"),
    ("PersistentVolumeClaim", "api/v1", "persistentvolumeclaims"),
    ("Deployment", "apis/apps/v1", "deployments"),
    ("ReplicaSet", "apis/apps/v1", "replicasets"),
    ("StatefulSet", "apis/apps/v1", "statefulsets"),
    ("DaemonSet", "apis/apps/v1", "daemonsets"),
    ("Job", "apis/batch/v1", "jobs"),
    ("CronJob", "apis/batch/v1", "cronjobs"),
    ("Ingress", "apis/networking.k8s.io/v1", "ingresses"),
];
/// It repeats the whole object as one string.
pub(crate) const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// Parts of the names of variables, flags, headers and annotations that hold credentials.
const SECRET_WORDS: [&str; 12] = [
    "pass",
    "pwd",
    "secret",
    "token",
    "key",
    "credential",
    "auth",
    "cookie",
    "salt",
    "dsn",
    "webhook",
    "private",
];
const HIDDEN: &str = "(hidden)";

pub(crate) fn path(kind: &str, namespace: &str, name: &str) -> Result<String, Failure> {
    let known = KINDS.iter().find(|(known, ..)| *known == kind);
    let (_, api, plural) =
        known.ok_or_else(|| Failure::new(Cause::Invalid, format!("the page does not show a {kind}")))?;
    if !litek8s_cli::is_name(name) || kind != "Node" && !litek8s_cli::is_name(namespace) {
        return Err(Failure::new(
            Cause::Invalid,
            format!("{namespace:?} and {name:?} do not name an object"),
        ));
    }
    let scope = if kind == "Node" { String::new() } else { format!("/namespaces/{namespace}") };
    Ok(format!("/{api}{scope}/{plural}/{name}"))
}

pub(crate) fn yaml(mut object: Value) -> Result<String, Failure> {
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("managedFields");
    }
    hide(&mut object);
    serde_saphyr::to_string(&object).map_err(Failure::unavailable)
}

fn is_secret_name(name: &str) -> bool {
    let name = name.to_lowercase();
    SECRET_WORDS.iter().any(|word| name.contains(word))
}

/// Whether a text has `password=…`, `token: …` or `--secret …`, or a URL with a password.
fn has_secret(text: &str) -> bool {
    let has_login =
        |rest: &str| rest.split(['/', ' ']).next().and_then(|host| host.split_once('@')).is_some();
    let mut names = text.split_inclusive(['=', ':']).filter(|part| part.ends_with(['=', ':']));
    let mut flags = text.split_whitespace().rev().skip(1).filter(|word| word.starts_with('-'));
    text.split("://").skip(1).any(has_login)
        || names.any(|part| part.split_whitespace().next_back().is_some_and(is_secret_name))
        || flags.any(is_secret_name)
}

/// Hides values where people write credentials: in variables, headers, command lines and annotations.
fn hide(value: &mut Value) {
    let hide_if = |value: &mut Value, is_secret: bool| {
        if value.as_str().is_some_and(|text| is_secret || has_secret(text)) {
            *value = HIDDEN.into();
        }
    };
    value.as_array_mut().into_iter().flatten().for_each(hide);
    let is_secret = value["name"].as_str().is_some_and(is_secret_name);
    for (key, field) in value.as_object_mut().into_iter().flatten() {
        match (key.as_str(), field) {
            ("value" | "path", field) => hide_if(field, is_secret && key == "value"),
            ("annotations", Value::Object(annotations)) => {
                annotations.remove(LAST_APPLIED);
                annotations.iter_mut().for_each(|(name, text)| hide_if(text, is_secret_name(name)));
            }
            ("command" | "args", Value::Array(words)) => {
                let mut follows_flag = false;
                for word in words {
                    let text = word.as_str().unwrap_or_default();
                    let is_flag = text.starts_with('-') && !text.contains('=') && is_secret_name(text);
                    hide_if(word, follows_flag && !is_flag);
                    follows_flag = is_flag;
                }
            }
            (_, field) => hide(field),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn credentials_are_hidden_and_settings_are_not() {
        let variable = |name: &str, value: &str| json!({"name": name, "value": value});
        let container = json!({"image": "keycloak:26",
            "args": ["--port", "8080", "--api-token", "hunter2", "--password=hunter2", "run --secret hunter2 now"],
            "env": [variable("MODE", "fast"), variable("DB_PASSWORD", "hunter2"),
                variable("DB", "postgres://app:hunter2@db/app"), variable("OPTIONS", "user=app password=hunter2"),
                {"name": "TOKEN", "valueFrom": {"secretKeyRef": {"name": "login", "key": "token"}}}],
            "livenessProbe": {"httpGet": {"path": "/?token=hunter2", "httpHeaders": [variable("Authorization", "hunter2")]}}});
        let annotations = json!({LAST_APPLIED: "hunter2", "example.com/api-key": "hunter2", "note": "plain"});
        let text = yaml(json!({"metadata": {"annotations": annotations, "managedFields": ["hunter2"]},
            "spec": {"containers": [container]}}))
        .unwrap();
        assert!(!text.contains("hunter2"), "{text}");
        for shown in
            ["keycloak:26", "8080", "--api-token", "fast", "DB_PASSWORD", "name: login", "note: plain"]
        {
            assert!(text.contains(shown), "{shown}: {text}");
        }
    }

    #[test]
    fn the_browser_reaches_only_the_listed_kinds() {
        assert_eq!(path("Deployment", "a", "b").unwrap(), "/apis/apps/v1/namespaces/a/deployments/b");
        assert_eq!(path("Node", "", "b").unwrap(), "/api/v1/nodes/b");
        for [kind, namespace, name] in [["Secret", "a", "b"], ["Pod", "a", "../secrets/b"], ["Pod", "", "b"]]
        {
            assert_eq!(path(kind, namespace, name).unwrap_err().cause, Cause::Invalid);
        }
    }
}
