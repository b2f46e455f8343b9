//! Sends objects to the server by server-side apply, or asks what that would change.

use std::collections::HashMap;

use anyhow::{Context, bail};
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use kube::core::GroupVersionKind;
use kube::discovery::{Scope, pinned_kind};
use kube::{Api, Client};
use serde_json::{Value, json};
use tokio::sync::Mutex;

use crate::nulls;
use crate::objects::Object;

/// Applies objects of any kind as one field manager, which takes the fields that others have set.
pub struct Applier {
    client: Client,
    manager: &'static str,
    resources: Mutex<HashMap<GroupVersionKind, (ApiResource, Scope)>>,
}

/// What applying an object would do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// The cluster lacks the object.
    Create,
    /// The cluster's object differs.
    Change,
    /// The cluster's object would stay as it is.
    Nothing,
}

impl Applier {
    /// `manager` is the name of the field manager.
    pub fn new(client: Client, manager: &'static str) -> Self {
        Self { client, manager, resources: Mutex::default() }
    }

    /// The client that it sends with.
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Creates or changes an object. One without a namespace goes into `default`.
    ///
    /// # Errors
    /// When the server does not serve the kind, or refuses the object.
    pub async fn apply(&self, object: &Object) -> anyhow::Result<()> {
        patch(&self.api(object).await?, object, &self.params()).await?;
        Ok(())
    }

    /// Finds out by a dry run what [`Self::apply`] would do.
    ///
    /// # Errors
    /// As [`Self::apply`], except that the object's namespace may be missing.
    pub async fn effect(&self, object: &Object) -> anyhow::Result<Effect> {
        let api = self.api(object).await?;
        let present = api.get_opt(&object.name).await?;
        match (present, patch(&api, object, &self.params().dry_run()).await) {
            (None, Ok(_)) => Ok(Effect::Create),
            (None, Err(kube::Error::Api(refusal))) if refusal.code == 404 => Ok(Effect::Create),
            (Some(present), Ok(applied)) => {
                Ok(if declared(present) == declared(applied) { Effect::Nothing } else { Effect::Change })
            }
            (_, Err(error)) => Err(error.into()),
        }
    }

    fn params(&self) -> PatchParams {
        PatchParams::apply(self.manager).force().validation_strict()
    }

    async fn api(&self, object: &Object) -> anyhow::Result<Api<DynamicObject>> {
        let mut resources = self.resources.lock().await;
        if !resources.contains_key(&object.kind) {
            resources.insert(object.kind.clone(), discover(&self.client, &object.kind).await?);
        }
        Ok(match &resources[&object.kind] {
            (resource, Scope::Cluster) => Api::all_with(self.client(), resource),
            (resource, Scope::Namespaced) => {
                Api::namespaced_with(self.client(), object.namespace().unwrap_or("default"), resource)
            }
        })
    }
}

async fn patch(
    api: &Api<DynamicObject>,
    object: &Object,
    params: &PatchParams,
) -> kube::Result<DynamicObject> {
    let mut content = object.content.clone();
    loop {
        let result = api.patch(&object.name, params, &Patch::Apply(&content)).await;
        if !matches!(&result, Err(kube::Error::Api(refusal)) if nulls::remove_refused(&mut content, refusal))
        {
            return result;
        }
    }
}

/// An object without what changes by itself between two requests.
fn declared(mut object: DynamicObject) -> Value {
    let metadata = &mut object.metadata;
    (metadata.managed_fields, metadata.resource_version, metadata.generation) = (None, None, None);
    if let Some(fields) = object.data.as_object_mut() {
        fields.remove("status");
    }
    json!(object)
}

async fn discover(client: &Client, kind: &GroupVersionKind) -> anyhow::Result<(ApiResource, Scope)> {
    match pinned_kind(client, kind).await {
        Ok((resource, capabilities)) => Ok((resource, capabilities.scope)),
        Err(_) if kind.group == "helm.cattle.io" => {
            bail!(
                "k3s' Helm controller is not part of litek8s: `litek8s migrate check` prints the command for Helm"
            )
        }
        Err(error) => Err(error)
            .with_context(|| format!("the server does not serve this kind in {}", kind.api_version())),
    }
}
