//! Gives a claim a new, empty directory. Whatever it had before stays where it is.

use anyhow::{Context, Result, anyhow};
use kube::Client;
use litek8s_protocol::backup::copies;
use litek8s_protocol::local_path::restored_entry;
use litek8s_protocol::local_path::transfer::Location;

use super::placement::{Placement, highest_generation};
use crate::agent;
use crate::bind::{self, Claim};
use crate::generations::Generations;
use crate::inventory::Volume;
use crate::transfer::replace::Bound;

pub(super) struct Empty {
    pub(super) claim: Claim,
    pub(super) bound: Bound,
    node: String,
    entry: String,
}

impl Empty {
    /// Changes nothing. `all` are the cluster's volumes.
    pub(super) async fn plan(
        client: &Client,
        all: &[Volume],
        claim: Claim,
        placement: &Placement,
    ) -> Result<Self> {
        let bound = Bound::read(client, &claim).await?;
        let node = placement.node.as_deref().unwrap_or(bound.location().node).to_owned();
        let volume = bound.volume_name();
        let folder =
            placement.folder(client, &claim, Some((volume, bound.location())), bound.class(), &node).await?;
        let known = highest_generation(&Generations::read(client).await?, all, volume);
        let id = format!("empty-{}", known.unwrap_or(0).max(bound.generation()));
        let entry = restored_entry(&folder, volume, &claim.namespace, &claim.name, &id);
        bind::check_path(entry.as_ref())?;
        Ok(Self { claim, bound, node, entry })
    }

    pub(super) fn location(&self) -> Location<'_> {
        Location::new(&self.node, &self.entry)
    }

    /// Has the node create the directory. No pod and no object is touched.
    pub(super) async fn create(&self, client: &Client) -> Result<()> {
        let Self { claim, node, entry, .. } = self;
        let created = match agent::call::<Result<(), String>>(client, node, copies::CREATE_PATH, entry).await
        {
            // An agent of 0.4.0 does not know the request.
            Err(error) if error.is::<agent::Unsupported>() => Err(anyhow!("upgrade its agent first")),
            answer => answer.and_then(|result| result.map_err(|cause| anyhow!(cause))),
        };
        created.with_context(|| format!("{claim} is unchanged: failed to create a directory on {node}"))
    }
}
