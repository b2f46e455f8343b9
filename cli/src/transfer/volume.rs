//! The PersistentVolume of a move, and its writes. Each holds only if the volume is in the step in which it was read.

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use litek8s_doctor::inspect::Standby;
use litek8s_protocol::local_path::NODE;
use litek8s_protocol::local_path::inventory::{GENERATION, Generation};
use litek8s_protocol::local_path::placement::Placement;
use litek8s_protocol::local_path::transfer::{AHEAD, Location, OBSOLETE, RENEWED, STARTED, TARGET};
use serde_json::{Value, json};

use crate::bind::Claim;
use crate::generations::Generations;
use crate::inventory::generation_of;

/// How often a write is tried while others write the volume too.
const MAX_ATTEMPTS: u32 = 5;

#[derive(Clone)]
pub(super) struct Volume {
    client: Client,
    pub(super) name: String,
    object: PersistentVolume,
}

impl Volume {
    pub(super) async fn of_claim(client: &Client, key: &Claim) -> Result<Self> {
        let claims = Api::<PersistentVolumeClaim>::namespaced(client.clone(), &key.namespace);
        let claim = claims
            .get_opt(&key.name)
            .await?
            .with_context(|| format!("there is no PVC {key}: see `litek8s volume list`"))?;
        ensure!(
            claim.owner_references().iter().all(|owner| owner.kind != "Pod"),
            "{key} is an ephemeral volume, which is deleted with its pod"
        );
        ensure!(claim.metadata.deletion_timestamp.is_none(), "{key} is being deleted");
        let is_bound = claim.status.and_then(|status| status.phase).as_deref() == Some("Bound");
        let name = claim.spec.and_then(|spec| spec.volume_name).filter(|_| is_bound);
        let name = name.with_context(|| format!("{key} is not bound"))?;
        let object = Api::<PersistentVolume>::all(client.clone()).get(&name).await?;
        let volume = Self { client: client.clone(), name, object };
        ensure!(
            volume.annotation(NODE).is_some() && volume.directory().is_some(),
            "{key} has no local-path volume"
        );
        Ok(volume)
    }

    pub(super) fn class(&self) -> Option<&str> {
        self.object.spec.as_ref()?.storage_class_name.as_deref().filter(|name| !name.is_empty())
    }

    pub(super) fn location(&self) -> Location<'_> {
        self.placement().location()
    }

    pub(super) fn target(&self) -> Option<Location<'_>> {
        Location::parse(self.annotation(TARGET)?)
    }

    /// Where it is being copied while its pods run. A volume that 0.2.0 has moved there may still store this.
    pub(super) fn ahead(&self) -> Option<Location<'_>> {
        Location::parse(self.annotation(AHEAD)?).filter(|it| it.node != self.location().node)
    }

    /// That of its move, in either step.
    pub(super) fn destination(&self) -> Option<Location<'_>> {
        self.target().or(self.ahead())
    }

    pub(super) fn standby(&self) -> Option<Standby> {
        Standby::of(&self.object, Timestamp::now())
    }

    pub(super) fn started(&self) -> String {
        self.annotation(STARTED).unwrap_or_default().to_owned()
    }

    pub(super) fn obsolete(&self) -> Option<Location<'_>> {
        Location::parse(self.annotation(OBSOLETE)?)
    }

    /// Whether its directory was made for it, and not imported.
    pub(super) fn is_provisioned(&self) -> bool {
        self.placement().is_provisioned()
    }

    pub(super) fn generation(&self) -> u64 {
        generation_of(&self.object).map_or(0, |it| it.number)
    }

    /// Where the nodes have newer data than at its location.
    pub(super) fn newer_copy<'a>(&self, newest: Option<&'a Generation>) -> Option<Location<'a>> {
        let (newest, stored) = (newest?, generation_of(&self.object)?);
        newest.supersedes(&stored).then(|| newest.location())
    }

    /// Its `spec.local.path` if it had another entry. The path of a `pathPattern` stays the same below the folder.
    pub(super) fn directory_at(&self, entry: &str) -> String {
        self.placement().directory_at(entry)
    }

    /// Records a move that lets pods run.
    pub(super) async fn prepare(&mut self, target: Location<'_>) -> Result<()> {
        self.annotate(json!({AHEAD: target.to_string(), TARGET: null, STARTED: null, RENEWED: null})).await
    }

    /// Keeps new pods away.
    pub(super) async fn begin(&mut self, target: Location<'_>) -> Result<()> {
        let now = Timestamp::now().to_string();
        self.annotate(json!({AHEAD: null, TARGET: target.to_string(), STARTED: now})).await
    }

    /// The same for only as long as [`Self::renew`] is called.
    pub(super) async fn hold(&mut self, target: Location<'_>) -> Result<()> {
        let now = Timestamp::now().to_string();
        self.annotate(json!({AHEAD: null, TARGET: target.to_string(), STARTED: now, RENEWED: now})).await
    }

    pub(super) async fn renew(&mut self) -> Result<()> {
        self.annotate(json!({RENEWED: format!("{} {}", self.started(), Timestamp::now())})).await
    }

    pub(super) async fn cancel(&mut self, obsolete: Option<String>) -> Result<()> {
        let annotations =
            json!({AHEAD: null, TARGET: null, STARTED: null, RENEWED: null, OBSOLETE: obsolete});
        self.annotate(annotations).await
    }

    pub(super) async fn commit(&mut self) -> Result<()> {
        let before = self.clone();
        let target = before.target().context("the volume is not being moved")?;
        self.switch(target, before.is_provisioned().then(|| before.location().to_string())).await
    }

    /// Ends its move with the next generation at `target`, and has the `obsolete` copy deleted.
    pub(super) async fn switch(&mut self, target: Location<'_>, obsolete: Option<String>) -> Result<()> {
        let generations = Generations::read(&self.client).await?;
        ensure!(self.is_still_moving().await?, "another command has ended this move");
        let generation = generations.next(&self.name, self.generation());
        let node = Api::<Node>::all(self.client.clone()).get(target.node).await?;
        let mut patch = self.placement().switch(&node, target.path, generation);
        patch["metadata"]["annotations"][OBSOLETE] = json!(obsolete);
        self.patch(patch).await
    }

    /// Whether it is in the same step of the same move: then it is refreshed, and no pod has had a held volume meanwhile.
    pub(super) async fn is_still_moving(&mut self) -> Result<bool> {
        let identity = |volume: &Self| {
            [AHEAD, TARGET, STARTED, NODE, GENERATION].map(|key| volume.annotation(key).map(str::to_owned))
        };
        let mut current = self.clone();
        current.refresh().await?;
        let is_same = identity(&current) == identity(self);
        if is_same {
            *self = current;
        }
        Ok(is_same)
    }

    pub(super) async fn refresh(&mut self) -> Result<()> {
        self.object = Api::all(self.client.clone()).get(&self.name).await?;
        Ok(())
    }

    async fn annotate(&mut self, annotations: Value) -> Result<()> {
        self.patch(json!({"metadata": {"annotations": annotations}})).await
    }

    /// The server keeps writing the status of a standby, which is no reason to fail.
    async fn patch(&mut self, mut patch: Value) -> Result<()> {
        let (volumes, mut attempts) = (Api::all(self.client.clone()), 0);
        loop {
            patch["metadata"]["resourceVersion"] = json!(self.object.resource_version());
            let patched = volumes.patch(&self.name, &PatchParams::default(), &Patch::Merge(&patch)).await;
            attempts += 1;
            let is_conflict = matches!(&patched, Err(kube::Error::Api(status)) if status.code == 409);
            if !is_conflict || attempts == MAX_ATTEMPTS || !self.is_still_moving().await? {
                self.object =
                    patched.with_context(|| format!("failed to update the volume {}", self.name))?;
                return Ok(());
            }
        }
    }

    fn placement(&self) -> Placement<'_> {
        let directory = self.directory().unwrap_or_default();
        Placement { name: &self.name, annotations: self.object.annotations(), directory }
    }

    fn directory(&self) -> Option<&str> {
        Some(&self.object.spec.as_ref()?.local.as_ref()?.path)
    }

    fn annotation(&self, key: &str) -> Option<&str> {
        self.object.annotations().get(key).map(String::as_str)
    }
}
