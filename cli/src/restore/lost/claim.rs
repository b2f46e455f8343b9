//! One claim whose data is lost, and what it may get without a person's decision. It has no effects.

use anyhow::{Result, anyhow, bail, ensure};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use litek8s_crds::backup::has_opted_out;
use litek8s_doctor::inspect::Standby;
use litek8s_protocol::backup::{Snapshot, copies};
use litek8s_protocol::local_path::standby::State;
use litek8s_protocol::local_path::transfer::Location;

use crate::bind::Claim;
use crate::inventory::{Data, Volume};
use crate::repository::catalog::Choice;
use crate::restore::placement::Placement;
use crate::restore::sources::Sources;

/// A bound claim whose directory is gone or outdated, or whose Node is gone.
pub(in crate::restore) struct Lost<'a> {
    pub(super) claim: Claim,
    volume: &'a Volume,
    has_opted_out: bool,
    /// The pod whose ephemeral volume it is.
    pod: Option<String>,
    /// Directories with a claim's data that no volume names. Directories that seem superseded count too: an agent that
    /// reports no generations has those of the snapshot until it has written its Node again.
    copies: Vec<&'a Volume>,
}

impl<'v> Lost<'v> {
    /// `all` are the cluster's volumes.
    pub(super) fn new(
        claim: Claim,
        object: &PersistentVolumeClaim,
        volume: &'v Volume,
        all: &'v [Volume],
    ) -> Self {
        let copies = all.iter().filter(|it| {
            (it.name == volume.name || it.claim == volume.claim)
                && it.phase.is_none()
                && it.data == Data::Present
                && (it.path == volume.path
                    || !(it.is_idle_restore || copies::is_partial(&it.path.to_string_lossy())))
        });
        let pod = object
            .owner_references()
            .iter()
            .find(|owner| owner.kind == "Pod")
            .map(|owner| owner.name.clone());
        Self {
            claim,
            volume,
            has_opted_out: has_opted_out(object.annotations()),
            pod,
            copies: copies.collect(),
        }
    }

    /// Its backup, or none if it is excluded from backups and so starts empty. It fails if a person has to decide.
    pub(super) fn backup<'a>(&self, sources: &'a Sources, choice: &Choice) -> Result<Option<&'a Snapshot>> {
        self.check_no_survivor(None)?;
        let claim = &self.claim;
        if let Some((standby, id)) = self.standby().filter(|_| choice.is_newest()) {
            bail!(
                "{claim} has a standby on {standby}. To use it, run `litek8s restore claim {claim} --point {id}`. To use \
                 a backup instead, name the PVC, and pass --point with an ID from `litek8s restore list {claim}`"
            );
        }
        if let Some(pod) = &self.pod {
            bail!(
                "{claim} is an ephemeral volume: to get a new one, run `kubectl delete pod -n {} {pod}`",
                claim.namespace
            );
        }
        if self.has_opted_out {
            return Ok(None);
        }
        let start_empty = |error: anyhow::Error| {
            anyhow!(
                "{error:#}. To start the application without its data, run `litek8s restore claim {claim} --empty`"
            )
        };
        sources.jobs().map_err(|error| anyhow!("{claim} needs its backup: {error:#}"))?;
        let has_backups = sources.catalog.backups.iter().any(|it| it.tags.claim == claim.to_string());
        let chosen = sources.catalog.choose(&claim.to_string(), choice);
        let backup = if has_backups { chosen? } else { chosen.map_err(start_empty)? };
        let anyway = format!(
            "to restore its last backup anyway, run `litek8s restore claim {claim} --point {:.8}`",
            backup.id
        );
        ensure!(
            !self.volume.superseded,
            "{claim} has lost its newest directory, and may have an older one: {anyway}"
        );
        ensure!(
            backup.tags.volume == self.volume.name,
            "{claim} had a different volume when it was backed up: {anyway}"
        );
        Ok(Some(backup))
    }

    /// With its ID. One of a deleted Node has been used by now, unless a backup is the better choice.
    fn standby(&self) -> Option<(&Standby, String)> {
        let standby = self.volume.standby.as_ref().filter(|_| self.volume.data != Data::Unknown)?;
        Some((standby, standby.id().filter(|_| standby.state != State::Unknown)?))
    }

    /// `unpacked` is what this command has made.
    pub(super) fn check_no_survivor(&self, unpacked: Option<Location<'_>>) -> Result<()> {
        let others = self
            .copies
            .iter()
            .filter(|it| unpacked != Some(Location::new(&it.node, &it.path.to_string_lossy())));
        let Some(copy) = others.min_by_key(|it| it.superseded) else { return Ok(()) };
        let (claim, node, path) = (&self.claim, &copy.node, copy.path.to_string_lossy());
        let age = if copy.superseded { ", which may be older than the backup" } else { "" };
        let command = if copy.claim == self.volume.claim {
            format!("restore claim {claim} --point {}", copies::id(Location::new(node, &path)))
        } else {
            format!("volume rebind {claim} --node {node} --directory {path} --evict")
        };
        bail!(
            "{node} has data of {claim}{age}. To use that data, run `litek8s {command}`. To use a backup instead, name \
             the PVC, and pass --point with an ID from `litek8s restore list {claim}`"
        )
    }

    /// A volume stays on a node that exists.
    pub(super) fn placement(&self, flags: &Placement) -> Placement {
        Placement { node: flags.node.clone().filter(|_| self.volume.data == Data::Unknown), ..flags.clone() }
    }
}
