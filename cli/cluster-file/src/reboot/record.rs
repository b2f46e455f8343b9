//! How far a run has got, in the ConfigMap `kube-system/litek8s-reboot`. It exists only until the run has finished.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use http::Method;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::baseline::Baseline;
use crate::api::Api;

const CONFIG_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
const NAME: &str = "litek8s-reboot";
/// After this time, the machines that a run has rebooted may have further updates.
const MAX_AGE: SignedDuration = SignedDuration::from_hours(24);

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Record {
    pub(super) began: Timestamp,
    /// The machines to reboot.
    chosen: BTreeSet<String>,
    pub(super) done: BTreeSet<String>,
    pub(super) current: Option<Current>,
    /// It keeps a run that wakes up from overwriting what another one has done since.
    #[serde(skip)]
    resource_version: Option<String>,
}

/// The machine whose turn has begun.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Current {
    pub(super) name: String,
    /// From before its reboot.
    pub(super) boot_id: String,
    pub(super) baseline: Baseline,
    pub(super) changes: Changes,
}

/// What the run has changed, or is about to. A cordon or a drain that the owner has made is not among it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Changes {
    pub(super) has_cordoned: bool,
    pub(super) has_drained_vips: bool,
    /// The UIDs of the pods whose fences are lifted.
    pub(super) unfenced: BTreeSet<String>,
}

impl Record {
    /// An empty one if no run is unfinished.
    pub(super) async fn read(api: &Api) -> Result<Self> {
        let object = api.get(&format!("{CONFIG_MAPS}/{NAME}")).await?;
        let record: Self = serde_json::from_str(object["data"]["record"].as_str().unwrap_or("{}"))
            .with_context(|| format!("the ConfigMap kube-system/{NAME} is damaged: delete it"))?;
        Ok(Self {
            resource_version: object["metadata"]["resourceVersion"].as_str().map(str::to_owned),
            ..record
        })
    }

    /// Continues a recent run for the same machines. Otherwise it begins anew, and returns the turn that was left unfinished.
    pub(super) fn continue_or_begin(&mut self, chosen: BTreeSet<String>, now: Timestamp) -> Option<Current> {
        if self.chosen == chosen && now.duration_since(self.began).abs() < MAX_AGE {
            return None;
        }
        (self.began, self.chosen, self.done) = (now, chosen, BTreeSet::new());
        self.current.take()
    }

    pub(super) fn remaining(&self) -> impl Iterator<Item = &String> {
        self.chosen.difference(&self.done)
    }

    pub(super) async fn save(&mut self, api: &Api) -> Result<()> {
        let metadata = json!({"name": NAME, "resourceVersion": self.resource_version});
        let data = json!({"record": serde_json::to_string(&*self)?});
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
        let (method, path) = match self.resource_version {
            Some(_) => (Method::PUT, format!("{CONFIG_MAPS}/{NAME}")),
            None => (Method::POST, CONFIG_MAPS.to_owned()),
        };
        let saved = api.request(method, &path, Some(("application/json", &object))).await;
        let saved = saved.with_context(|| format!("failed to write the ConfigMap kube-system/{NAME}"))?;
        let version = saved["metadata"]["resourceVersion"].as_str();
        self.resource_version =
            Some(version.context("another run has finished the reboots meanwhile")?.to_owned());
        Ok(())
    }

    pub(super) async fn delete(&self, api: &Api) -> Result<()> {
        let deleted = api.request(Method::DELETE, &format!("{CONFIG_MAPS}/{NAME}"), None).await;
        deleted.map(drop).with_context(|| format!("failed to delete the ConfigMap kube-system/{NAME}"))
    }
}
