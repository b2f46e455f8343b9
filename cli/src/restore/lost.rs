//! `litek8s restore claim --missing`. Data counts as lost only when every node has said that it has
//! none: a volume may have moved, or its claim been made again, since the snapshot from which the server was restored.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim};
use kube::{Api, Client, ResourceExt};
use litek8s_client::Selector;
use litek8s_client::local_volumes::UNMEASURED_PATH;
use litek8s_crds::backup::has_opted_out;
use litek8s_daemon::{errln, outln};
use litek8s_doctor::inspect::Standby;
use litek8s_protocol::backup::{Snapshot, copies};
use litek8s_protocol::local_path::standby::State;
use litek8s_protocol::local_path::transfer::Location;

use super::consent::Consent;
use super::plan::{Plan, Request};
use super::sources::Sources;
use super::target::{Placement, Target};
use crate::agent;
use crate::bind::Claim;
use crate::inventory::{self, Data, Volume};
use crate::repository::catalog::{Catalog, Choice, is_same_moment};
use crate::repository::jobs::{Running, retry};

/// A bound claim whose directory is gone or outdated, or whose Node is gone.
struct Lost<'a> {
    claim: Claim,
    volume: &'a Volume,
    has_opted_out: bool,
    /// Directories with a claim's data that no volume names. Those that seem superseded count too: an agent that reports
    /// no generations has those of the snapshot until it has written its Node again.
    copies: Vec<&'a Volume>,
}

/// Restores every lost claim from its backup, except those that are `handled` by their standbys. An application that
/// fails keeps no other one waiting.
pub(crate) async fn restore(
    client: &Client,
    running: Running,
    request: &Request,
    handled: &BTreeSet<String>,
    consent: Consent,
) -> Result<()> {
    // Silent nodes are waited for, but a wrong kubeconfig should fail at once.
    litek8s_client::list::<Node>(client, Selector::all()).await.context("failed to list the nodes")?;
    let all = inventory(client).await?;
    let mut lost = find(client, &all, request.namespace.as_deref(), request.from.as_deref()).await?;
    lost.retain(|it| !handled.contains(&it.claim.to_string()));
    if lost.is_empty() {
        let scope = request.from.as_ref().map(|node| format!(" on the node {node:?}")).unwrap_or_default();
        let other = if handled.is_empty() { "" } else { " other" };
        outln!("no{other} PVC{scope} is missing its data");
        return Ok(());
    }
    let sources = Sources::read(client, running).await?;
    if lost.iter().all(|it| it.standby().is_none()) {
        sources.jobs()?;
    }
    let (mut plans, mut planned) = (Vec::new(), 0);
    for group in choose(&lost, &sources.catalog, &request.when.choice()) {
        let plan = async {
            let mut targets = Vec::new();
            for (lost, backup) in group {
                let placement = lost.placement(&request.placement);
                targets.push(Target::plan(client, &all, lost.claim.clone(), backup, &placement).await?);
            }
            let plan = Plan::of_lost(&sources, &all, request, targets);
            plan.print().await.map(|()| plan)
        };
        match plan.await {
            Ok(plan) => {
                planned += plan.len();
                plans.push(plan);
            }
            Err(error) => errln!("error: {error:#}"),
        }
    }
    let mut left = lost.len() - planned;
    if !plans.is_empty() && consent.ask().await? {
        for plan in &plans {
            if let Err(error) = plan.apply().await {
                errln!("error: {error:#}");
                left += plan.len();
            }
        }
    }
    ensure!(left == 0, "{left} of {} PVCs were not restored, or not completely", lost.len());
    Ok(())
}

/// The claims that have a backup, in groups that were frozen together. The smallest group is first, so that most
/// applications are back soon.
fn choose<'a>(
    lost: &'a [Lost<'a>],
    catalog: &'a Catalog,
    choice: &Choice,
) -> Vec<Vec<(&'a Lost<'a>, &'a Snapshot)>> {
    let (mut claims, mut backups) = (Vec::new(), Vec::new());
    for claim in lost {
        match claim.backup(catalog, choice) {
            Ok(backup) => {
                claims.push(claim);
                backups.push(backup);
            }
            Err(error) => errln!("error: {error:#}"),
        }
    }
    catalog.align(&mut backups);
    let mut chosen = Vec::from_iter(claims.into_iter().zip(backups));
    chosen.sort_by_key(|(_, backup)| (backup.tags.node.clone(), backup.tags.moment.clone()));
    let mut groups = Vec::from_iter(chosen.chunk_by(|a, b| is_same_moment(a.1, b.1)).map(<[_]>::to_vec));
    groups.sort_by_key(|group| group.iter().map(|(_, backup)| backup.tags.bytes).max());
    groups
}

/// All volumes, once every node answers. So only those of a deleted Node are [`Data::Unknown`].
async fn inventory(client: &Client) -> Result<Vec<Volume>> {
    let read = || async {
        let nodes = litek8s_client::list::<Node>(client, Selector::all())
            .await
            .context("failed to list the nodes")?;
        let reports = try_join_all(inventory::with_volumes(&nodes).map(|name| async move {
            inventory::directories(client, &name, UNMEASURED_PATH).await.map(|it| (name, it))
        }));
        let reports = reports.await?.into_iter().collect();
        inventory::from_reports(client, &nodes, reports).await
    };
    retry(read).await.context(
        "a node that does not answer may have newer data. Start that node or, if it is gone for \
         good, remove it with `kubectl delete node`. You can also name the PVCs instead of using \
         --missing",
    )
}

/// Those of `namespace`, and of the node `from`.
async fn find<'a>(
    client: &Client,
    all: &'a [Volume],
    namespace: Option<&str>,
    from: Option<&str>,
) -> Result<Vec<Lost<'a>>> {
    let mut lost = Vec::new();
    for volume in all {
        let Some(claim) = volume.claim.as_deref().and_then(|claim| Claim::parse(claim).ok()) else {
            continue;
        };
        let is_selected = volume.phase.as_deref() == Some("Bound")
            && from.is_none_or(|node| node == volume.node)
            && namespace.is_none_or(|namespace| namespace == claim.namespace);
        if is_selected && is_gone(client, volume).await? {
            let object = Api::<PersistentVolumeClaim>::namespaced(client.clone(), &claim.namespace)
                .get(&claim.name)
                .await?;
            let has_opted_out = has_opted_out(object.annotations());
            let copies = all.iter().filter(|it| {
                (it.name == volume.name || it.claim == volume.claim)
                    && it.phase.is_none()
                    && it.data == Data::Present
                    && (it.path == volume.path
                        || !(it.is_idle_restore || copies::is_partial(&it.path.to_string_lossy())))
            });
            lost.push(Lost { claim, volume, has_opted_out, copies: copies.collect() });
        }
    }
    Ok(lost)
}

async fn is_gone(client: &Client, volume: &Volume) -> Result<bool> {
    match volume.data {
        _ if volume.superseded => Ok(true),
        Data::Present | Data::Trash => Ok(false),
        Data::Unused if volume.had_data == Some(false) => Ok(false),
        Data::Unknown => Ok(true),
        // A node that was installed anew lists only its default folder.
        Data::Missing | Data::Unused => {
            for path in volume.paths() {
                let found = agent::stat(client, &volume.node, &path.to_string_lossy(), false).await?;
                if found.is_directory {
                    return Ok(false);
                }
            }
            Ok(true)
        }
    }
}

/// Fails if a disk or a node has brought data back while the backups were unpacked.
pub(super) async fn confirm(client: &Client, namespace: Option<&str>, targets: &[&Target<'_>]) -> Result<()> {
    let all = inventory(client).await?;
    let lost = find(client, &all, namespace, None).await?;
    for target @ Target { claim, backup, .. } in targets {
        let still = lost.iter().find(|it| it.volume.claim.as_ref() == Some(&backup.tags.claim));
        still
            .with_context(|| format!("{claim} has its data again, so it was left unchanged"))?
            .check_no_survivor(Some(target.location()))?;
    }
    Ok(())
}

impl Lost<'_> {
    /// Its backup, unless taking that needs a person's decision.
    fn backup<'a>(&self, catalog: &'a Catalog, choice: &Choice) -> Result<&'a Snapshot> {
        self.check_no_survivor(None)?;
        let claim = &self.claim;
        if let Some((standby, id)) = self.standby().filter(|_| choice.is_newest()) {
            bail!(
                "{claim} has a standby on {standby}. To use it, run `litek8s restore claim {claim} --point {id}`. To use \
                 a backup instead, name the PVC, and pass --point with an ID from `litek8s restore list {claim}`"
            );
        }
        let backup = catalog.choose(&claim.to_string(), choice).map_err(|error| {
            anyhow::anyhow!(
                "{error}. To use an existing directory instead, run `litek8s volume rebind {claim} \
                 --node NODE --directory DIR --evict`; with an empty directory, the application \
                 starts without its data"
            )
        })?;
        let anyway = format!(
            "to restore its last backup anyway, run `litek8s restore claim {claim} --point {:.8}`",
            backup.id
        );
        ensure!(
            !self.volume.superseded,
            "{claim} has lost its newest directory, and may have an older one: {anyway}"
        );
        ensure!(!self.has_opted_out, "{claim} has opted out of backups: {anyway}");
        ensure!(
            backup.tags.volume == self.volume.name,
            "{claim} had a different volume when it was backed up: {anyway}"
        );
        Ok(backup)
    }

    /// With its ID. One of a deleted Node has been used by now, unless a backup is the better choice.
    fn standby(&self) -> Option<(&Standby, String)> {
        let standby = self.volume.standby.as_ref().filter(|_| self.volume.data != Data::Unknown)?;
        Some((standby, standby.id().filter(|_| standby.state != State::Unknown)?))
    }

    /// `unpacked` is what this command has made.
    fn check_no_survivor(&self, unpacked: Option<Location<'_>>) -> Result<()> {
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
    fn placement(&self, flags: &Placement) -> Placement {
        Placement { node: flags.node.clone().filter(|_| self.volume.data == Data::Unknown), ..flags.clone() }
    }
}
