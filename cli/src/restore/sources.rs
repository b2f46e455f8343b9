//! Reads everything that holds restore points, and chooses among them.

use std::collections::BTreeSet;

use anyhow::{Context, Result, anyhow, bail, ensure};
use futures::future::join_all;
use kube::{Api, Client};
use litek8s_client::local_volumes::UNMEASURED_PATH;
use litek8s_crds::backup::{BackupConfig, NAME};
use litek8s_daemon::errln;
use litek8s_protocol::backup::Snapshot;
use litek8s_protocol::backup::copies::{self, Directory};

use super::points::{self, Kind, Point};
use super::when::When;
use crate::agent;
use crate::inventory::{self, Volume};
use crate::repository::catalog::{Catalog, Choice};
use crate::repository::jobs::{Jobs, Running};

pub(crate) struct Sources {
    pub(crate) client: Client,
    /// The volumes and directories of all nodes.
    pub(crate) volumes: Vec<Volume>,
    /// Empty without a readable repository.
    pub(crate) catalog: Catalog,
    repository: Repository,
    /// The nodes that have not answered.
    silent: Vec<String>,
    points: Vec<Point>,
}

enum Repository {
    Open(Box<Jobs>),
    /// With the cause.
    Unreadable(String),
    NotSetUp,
}

impl Sources {
    /// A node or a repository that does not answer is a [gap](Self::gaps), and no error.
    pub(crate) async fn read(client: &Client, running: Running) -> Result<Self> {
        let of_nodes = async {
            let (nodes, reports) = inventory::reports(client, UNMEASURED_PATH).await?;
            let (silent, answered) =
                (inventory::silent(&nodes, &reports), Vec::from_iter(reports.keys().cloned()));
            let volumes = inventory::from_reports(client, &nodes, reports).await?;
            let described = join_all(answered.iter().map(|node| describe(client, node, &volumes))).await;
            anyhow::Ok((silent, volumes, described.concat()))
        };
        let (of_nodes, of_repository) = tokio::join!(of_nodes, open(client, running));
        let (silent, volumes, described) = of_nodes?;
        let without = |repository| (repository, Catalog::new(Vec::new(), None));
        let (repository, catalog) = match of_repository {
            Ok(Some((jobs, catalog))) => (Repository::Open(Box::new(jobs)), catalog),
            Ok(None) => without(Repository::NotSetUp),
            Err(error) => without(Repository::Unreadable(format!("{error:#}"))),
        };
        let points = points::collect(&catalog, &catalog.damaged, &volumes, &described);
        Ok(Self { client: client.clone(), volumes, catalog, repository, silent, points })
    }

    /// Fails unless the repository has been read.
    pub(crate) fn jobs(&self) -> Result<&Jobs> {
        match &self.repository {
            Repository::Open(jobs) => Ok(jobs),
            Repository::Unreadable(cause) => Err(anyhow!("{cause}")),
            Repository::NotSetUp => bail!("backups are not set up: run `litek8s backup init REPOSITORY`"),
        }
    }

    /// Why there may be more restore points than are known.
    pub(crate) fn gaps(&self) -> Vec<String> {
        let nodes = self.silent.iter().map(|node| format!("{node} does not answer, and may have newer data"));
        let repository = match &self.repository {
            Repository::Unreadable(cause) => Some(format!("the backups could not be listed: {cause}")),
            Repository::Open(_) | Repository::NotSetUp => None,
        };
        nodes.chain(repository).collect()
    }

    /// By claim, the newest first.
    pub(crate) fn listed(&self) -> impl Iterator<Item = &Point> {
        self.points.iter().filter(|it| it.kind != Kind::Current)
    }

    /// Those of the claim `NAMESPACE/NAME`, the newest first.
    pub(crate) fn points_of(&self, claim: &str) -> Vec<&Point> {
        self.points.iter().filter(|it| it.claim == claim).collect()
    }

    /// The backup that a point stands for.
    pub(crate) fn backup(&self, point: &Point) -> Option<&Snapshot> {
        self.catalog.backups.iter().find(|it| point.snapshot.as_ref() == Some(&it.id))
    }

    pub(crate) fn point_of(&self, backup: &Snapshot) -> Result<&Point> {
        let found = self.points.iter().find(|it| it.snapshot.as_ref() == Some(&backup.id));
        found.with_context(|| format!("{:.8} is not the backup of a PVC", backup.id))
    }

    /// The point from which the claim `NAMESPACE/NAME` is restored.
    pub(crate) fn choose(&self, claim: &str, when: &When) -> Result<&Point> {
        let own = self.points_of(claim);
        let copy = match when.points.is_empty() {
            true => points::newest_copy(&own, when.at),
            false => own.iter().copied().find(|it| it.kind != Kind::Backup && when.points.contains(&it.id)),
        };
        if let Some(copy) = copy {
            ensure!(
                copy.kind != Kind::Standby,
                "the {copy} can only become the volume of {claim} as a whole, and only when every PVC of the pod has a \
                 complete standby: run `litek8s restore claim {claim} --point {}` without --into",
                copy.id
            );
            return Ok(copy);
        }
        let advice = format!("see `litek8s restore list {claim}`");
        if matches!(self.repository, Repository::NotSetUp) {
            if let Some(standby) = own.iter().find(|it| it.kind == Kind::Standby && when.is_newest()) {
                bail!(
                    "{claim} has only the {standby}, and backups are not set up. A standby copies mistakes too, so \
                     `litek8s restore claim` chooses it only if its own node is ready and the volume's node is lost. To \
                     use it anyway, pass --point {}",
                    standby.id
                );
            }
            bail!("{claim} has no such restore point, and backups are not set up: {advice}");
        }
        self.jobs()?;
        let is_known = |id: &&String| self.catalog.backups.iter().any(|it| it.id.starts_with(*id));
        let is_own =
            |id: &&String| own.iter().any(|it| it.snapshot.as_ref().is_some_and(|it| it.starts_with(*id)));
        let backup = when.points.iter().find(is_own).or(when.points.iter().find(is_known)).cloned();
        if backup.is_none() && !when.points.is_empty() {
            bail!("{claim} has no restore point with the ID {}: {advice}", when.points.join(" or "));
        }
        self.point_of(self.catalog.choose(claim, &Choice { backup, before: when.at })?)
    }

    /// Warns of what may be a better choice than `chosen`.
    pub(crate) fn warn_of_alternatives(&self, chosen: &Point) {
        let (claim, own) = (&chosen.claim, self.points_of(&chosen.claim));
        let newer = points::newer(&own, chosen);
        // A backup stays, but a copy is easily overlooked, and may expire.
        let backup = newer.iter().find(|it| it.kind == Kind::Backup);
        for point in newer.iter().filter(|it| it.kind != Kind::Backup).chain(backup) {
            let has = if point.time.is_some() { "has" } else { "may have" };
            errln!(
                "warning: {claim} {has} newer data in the {point}; to use that, pass --point {}",
                point.id
            );
        }
        super::alternatives::warnings(&own, chosen).iter().for_each(|warning| errln!("warning: {warning}"));
    }

    /// The claims `NAMESPACE/NAME` that have a point which `when` can choose.
    pub(crate) fn claims(&self, when: &When) -> BTreeSet<&str> {
        let is_in_time = |it: &Point| {
            when.at.is_none_or(|at| it.time.is_some_and(|time| time.as_second() <= at.as_second()))
        };
        self.points
            .iter()
            .filter(|it| it.is_candidate && is_in_time(it))
            .map(|it| it.claim.as_str())
            .collect()
    }
}

/// The backups of the repositories, unless backups are not set up.
async fn open(client: &Client, running: Running) -> Result<Option<(Jobs, Catalog)>> {
    match Api::<BackupConfig>::all(client.clone()).get(NAME).await {
        Err(kube::Error::Api(status)) if status.code == 404 => return Ok(None),
        result => drop(result.context("failed to read the BackupConfig")?),
    }
    let jobs = Jobs::new(client.clone(), running).await?;
    let catalog = Catalog::read(&jobs).await?;
    Ok(Some((jobs, catalog)))
}

/// The times and sizes of a node's copies. Without them, the copies are still listed.
async fn describe(client: &Client, node: &str, volumes: &[Volume]) -> Vec<(String, Directory)> {
    let is_unused =
        |it: &&Volume| it.node == node && matches!(it.phase.as_deref(), None | Some("Released" | "Failed"));
    let entries = Vec::from_iter(volumes.iter().filter(is_unused).map(|it| &it.path));
    match agent::call::<Vec<Directory>>(client, node, copies::LIST_PATH, &entries).await {
        Ok(directories) => directories.into_iter().map(|it| (node.to_owned(), it)).collect(),
        Err(error) => {
            errln!("warning: failed to examine the copies on {node}: {error:#}");
            Vec::new()
        }
    }
}
