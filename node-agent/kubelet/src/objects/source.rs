//! ConfigMaps and Secrets as one thing: a source of keys and values. No type that holds one is `Debug`.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    ConfigMap,
    Secret,
}

/// A ConfigMap or a Secret in a pod's namespace. It displays as in upstream's messages: `configmap "name"`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Reference {
    pub(crate) kind: Kind,
    pub(crate) name: String,
}

impl Reference {
    pub(crate) fn config_map(name: &str) -> Self {
        Self { kind: Kind::ConfigMap, name: name.to_owned() }
    }

    pub(crate) fn secret(name: &str) -> Self {
        Self { kind: Kind::Secret, name: name.to_owned() }
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            Kind::ConfigMap => write!(f, "configmap {:?}", self.name),
            Kind::Secret => write!(f, "secret {:?}", self.name),
        }
    }
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Source {
    ConfigMap(Arc<ConfigMap>),
    Secret(Arc<Secret>),
}

impl Source {
    /// What variables can read: `data`.
    pub(crate) fn variables(&self) -> BTreeMap<&str, &[u8]> {
        match self {
            Self::ConfigMap(map) => {
                map.data.iter().flatten().map(|(key, value)| (key.as_str(), value.as_bytes())).collect()
            }
            Self::Secret(secret) => binary(secret.data.as_ref()).collect(),
        }
    }

    /// What volumes can show: `binaryData` too.
    pub(crate) fn files(&self) -> BTreeMap<&str, &[u8]> {
        let mut files = self.variables();
        if let Self::ConfigMap(map) = self {
            files.extend(binary(map.binary_data.as_ref()));
        }
        files
    }
}

fn binary(data: Option<&BTreeMap<String, ByteString>>) -> impl Iterator<Item = (&str, &[u8])> {
    data.into_iter().flatten().map(|(key, value)| (key.as_str(), value.0.as_slice()))
}

/// What the API has said about some sources: their content, or that they do not exist.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sources(BTreeMap<String, Option<Source>>);

impl Sources {
    pub(crate) fn insert(&mut self, reference: &Reference, source: Option<Source>) {
        self.0.insert(reference.to_string(), source);
    }

    pub(crate) fn extend(&mut self, newer: &Self) {
        self.0.extend(newer.0.clone());
    }

    /// Removes the Secrets that exist, and returns them.
    pub(crate) fn take_secrets(&mut self) -> Self {
        Self(self.0.extract_if(.., |_, source| matches!(source, Some(Source::Secret(_)))).collect())
    }

    /// The API's answer, if there was one.
    pub(crate) fn answer(&self, reference: &Reference) -> Option<&Option<Source>> {
        self.0.get(&reference.to_string())
    }

    /// A source that a pod needs; `None` if it is optional and does not exist.
    pub(crate) fn require(
        &self,
        reference: &Reference,
        optional: Option<bool>,
    ) -> Result<Option<&Source>, String> {
        match self.answer(reference) {
            Some(Some(source)) => Ok(Some(source)),
            Some(None) if optional == Some(true) => Ok(None),
            Some(None) => Err(format!("{reference} not found")),
            None => Err(super::FetchError::timeout(&reference.to_string()).to_string()),
        }
    }
}
