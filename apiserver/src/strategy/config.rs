//! ConfigMaps and Secrets: the size limit of their values, the type of a Secret and the keys that it demands.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use litek8s_machinery::decode::base64_len;
use litek8s_machinery::field::FieldError;
use serde_json::{Map, Value};

use super::{Strategy, WriteContext};
use crate::response::Failure;

/// The most that the values of one object may hold, in bytes, unless `--max-object-bytes` is raised.
const MAX_SIZE: usize = 1024 * 1024;

/// The behaviour of ConfigMaps and Secrets.
pub(super) struct Config {
    /// Whether it is a Secret.
    pub(super) secret: bool,
}

impl Strategy for Config {
    fn prepare_create(&self, _: &WriteContext<'_>, object: &mut Value) -> Result<(), Failure> {
        self.settle(object);
        Ok(())
    }

    fn prepare_update(&self, _: &WriteContext<'_>, object: &mut Value, _: &Value) -> Result<(), Failure> {
        self.settle(object);
        Ok(())
    }

    fn validate(&self, cx: &WriteContext<'_>, object: &Value, old: Option<&Value>) -> Vec<FieldError> {
        let mut errors = Vec::new();
        let mut size = 0;
        for (field, encoded) in [("data", self.secret), ("binaryData", true)] {
            for (key, value) in object[field].as_object().into_iter().flatten() {
                let text = value.as_str().unwrap_or_default();
                let decoded = if encoded { base64_len(text) } else { Some(text.len()) };
                size += decoded.unwrap_or_else(|| {
                    let path = format!("{field}[{key}]");
                    errors.push(FieldError::invalid(path, "<value omitted>", "must be base64"));
                    0
                });
                if field == "binaryData" && object["data"].get(key).is_some() {
                    let detail = "duplicate of key present in binaryData";
                    errors.push(FieldError::invalid(format!("data[{key}]"), key.as_str(), detail));
                }
            }
        }
        // The ratio of the defaults, which leaves room for base64 and the metadata.
        let limit = MAX_SIZE.max(cx.max_object() / 3 * 2);
        if size > limit {
            errors.push(FieldError::too_long(if self.secret { "data" } else { "" }, limit));
        }
        // A Secret that was stored without its keys can still lose its finalizers.
        if self.secret && old.is_none_or(|old| type_errors(old).is_empty()) {
            errors.extend(type_errors(object));
        }
        errors
    }
}

impl Config {
    /// Sets the type of a Secret that has none to `Opaque`.
    fn settle(&self, object: &mut Value) {
        if !self.secret {
            return;
        }
        let Some(map) = object.as_object_mut() else { return };
        let kind = map.entry("type").or_insert(Value::Null);
        if kind.as_str().unwrap_or_default().is_empty() {
            *kind = Value::from("Opaque");
        }
    }
}

/// What a Secret lacks for its type. No error shows anything of its values.
fn type_errors(secret: &Value) -> Vec<FieldError> {
    let data = &secret["data"];
    let absent = |key: &&str| data.get(*key).is_none();
    let is_empty = |value: &Value| value.as_str().is_none_or(str::is_empty);
    let required = |key: &str| FieldError::required(format!("data[{key}]"), "");
    let (login, account) = (["username", "password"], "kubernetes.io/service-account.name");
    match secret["type"].as_str().and_then(|name| name.strip_prefix("kubernetes.io/")) {
        Some("tls") => ["tls.crt", "tls.key"].into_iter().filter(absent).map(required).collect(),
        Some("basic-auth") if login.iter().all(absent) => login.map(required).into(),
        Some("ssh-auth") if is_empty(&data["ssh-privatekey"]) => vec![required("ssh-privatekey")],
        Some("service-account-token") if is_empty(&secret["metadata"]["annotations"][account]) => {
            vec![FieldError::required(format!("metadata.annotations[{account}]"), "")]
        }
        Some(name @ ("dockercfg" | "dockerconfigjson")) => {
            let key = format!(".{name}");
            let Some(text) = data[&key].as_str() else { return vec![required(&key)] };
            let bytes = STANDARD.decode(text).unwrap_or_default();
            // Go's parser takes `null` for an object, and tolerates invalid UTF-8.
            if serde_json::from_str::<Option<Map<String, Value>>>(&String::from_utf8_lossy(&bytes)).is_ok() {
                return Vec::new();
            }
            let path = format!("data[{key}]");
            vec![FieldError::invalid(path, "<secret contents redacted>", "must be a JSON object")]
        }
        _ => Vec::new(),
    }
}
