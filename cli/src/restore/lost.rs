//! `litek8s restore claim --missing`. Data counts as lost only when every node has said that it has
//! none: a volume may have moved, or its claim been made again, since the snapshot from which the server was restored.
//!
//! A [rebuild](super::rebuild) leaves out the nodes that are off. Any data that they have stays a restore point.

mod claim;

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim};
use kube::{Api, Client};
use litek8s_client::Selector;
use litek8s_client::local_volumes::UNMEASURED_PATH;
use litek8s_daemon::{errln, outln};
use litek8s_protocol::backup::Snapshot;

use super::consent::Consent;
use super::empty::Empty;
use super::plan::{Plan, Request, Step};
use super::sources::Sources;
use super::target::Target;
use crate::agent;
use crate::bind::Claim;
use crate::inventory::{self, Data, Volume};
use crate::repository::catalog::{Choice, is_same_moment};
use crate::repository::jobs::{Running, retry};
use claim::Lost;

/// Claims that were to be restored together, and why they were not.
pub(super) struct Unrestored {
    claims: Vec<String>,
    cause: String,
}

impl Unrestored {
    /// Also prints the error.
    fn report(group: &[&Lost<'_>], error: &anyhow::Error) -> Self {
        errln!("error: {error:#}");
        Self { claims: group.iter().map(|it| it.claim.to_string()).collect(), cause: format!("{error:#}") }
    }
}

impl std::fmt::Display for Unrestored {
    /// The cause, with a command unless the cause has one.
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.cause)?;
        if ["run `litek8s ", "run `kubectl "].iter().any(|command| self.cause.contains(command)) {
            return Ok(());
        }
        write!(formatter, ". To try again, run `litek8s restore claim {}`", self.claims.join(" "))
    }
}

/// Claims that are restored together, each from its backup. A claim without one starts empty.
type Group<'a> = Vec<(&'a Lost<'a>, Option<&'a Snapshot>)>;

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
    let all = inventory(client, request).await?;
    let mut lost = find(client, &all, request).await?;
    lost.retain(|it| !handled.contains(&it.claim.to_string()));
    if lost.is_empty() {
        let scope = request.from.as_ref().map(|node| format!(" on the node {node:?}")).unwrap_or_default();
        let other = if handled.is_empty() { "" } else { " other" };
        outln!("no{other} PVC{scope} is missing its data");
        return Ok(());
    }
    let sources = Sources::read(client, running).await?;
    let left = restore_each(&sources, &all, &lost, request, consent).await?;
    let left: usize = left.iter().map(|it| it.claims.len()).sum();
    ensure!(left == 0, "{left} of {} PVCs were not restored, or not completely", lost.len());
    Ok(())
}

/// Shows the plans, asks, and carries them out. It fails only without consent.
pub(super) async fn restore_each(
    sources: &Sources,
    all: &[Volume],
    lost: &[Lost<'_>],
    request: &Request,
    consent: Consent,
) -> Result<Vec<Unrestored>> {
    let (groups, mut left) = choose(lost, sources, &request.when.choice());
    let mut plans = Vec::new();
    for group in groups {
        let claims = Vec::from_iter(group.iter().map(|(lost, _)| *lost));
        match plan(sources, all, request, group).await {
            Ok(plan) => plans.push((claims, plan)),
            Err(error) => left.push(Unrestored::report(&claims, &error)),
        }
    }
    if !plans.is_empty() && consent.ask().await? {
        for (claims, plan) in &plans {
            if let Err(error) = plan.apply().await {
                left.push(Unrestored::report(claims, &error));
            }
        }
    }
    Ok(left)
}

async fn plan<'a>(
    sources: &'a Sources,
    all: &'a [Volume],
    request: &Request,
    group: Group<'a>,
) -> Result<Plan<'a>> {
    let mut steps = Vec::new();
    for (lost, backup) in group {
        let (client, claim, placement) =
            (&sources.client, lost.claim.clone(), lost.placement(&request.placement));
        steps.push(match backup {
            Some(backup) => Step::Unpack(Target::plan(client, all, claim, backup, &placement).await?),
            None => Step::Empty(Empty::plan(client, all, claim, &placement).await?),
        });
    }
    let plan = Plan::of_lost(sources, all, request, steps);
    plan.print().await?;
    Ok(plan)
}

/// Claims that were frozen together form a group. The smallest group is first, so that most applications are back soon.
fn choose<'a>(
    lost: &'a [Lost<'a>],
    sources: &'a Sources,
    choice: &Choice,
) -> (Vec<Group<'a>>, Vec<Unrestored>) {
    let (mut groups, mut claims, mut backups, mut left) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for claim in lost {
        match claim.backup(sources, choice) {
            Ok(Some(backup)) => {
                claims.push(claim);
                backups.push(backup);
            }
            Ok(None) => groups.push(vec![(claim, None)]),
            Err(error) => left.push(Unrestored::report(&[claim], &error)),
        }
    }
    sources.catalog.align(&mut backups);
    let mut chosen = Vec::from_iter(claims.into_iter().zip(backups));
    chosen.sort_by_key(|(_, backup)| (backup.tags.node.clone(), backup.tags.moment.clone()));
    for frozen in chosen.chunk_by(|a, b| is_same_moment(a.1, b.1)) {
        groups.push(frozen.iter().map(|&(claim, backup)| (claim, Some(backup))).collect());
    }
    groups.sort_by_key(|group| group.iter().filter_map(|(_, backup)| backup.map(|it| it.tags.bytes)).max());
    (groups, left)
}

/// All volumes, once every node answers that is not left out. Only the volumes of those and of deleted Nodes are
/// [`Data::Unknown`].
pub(super) async fn inventory(client: &Client, request: &Request) -> Result<Vec<Volume>> {
    let read = || async {
        let nodes = litek8s_client::list::<Node>(client, Selector::all())
            .await
            .context("failed to list the nodes")?;
        let asked =
            Vec::from_iter(inventory::with_volumes(&nodes).filter(|name| !request.left_out.contains(name)));
        let reports = try_join_all(asked.into_iter().map(|name| async move {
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

/// The lost claims that the request selects.
pub(super) async fn find<'a>(client: &Client, all: &'a [Volume], request: &Request) -> Result<Vec<Lost<'a>>> {
    let mut lost = Vec::new();
    for volume in all {
        let Some(claim) = volume.claim.as_deref().and_then(|claim| Claim::parse(claim).ok()) else {
            continue;
        };
        let is_selected = volume.phase.as_deref() == Some("Bound")
            && !request.left_out.contains(&volume.node)
            && request.from.as_ref().is_none_or(|node| *node == volume.node)
            && request.namespace.as_ref().is_none_or(|namespace| *namespace == claim.namespace);
        if is_selected && is_gone(client, volume).await? {
            let claims = Api::<PersistentVolumeClaim>::namespaced(client.clone(), &claim.namespace);
            if let Some(object) = claims.get_opt(&claim.name).await? {
                lost.push(Lost::new(claim, &object, volume, all));
            }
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

/// Fails if a disk or a node has brought data back while the new directories were made.
pub(super) async fn confirm(client: &Client, request: &Request, steps: &[Step<'_>]) -> Result<()> {
    let all = inventory(client, request).await?;
    let lost = find(client, &all, request).await?;
    for step in steps {
        let claim = step.claim().to_string();
        let still = lost.iter().find(|it| it.claim.to_string() == claim);
        still
            .with_context(|| format!("{claim} has its data again, so it was left unchanged"))?
            .check_no_survivor(Some(step.location()))?;
    }
    Ok(())
}
