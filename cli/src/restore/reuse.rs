//! Gives a claim a copy that a node still has. No file is copied.

use anyhow::{Context, Result, anyhow, bail, ensure};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::{DeleteParams, Preconditions};
use kube::{Api, Client};
use litek8s_protocol::backup::copies;
use litek8s_protocol::local_path::IMPORTED_PREFIX;
use litek8s_protocol::local_path::transfer::Location;
use serde_json::json;

use super::plan::Request;
use super::points::{Kind, Point};
use super::sources::Sources;
use crate::agent;
use crate::bind::{self, Claim};
use crate::inventory::Volume;
use crate::transfer::replace::Bound;

pub(super) struct Reuse<'a> {
    pub(super) claim: Claim,
    pub(super) point: &'a Point,
    /// `None` if the claim has no volume, or does not exist.
    pub(super) bound: Option<Bound>,
    copy: &'a Volume,
}

impl<'a> Reuse<'a> {
    /// Changes nothing.
    pub(super) async fn plan(
        sources: &'a Sources,
        claim: Claim,
        point: &'a Point,
        request: &Request,
    ) -> Result<Self> {
        check_request(&claim, point, request)?;
        let (client, all) = (&sources.client, &sources.volumes);
        let copy = all.iter().find(|it| it.node == point.node && it.path.to_str() == point.path.as_deref());
        let copy = copy.with_context(|| format!("the {point} is gone"))?;
        let found = Api::<PersistentVolumeClaim>::namespaced(client.clone(), &claim.namespace)
            .get_opt(&claim.name)
            .await?;
        // A claim may still name a PersistentVolume that has been deleted.
        let is_bound = |name: &String| !name.is_empty() && (*name != copy.name || has_object(all, name));
        let bound = match found.and_then(|claim| claim.spec?.volume_name).filter(is_bound) {
            Some(_) => Some(Bound::read(client, &claim).await?),
            None => None,
        };
        if bound.is_none() {
            let own = (copy.phase.is_some() || !has_object(all, &copy.name)).then_some(&copy.name);
            claim.check_free(client, all, own, (&copy.node, &copy.path)).await?;
        }
        let reuse = Self { claim, point, bound, copy };
        if copy.phase.is_some() && point.kind != Kind::Current {
            reuse.retained_volume(client).await?;
        }
        Ok(reuse)
    }

    pub(super) fn location(&self) -> Location<'_> {
        Location::new(&self.point.node, self.point.path.as_deref().unwrap_or_default())
    }

    /// The PersistentVolume that must give the directory up, because the claim keeps its own.
    pub(super) fn former_volume(&self) -> Option<&str> {
        (self.bound.is_some() && self.point.kind == Kind::RetainedVolume).then_some(&self.copy.name)
    }

    /// Makes sure that nothing erases the directory, and that no other volume has it.
    pub(super) async fn prepare(&self, client: &Client) -> Result<()> {
        let undeleted = change(client, self.point, copies::UNDELETE_PATH).await;
        undeleted
            .with_context(|| format!("{} is unchanged: failed to use the {}", self.claim, self.point))?;
        if let Some(name) = self.former_volume() {
            let version = self.retained_volume(client).await?.metadata.resource_version;
            let parameters =
                DeleteParams::default().preconditions(Preconditions { resource_version: version, uid: None });
            let deleted = Api::<PersistentVolume>::all(client.clone()).delete(name, &parameters).await;
            deleted.with_context(|| format!("failed to delete the PersistentVolume {name}"))?;
        }
        Ok(())
    }

    /// Makes the directory a volume that waits for the claim.
    pub(super) async fn reserve(&self, client: &Client, all: &[Volume]) -> Result<()> {
        let Self { claim, copy, .. } = self;
        if copy.phase.is_some() || !has_object(all, &copy.name) {
            return bind::reserve(client, copy, claim).await;
        }
        // The volume for which the directory was made has another one now.
        let metadata = json!({"generateName": IMPORTED_PREFIX});
        claim.announce(&bind::create(client, metadata, &copy.node, &copy.path, claim).await?);
        Ok(())
    }

    /// The copy's PersistentVolume, unless it is about to be deleted with its data.
    async fn retained_volume(&self, client: &Client) -> Result<PersistentVolume> {
        let name = &self.copy.name;
        let volume = Api::<PersistentVolume>::all(client.clone()).get(name).await?;
        let policy = volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
        let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
        ensure!(phase != Some("Bound"), "{name} has been bound to a PVC in the meantime");
        ensure!(
            policy == Some("Retain") && volume.metadata.deletion_timestamp.is_none(),
            "{name} is being deleted: run this again when `kubectl get pv` no longer lists it"
        );
        Ok(volume)
    }
}

fn has_object(all: &[Volume], name: &str) -> bool {
    all.iter().any(|it| it.name == name && it.phase.is_some())
}

fn check_request(claim: &Claim, point: &Point, request: &Request) -> Result<()> {
    let Point { id, node, claim: source, .. } = point;
    if point.kind == Kind::ReplacedFiles {
        bail!(
            "{id} has only the files that a restore replaced: put them back with `litek8s restore files {source} . --point {id}`"
        );
    }
    ensure!(point.kind != Kind::Current || request.into.is_none(), "{id} is the data that {source} is using");
    ensure!(
        !point.damaged || request.partial,
        "{id} has only the intact files of a damaged backup: pass --partial to use it"
    );
    ensure!(
        request.placement.folder.is_none() && request.placement.node.as_ref().is_none_or(|it| it == node),
        "the {point} is restored where it is. Run this without --node and --folder, and then move {claim} with `litek8s \
         volume move`; or pass --point with the ID of a backup"
    );
    Ok(())
}

/// Sends one of the requests of [`copies`] that change a copy.
pub(super) async fn change(client: &Client, point: &Point, path: &str) -> Result<()> {
    let result: Result<(), String> = agent::call(client, &point.node, path, &point.path).await?;
    result.map_err(|cause| anyhow!("{}", litek8s_daemon::message::readable(&cause)))
}
