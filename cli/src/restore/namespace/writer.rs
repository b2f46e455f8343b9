//! Reads and writes the objects of one namespace through the API, with the user's own rights. It deletes nothing.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use kube::api::{DynamicObject, Patch, PatchParams, PostParams};
use kube::{Api, Client};
use litek8s_daemon::errln;
use serde_json::{Value, json};

use super::object::{Change, Saved, release_allocations};

const FIELD_MANAGER: &str = "litek8s-restore";
/// How often a write is tried while controllers change the same object.
const MAX_ATTEMPTS: usize = 10;

pub(super) struct Writer<'a> {
    pub(super) client: &'a Client,
    pub(super) namespace: &'a str,
}

impl Writer<'_> {
    pub(super) fn api(&self, saved: &Saved) -> Api<DynamicObject> {
        if saved.is("Namespace") {
            Api::all_with(self.client.clone(), &saved.resource)
        } else {
            Api::namespaced_with(self.client.clone(), self.namespace, &saved.resource)
        }
    }

    /// The object as it is now. `None` also if its kind is no longer served.
    pub(super) async fn present(&self, saved: &Saved) -> Result<Option<Value>> {
        match self.api(saved).get(saved.name()).await {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
            found => {
                Ok(Some(serde_json::to_value(found.with_context(|| format!("failed to read the {saved}"))?)?))
            }
        }
    }

    pub(super) async fn patch(&self, saved: &Saved, patch: Value) -> Result<()> {
        let options = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
        self.api(saved).patch(saved.name(), &options, &Patch::Merge(patch)).await?;
        Ok(())
    }

    pub(super) async fn scale(&self, saved: &Saved, replicas: u64) -> Result<()> {
        self.patch(saved, json!({"spec": {"replicas": replicas}})).await
    }

    /// Makes the object what it was, with `desired` if it does not exist. Returns it as it is afterwards.
    pub(super) async fn write(&self, saved: &Saved, desired: &Value) -> Result<Value> {
        let options = PostParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PostParams::default() };
        let (api, mut refusals) = (self.api(saved), String::new());
        for _ in 0..MAX_ATTEMPTS {
            let present = self.present(saved).await?;
            let mut object = match present.as_ref() {
                None => desired.clone(),
                Some(present) => {
                    let is_leaving = !present["metadata"]["deletionTimestamp"].is_null();
                    ensure!(!is_leaving, "it is still being deleted");
                    if saved.change(Some(present)) == Change::None {
                        return Ok(present.clone());
                    }
                    saved.replacement(present)
                }
            };
            release_allocations_of(saved, &mut object, &refusals);
            let request = serde_json::from_value(object.clone())?;
            let written = match present {
                None => api.create(&options, &request).await,
                Some(_) => api.replace(saved.name(), &options, &request).await,
            };
            match written {
                Ok(written) => {
                    if !refusals.is_empty() {
                        errln!(
                            "warning: the {saved} has a new cluster IP or node port, because its old one is in use"
                        );
                    }
                    self.restore_managers(saved).await;
                    return Ok(serde_json::to_value(written)?);
                }
                Err(kube::Error::Api(status)) if status.code == 409 => {}
                Err(kube::Error::Api(status))
                    if release_allocations_of(saved, &mut object, &status.message) =>
                {
                    refusals += &status.message;
                }
                Err(kube::Error::Api(status)) if status.code == 404 => {
                    bail!(
                        "{}: check that the cluster still serves {}",
                        status.message,
                        saved.resource.api_version
                    )
                }
                Err(kube::Error::Api(status)) => bail!("{}", status.message),
                Err(error) => return Err(error.into()),
            }
        }
        bail!("something else keeps changing it")
    }

    async fn restore_managers(&self, saved: &Saved) {
        let managers = saved.managed_fields();
        if !managers.is_empty()
            && let Err(error) = self.patch(saved, json!({"metadata": {"managedFields": managers}})).await
        {
            errln!(
                "warning: the next server-side apply of the {saved} may need --force-conflicts: {error:#}"
            );
        }
    }

    /// Points an object that has no owners at those that it had. `uids` maps each object's UID in the backup to its
    /// present one. A reference to any other UID would have the garbage collector delete the object.
    pub(super) async fn restore_owners(
        &self,
        saved: &Saved,
        present: &Value,
        uids: &BTreeMap<&str, &Value>,
    ) -> Result<()> {
        let renew = |owner: &Value| {
            let mut owner = owner.clone();
            owner["uid"] = (*uids.get(owner["uid"].as_str()?)?).clone();
            Some(owner)
        };
        let owners = Vec::from_iter(saved.owners().iter().filter_map(renew));
        if owners.is_empty() || !present["metadata"]["ownerReferences"].is_null() {
            return Ok(());
        }
        self.patch(saved, json!({"metadata": {"ownerReferences": owners}})).await
    }
}

fn release_allocations_of(saved: &Saved, object: &mut Value, refusal: &str) -> bool {
    saved.is("Service") && release_allocations(object, refusal)
}
