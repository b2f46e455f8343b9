//! The cluster snapshots in a repository, read with the restic on this machine. It takes no lock and writes nothing.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::jiff::SignedDuration;
use litek8s_cluster::snapshot::Source;
use litek8s_daemon::errln;
use litek8s_protocol::backup::snapshot::SERVER_PATH;
use litek8s_protocol::backup::{Reason, Repository, Snapshot};
use litek8s_restic::Restic;
use tempfile::NamedTempFile;
use tokio::task::spawn_blocking;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::repository::catalog::{Catalog, Choice, describe, moment};

/// How much older than its backup a snapshot can be: the leader may need an hour to send it to a node.
const MAX_UPLOAD_TIME: SignedDuration = SignedDuration::from_hours(2);

pub(super) struct Backups {
    pub(super) location: String,
    restic: Restic,
    pub(super) catalog: Catalog,
    /// Kills restic when the command is interrupted.
    _cancel: DropGuard,
}

/// restic needs a directory's absolute path.
pub(super) fn absolute(location: &str) -> Result<String> {
    if location.contains(':') {
        return Ok(location.to_owned());
    }
    Ok(std::path::absolute(location).context("check --repository")?.display().to_string())
}

impl Backups {
    /// With a `cluster`, the backups of other clusters are taken only by their ID.
    pub(super) async fn open(repository: Repository, cluster: Option<String>) -> Result<Self> {
        let (location, cancel) = (repository.location.clone(), CancellationToken::new());
        let restic = Restic::new(repository)?.with_cancel(cancel.clone());
        let (guard, listing) = (cancel.drop_guard(), restic.clone());
        let snapshots = spawn_blocking(move || listing.snapshots()).await??;
        Ok(Self { location, restic, catalog: Catalog::new(snapshots, cluster), _cancel: guard })
    }

    pub(super) fn choose(&self, choice: &Choice) -> Result<&Snapshot> {
        choose(&self.catalog, choice)
    }

    /// The encrypted snapshot, in a file that is removed when the result is dropped.
    pub(super) async fn download(&self, backup: &Snapshot) -> Result<NamedTempFile> {
        errln!("reading the {}", describe(backup));
        let file = tempfile::Builder::new().prefix("litek8s-snapshot-").tempfile();
        let file =
            file.context("failed to create a temporary file: set TMPDIR to a directory with free space")?;
        let (restic, id, target) = (self.restic.clone(), backup.id.clone(), file.reopen()?);
        let Err(failure) = spawn_blocking(move || restic.dump(&id, SERVER_PATH, target)).await? else {
            return Ok(file);
        };
        // A dump writes only to the temporary file.
        ensure!(
            failure.reason != Reason::Full,
            "nothing was changed: the disk of {} is full. Set TMPDIR to a directory with free space",
            file.path().display()
        );
        let earlier = servers_of(&self.catalog, backup).rfind(|it| moment(it) < moment(backup));
        let advice = earlier.map(|it| format!(". To try the {}, pass --point {:.8}", describe(it), it.id));
        bail!(
            "nothing was changed: failed to read backup {:.8}: {failure}{}",
            backup.id,
            advice.unwrap_or_default()
        )
    }

    /// Why `backup`, whose content is `source`, may not be the state that the owner wants.
    pub(super) fn warnings(&self, backup: &Snapshot, source: &Source) -> Vec<String> {
        let mut warnings = newer_backups(&self.catalog, backup);
        if let Some(taken) = source.time().filter(|taken| *taken + MAX_UPLOAD_TIME < moment(backup)) {
            warnings.push(format!(
                "the snapshot in this backup is older than its date says: it is from {taken:.0}"
            ));
        }
        warnings
    }
}

/// The snapshots of the cluster that made `backup`, the oldest first.
fn servers_of<'a>(
    catalog: &'a Catalog,
    backup: &'a Snapshot,
) -> impl DoubleEndedIterator<Item = &'a Snapshot> {
    catalog.backups.iter().filter(|it| it.tags.server && it.tags.cluster == backup.tags.cluster)
}

fn choose<'a>(catalog: &'a Catalog, choice: &Choice) -> Result<&'a Snapshot> {
    let each_cluster = |servers: &[&Snapshot]| {
        let newest: BTreeMap<_, _> = servers.iter().map(|it| (&it.tags.cluster, it)).collect();
        Vec::from_iter(newest.values().map(|it| format!("{}, from {}", describe(it), it.tags.node)))
    };
    let mut servers = catalog.candidates(choice)?;
    servers.retain(|it| it.tags.server);
    let clusters = each_cluster(&servers);
    ensure!(
        clusters.len() < 2,
        "the repository has backups of several clusters; pass --point with one of: {}",
        clusters.join("; ")
    );
    choice.check_dates(&servers)?;
    if let Some(newest) = servers.pop() {
        return Ok(newest);
    }
    let others = each_cluster(&Vec::from_iter(catalog.backups.iter().filter(|it| it.tags.server)));
    ensure!(
        others.is_empty() || !choice.is_newest(),
        "the recovery file belongs to a cluster that has no backup in this repository. Other clusters have: {}",
        others.join("; ")
    );
    bail!("the repository has no such backup of a server: see `litek8s restore cluster --list`")
}

fn newer_backups(catalog: &Catalog, backup: &Snapshot) -> Vec<String> {
    let (tags, mut warnings) = (&backup.tags, Vec::new());
    if let Some(newest) = servers_of(catalog, backup).next_back().filter(|it| it.id != backup.id) {
        warnings.push(format!("the {} is newer; to use it, pass --point {:.8}", describe(newest), newest.id));
    }
    // A timeline is the Unix time of its restore.
    let outlived = |it: &&Snapshot| {
        it.tags.timeline < tags.timeline
            && u64::try_from(moment(it).as_second()).is_ok_and(|at| at > tags.timeline)
    };
    if let Some(original) = servers_of(catalog, backup).rfind(outlived) {
        warnings.push(format!(
            "this backup was made by a restored copy while the original cluster kept running. If that copy was a \
             rehearsal, use the original's {} with --point {:.8}",
            describe(original),
            original.id
        ));
    }
    let is_later_claim =
        |it: &&Snapshot| !it.tags.server && it.tags.cluster == tags.cluster && moment(it) > moment(backup);
    if let Some(claim) = catalog.backups.iter().rfind(is_later_claim) {
        warnings.push(format!(
            "volumes have newer backups, up to {:.0}. To get them as of this snapshot, restore them with --at {:.0}",
            moment(claim),
            moment(backup)
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use k8s_openapi::jiff::Timestamp;
    use serde_json::{from_value, json};

    use super::*;

    /// Each backup is its cluster, its second since 1970, and its timeline. Its ID is the first two.
    fn catalog(backups: &[(&str, i64, u64)], own: Option<&str>) -> Catalog {
        let snapshot = |&(cluster, second, timeline): &(&str, i64, u64)| {
            let tags = json!({"complete": true, "server": true, "cluster": cluster, "timeline": timeline, "run": second.to_string()});
            let time = Time(Timestamp::from_second(second).unwrap());
            Snapshot::new(format!("{cluster}{second}"), time, from_value(tags).unwrap())
        };
        Catalog::new(backups.iter().map(snapshot).collect(), own.map(str::to_owned))
    }

    #[test]
    fn the_recovery_file_selects_its_cluster_in_a_shared_repository() {
        for (own, id, expected) in [
            (Some("a"), None, "a2"),
            (Some("b"), None, "b3"),
            (Some("c"), None, "the recovery file belongs to a cluster that has no backup"),
            (None, None, "the repository has backups of several clusters"),
            (None, Some("a1"), "a1"),
        ] {
            let catalog = catalog(&[("a", 1, 0), ("a", 2, 0), ("b", 3, 0)], own);
            let choice = Choice { backup: id.map(str::to_owned), before: None };
            let found = choose(&catalog, &choice).map_or_else(|it| it.to_string(), |it| it.id.clone());
            assert!(found.starts_with(expected), "{own:?}: {found}");
        }
    }

    #[test]
    fn a_newer_backup_and_the_original_of_a_rehearsal_are_named() {
        for (backups, chosen, expected) in [
            (&[("a", 1, 0), ("b", 2, 0)][..], 0, None),
            (&[("a", 1, 0), ("a", 2, 0)], 0, Some("--point a2")),
            (&[("a", 1, 0), ("a", 5, 3)], 1, None),
            (&[("a", 1, 0), ("a", 4, 0), ("a", 5, 3)], 2, Some("--point a4")),
        ] {
            let catalog = catalog(backups, Some("a"));
            let warnings = newer_backups(&catalog, &catalog.backups[chosen]);
            assert_eq!(warnings.len(), expected.iter().count(), "{warnings:?}");
            assert!(expected.is_none_or(|end| warnings[0].ends_with(end)), "{warnings:?}");
        }
    }
}
