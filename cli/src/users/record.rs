//! What the cluster remembers of a user: a ConfigMap in `kube-system`. It outlasts the user's namespaces, so that a
//! valid certificate is never forgotten. It grants nothing.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{DeleteParams, ListParams, ObjectMeta, PostParams, Preconditions};
use kube::{Api, Client, ResourceExt};
use serde::{Deserialize, Serialize};

/// Label of a user's record and bindings: the person for whom `litek8s kubeconfig create` made them.
pub(crate) const LABEL: &str = "litek8s.dev/kubeconfig-user";
const NAMESPACE: &str = "kube-system";
const KEY: &str = "user.json";

/// One of Kubernetes' ClusterRoles for people.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Role {
    /// Read objects and logs, but no Secrets
    #[default]
    View,
    /// Also run applications, and read their Secrets
    Edit,
    /// Also give permissions to others
    Admin,
    /// Do anything; needs --all-namespaces
    ClusterAdmin,
}

impl Role {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::View => "view",
            Self::Edit => "edit",
            Self::Admin => "admin",
            Self::ClusterAdmin => "cluster-admin",
        }
    }
}

/// Where a role applies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Scope {
    pub(crate) all_namespaces: bool,
    pub(crate) namespaces: BTreeSet<String>,
}

impl Scope {
    pub(crate) fn is_empty(&self) -> bool {
        !self.all_namespaces && self.namespaces.is_empty()
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.all_namespaces |= other.all_namespaces;
        self.namespaces.extend(other.namespaces.iter().cloned());
    }

    pub(crate) fn describe(&self) -> String {
        let names = self.namespaces.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        match self.namespaces.len() {
            _ if self.all_namespaces => "all namespaces".to_owned(),
            1 => format!("the namespace {names}"),
            _ => format!("the namespaces {names}"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Record {
    pub(crate) role: Role,
    pub(crate) scope: Scope,
    /// Where the user has ever had more than `view`, and so could take Secrets and tokens.
    pub(crate) has_written: Scope,
    /// The end of the certificate that lasts longest.
    pub(crate) expires: k8s_openapi::apimachinery::pkg::apis::meta::v1::Time,
    /// The `--server` of the last kubeconfig.
    pub(crate) server: Option<String>,
    /// The ConfigMap's, so that of two commands for one user only one succeeds.
    #[serde(skip)]
    pub(crate) resource_version: Option<String>,
}

impl Record {
    pub(crate) fn expires(&self) -> Timestamp {
        self.expires.0
    }

    fn of(map: &ConfigMap) -> anyhow::Result<Self> {
        let text = map.data.as_ref().and_then(|data| data.get(KEY)).map_or("", String::as_str);
        let record: Self = serde_json::from_str(text).with_context(|| {
            format!(
                "the ConfigMap {NAMESPACE}/{} is damaged: end the user's access with `litek8s certificate \
                 revoke`, and then delete the ConfigMap",
                map.name_any()
            )
        })?;
        Ok(Self { resource_version: map.resource_version(), ..record })
    }

    pub(crate) async fn read(client: &Client, user: &str) -> anyhow::Result<Option<Self>> {
        let map = api(client).get_opt(&name(user)).await.context("failed to look up the user")?;
        map.as_ref().map(Self::of).transpose()
    }

    /// All records, by user.
    pub(crate) async fn all(client: &Client) -> anyhow::Result<BTreeMap<String, Self>> {
        let maps = api(client).list(&ListParams::default().labels(LABEL)).await;
        let entry =
            |map: &ConfigMap| Ok((map.labels().get(LABEL).cloned().unwrap_or_default(), Self::of(map)?));
        maps.context("failed to list the users")?.iter().map(entry).collect()
    }

    pub(crate) async fn write(&self, client: &Client, user: &str) -> anyhow::Result<()> {
        let metadata = ObjectMeta {
            name: Some(name(user)),
            labels: Some([(LABEL.to_owned(), user.to_owned())].into()),
            resource_version: self.resource_version.clone(),
            ..ObjectMeta::default()
        };
        let data = Some([(KEY.to_owned(), serde_json::to_string(self)?)].into());
        let (map, params) = (ConfigMap { metadata, data, ..ConfigMap::default() }, PostParams::default());
        let written = match self.resource_version {
            Some(_) => api(client).replace(&name(user), &params, &map).await,
            None => api(client).create(&params, &map).await,
        };
        unless_changed(written, user)
    }

    pub(crate) async fn delete(&self, client: &Client, user: &str) -> anyhow::Result<()> {
        let preconditions = Preconditions { resource_version: self.resource_version.clone(), uid: None };
        let params = DeleteParams::default().preconditions(preconditions);
        unless_changed(api(client).delete(&name(user), &params).await, user)
    }
}

fn unless_changed<T>(result: kube::Result<T>, user: &str) -> anyhow::Result<()> {
    match result {
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => {
            anyhow::bail!("another command has changed the access of {user} meanwhile: run this one again")
        }
        result => result.map(drop).with_context(|| format!("failed to update the record of {user}")),
    }
}

fn api(client: &Client) -> Api<ConfigMap> {
    Api::namespaced(client.clone(), NAMESPACE)
}

fn name(user: &str) -> String {
    format!("litek8s-user-{user}")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn the_record_of_the_first_release_opens_and_a_damaged_one_is_named() {
        let map = |text: &str| -> ConfigMap {
            serde_json::from_value(json!({"metadata": {"name": name("alice")}, "data": {KEY: text}})).unwrap()
        };
        let stored = include_str!("../../../compat/releases/kubeconfig-user.json");
        let record = Record::of(&map(stored)).unwrap();
        assert_eq!((record.role, record.scope.describe().as_str()), (Role::Edit, "the namespace alice"));
        assert_eq!(json!(record), serde_json::from_str::<Value>(stored).unwrap());
        let error = Record::of(&map("{}")).unwrap_err().to_string();
        assert!(error.contains("kube-system/litek8s-user-alice is damaged"), "{error}");
    }
}
