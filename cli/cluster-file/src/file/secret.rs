//! A Secret of the cluster file, whose values are references.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;
use serde_json::{Value, json};

use super::reference::Reference;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Secret {
    namespace: String,
    name: String,
    kind: Option<String>,
    data: BTreeMap<String, Reference>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WrittenSecret {
    namespace: Option<String>,
    name: String,
    #[serde(rename = "type")]
    kind: Option<String>,
    data: Value,
}

impl Secret {
    pub(super) fn new(written: WrittenSecret, directory: &Path) -> Result<Self> {
        let WrittenSecret { namespace, name, kind, data } = written;
        let namespace = namespace.unwrap_or_else(|| "default".to_owned());
        let references = || {
            ensure!(
                [&namespace, &name].iter().all(|it| litek8s_command::is_name(it)),
                "this is not a valid name"
            );
            let reference = |(key, value): (&String, &Value)| {
                // A missing space makes a value part of its key.
                let is_plain = |it: char| it.is_ascii_alphanumeric() || "-._".contains(it);
                ensure!(
                    key.chars().all(is_plain),
                    "a key of `data` has only letters, digits, `-`, `.` and `_`"
                );
                Ok((key.clone(), Reference::new(value, directory).with_context(|| key.clone())?))
            };
            let data = data.as_object().context("data: expected keys with references")?;
            data.iter().map(reference).collect::<Result<_>>()
        };
        let data = references().with_context(|| format!("the secret {namespace}/{name}"))?;
        Ok(Self { namespace, name, kind, data })
    }

    /// Reads the values, and returns the object for the API.
    pub(crate) fn read(&self) -> Result<Value> {
        let Self { namespace, name, kind, .. } = self;
        let mut data = BTreeMap::new();
        for (key, reference) in &self.data {
            let value = reference.bytes().with_context(|| format!("the secret {namespace}/{name}: {key}"))?;
            data.insert(key, BASE64_STANDARD.encode(value));
        }
        let (metadata, kind) =
            (json!({"namespace": namespace, "name": name}), kind.as_deref().unwrap_or("Opaque"));
        Ok(json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": kind, "data": data}))
    }
}
