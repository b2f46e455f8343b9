//! A claim's one list of restore points, made from the backups and from the directories of all nodes. Pure.

use std::cmp::Reverse;
use std::fmt;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use litek8s_command::output::{describe_age, describe_size};
use litek8s_doctor::inspect::Divergence;
use litek8s_protocol::backup::Snapshot;
use litek8s_protocol::backup::copies::{self, Directory};
use litek8s_protocol::local_path::standby::State;
use litek8s_protocol::local_path::transfer::Location;
use serde::Serialize;

use crate::inventory::{Data, Volume};
use crate::repository::catalog::{Catalog, moment};

/// How long a node keeps its trash.
const TRASH_RETENTION: SignedDuration = SignedDuration::from_hours(24);

/// What holds a restore point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Kind {
    Backup,
    /// The copy that follows the volume on another node. Only [`super::failover`] chooses it.
    Standby,
    /// The directory that a failover has left.
    DivergedCopy,
    Trash,
    /// The volume has had another directory since.
    OlderCopy,
    /// No PersistentVolume names the directory, for example after the server was restored.
    UnusedCopy,
    /// A PersistentVolume that has outlived its claim.
    RetainedVolume,
    /// What a restore has left that was not finished.
    UnpackedBackup,
    /// Only the files that `restore files` has replaced.
    ReplacedFiles,
    /// The claim's present directory. It is not listed, but a restore that is run again may name it.
    Current,
}

impl fmt::Display for Kind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Backup => "backup",
            Self::Standby => "standby",
            Self::DivergedCopy => "diverged copy",
            Self::Trash => "copy in the trash",
            Self::OlderCopy => "older copy",
            Self::UnusedCopy => "unused copy",
            Self::RetainedVolume => "retained volume",
            Self::UnpackedBackup => "unpacked backup",
            Self::ReplacedFiles => "replaced files",
            Self::Current => "current data",
        })
    }
}

#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Point {
    pub(crate) id: String,
    /// `NAMESPACE/NAME`.
    pub(crate) claim: String,
    pub(crate) kind: Kind,
    /// It has what was written up to this time. A `Time` would lose the fraction of a second.
    #[serde(serialize_with = "whole_seconds")]
    pub(crate) time: Option<Timestamp>,
    pub(crate) bytes: Option<u64>,
    /// The node that has the copy, or that made the backup.
    pub(crate) node: String,
    /// The full ID of a backup's restic snapshot.
    pub(crate) snapshot: Option<String>,
    /// The repositories that have a backup, if the cluster knows several.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) repositories: Vec<String>,
    /// The entry of a copy.
    pub(crate) path: Option<String>,
    /// When the trash erases it.
    pub(crate) expires: Option<Time>,
    /// Whether it is known to lack files.
    pub(crate) damaged: bool,
    /// The patterns of the paths that a backup leaves out.
    pub(crate) excluded: Vec<String>,
    /// The cluster that made a backup, unless it is this one or one that this one was restored from.
    pub(crate) owner: Option<String>,
    /// What has replaced a copy without having all of its writes.
    pub(crate) diverged: Option<Divergence>,
    /// Whether it can be chosen by its time. The others must be named: they are another cluster's, or were left on purpose.
    #[serde(skip)]
    pub(crate) is_candidate: bool,
}

fn whole_seconds<S: serde::Serializer>(time: &Option<Timestamp>, serializer: S) -> Result<S::Ok, S::Error> {
    time.map(Time).serialize(serializer)
}

/// By claim, the newest first. `described` is what the nodes have said about their copies, and `damaged` has IDs or their beginnings.
pub(super) fn collect(
    catalog: &Catalog,
    damaged: &[String],
    volumes: &[Volume],
    described: &[(String, Directory)],
) -> Vec<Point> {
    let backups = catalog.backups.iter().filter(|it| !it.tags.server);
    let backups = backups.map(|backup| Point {
        repositories: catalog.locations(backup),
        ..Point::of_backup(backup, catalog.other_owner(backup), damaged)
    });
    let copies = volumes.iter().filter_map(|volume| Point::of_volume(volume, volumes, catalog, described));
    let replaced = described.iter().filter_map(|(node, directory)| {
        let point =
            Point::of_copy(directory.replaced_in.clone()?, Kind::ReplacedFiles, node, &directory.entry);
        Some(point.measured(Some(directory)))
    });
    let standbys = volumes.iter().filter_map(Point::of_standby);
    let mut points = Vec::from_iter(copies.chain(standbys).chain(replaced).chain(backups));
    // The sort is stable, so a copy comes before a backup of the same time.
    points.sort_by_cached_key(|it| (it.claim.clone(), Reverse(it.time.unwrap_or(Timestamp::MAX))));
    points
}

impl Point {
    fn of_backup(backup: &Snapshot, owner: Option<String>, damaged: &[String]) -> Self {
        Self {
            id: format!("{:.8}", backup.id),
            time: Some(moment(backup)),
            bytes: Some(backup.tags.bytes),
            snapshot: Some(backup.id.clone()),
            path: None,
            damaged: damaged.iter().any(|id| backup.id.starts_with(id)),
            excluded: backup.tags.excluded.clone(),
            is_candidate: owner.is_none(),
            owner,
            ..Self::of_copy(backup.tags.claim.clone(), Kind::Backup, &backup.tags.node, "")
        }
    }

    fn of_copy(claim: String, kind: Kind, node: &str, entry: &str) -> Self {
        Self {
            id: copies::id(Location::new(node, entry)),
            claim,
            kind,
            time: None,
            bytes: None,
            node: node.to_owned(),
            snapshot: None,
            repositories: Vec::new(),
            path: Some(entry.to_owned()),
            expires: None,
            damaged: copies::is_partial(entry),
            excluded: Vec::new(),
            owner: None,
            diverged: None,
            is_candidate: false,
        }
    }

    fn of_standby(volume: &Volume) -> Option<Self> {
        let standby = volume.standby.as_ref()?;
        let (Location { node, path }, moment) = standby.location().zip(standby.moment)?;
        let time = Some(if standby.state == State::Idle { Timestamp::now() } else { moment });
        Some(Self { time, ..Self::of_copy(volume.claim.clone()?, Kind::Standby, node, path) })
    }

    fn measured(self, directory: Option<&Directory>) -> Self {
        let Some(Directory { time, bytes, expires, .. }) = directory else { return self };
        Self { time: time.as_ref().map(|it| it.0), bytes: *bytes, expires: expires.clone(), ..self }
    }

    fn of_volume(
        volume: &Volume,
        all: &[Volume],
        catalog: &Catalog,
        described: &[(String, Directory)],
    ) -> Option<Self> {
        let entry = volume.path.to_string_lossy();
        let generation = volume.newest.as_ref().map_or(0, |it| it.number);
        let is_unpacked = volume.phase.is_none() && copies::is_unused_restore(&entry, generation);
        let kind = match (volume.phase.as_deref(), volume.data) {
            (_, Data::Missing | Data::Unused | Data::Unknown) => return None,
            (Some("Released" | "Failed"), Data::Present) => Kind::RetainedVolume,
            (Some("Released" | "Failed"), Data::Trash) => Kind::Trash,
            (Some(_), _) => Kind::Current,
            (None, _) if all.iter().any(|other| is_used_by(volume, other)) => return None,
            (None, Data::Trash) => Kind::Trash,
            (None, Data::Present) if is_unpacked => Kind::UnpackedBackup,
            (None, Data::Present) if matches!(volume.diverged, Some(Divergence::Standby(_))) => {
                Kind::DivergedCopy
            }
            (None, Data::Present) if volume.superseded => Kind::OlderCopy,
            (None, Data::Present) => Kind::UnusedCopy,
        };
        let mut point = Self::of_copy(volume.claim.clone()?, kind, &volume.node, &entry);
        point.diverged = volume.diverged;
        // Only this is known if the node has failed to describe its copies.
        point.expires.clone_from(&volume.expires);
        point.time = volume.expires.as_ref().and_then(|it| it.0.checked_sub(TRASH_RETENTION).ok());
        let found = described.iter().find(|(node, it)| *node == volume.node && it.entry == entry);
        point = point.measured(found.map(|(_, directory)| directory));
        point.is_candidate = kind != Kind::Current && !volume.superseded && !is_unpacked && !point.damaged;
        if point.is_candidate {
            // The last copy of a volume has all that its backups have, whatever the times of its files are.
            let own = catalog
                .backups
                .iter()
                .filter(|it| it.tags.volume == volume.name && catalog.other_owner(it).is_none());
            point.time = point.time.max(own.map(moment).max());
        }
        Some(point)
    }

    pub(crate) fn age(&self) -> Option<String> {
        Some(describe_age(Timestamp::now().duration_since(self.time?).try_into().unwrap_or_default()))
    }

    /// What the user should know before choosing it.
    pub(crate) fn notes(&self) -> Vec<String> {
        let notes = [
            self.damaged.then(|| "damaged, so some files are missing".to_owned()),
            (!self.excluded.is_empty())
                .then(|| format!("without the excluded paths {}", self.excluded.join(" "))),
            self.diverged.map(|writes| format!("has {writes}")),
            self.owner.as_ref().map(|owner| format!("made by {owner}")),
            self.expires.as_ref().map(|time| format!("erased by {:.0}", time.0)),
        ];
        notes.into_iter().flatten().collect()
    }
}

/// Whether a directory without a PersistentVolume is the target of a move of `other`, or shares files with it.
fn is_used_by(directory: &Volume, other: &Volume) -> bool {
    let is_moving_there = other.name == directory.name && other.moving_to.as_ref() == Some(&directory.node);
    let shares_files = other.node == directory.node && directory.paths().any(|path| other.overlaps(path));
    other.phase.is_some() && ((is_moving_there && directory.data == Data::Present) || shares_files)
}

impl fmt::Display for Point {
    /// As in `older copy 1a2b3c4d on node-1 (2026-03-01T18:00:00Z, 5m old, 2.0 MiB)`.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.kind, self.id)?;
        if self.kind != Kind::Backup {
            write!(formatter, " on {}", self.node)?;
        }
        let time = self.time.zip(self.age()).map(|(time, age)| format!("{time:.0}, {age} old"));
        let facts = time.into_iter().chain(self.bytes.map(describe_size)).chain(self.notes());
        match Vec::from_iter(facts).join(", ") {
            facts if facts.is_empty() => Ok(()),
            facts => write!(formatter, " ({facts})"),
        }
    }
}

/// The copy to restore `at` a time, unless a backup is newer. `points` are those of one claim, the newest first.
pub(super) fn newest_copy<'a>(points: &[&'a Point], at: Option<Timestamp>) -> Option<&'a Point> {
    let is_in_time = |time: Timestamp| at.is_none_or(|at| time.as_second() <= at.as_second());
    let mut candidates = points.iter().copied().filter(|it| it.is_candidate);
    let newest = candidates.clone().find(|it| it.time.is_some_and(is_in_time));
    newest.or_else(|| candidates.find(|_| at.is_none())).filter(|it| it.kind != Kind::Backup)
}

/// The points of a claim that have, or may have, later data than the `chosen` one.
pub(super) fn newer<'a>(points: &[&'a Point], chosen: &Point) -> Vec<&'a Point> {
    // While the volume is there, its standby has the same data, with the mistake that is to be undone.
    let has_current = points.iter().any(|it| it.kind == Kind::Current);
    let has_own_data = |it: &Point| {
        ![Kind::Current, Kind::ReplacedFiles, Kind::UnpackedBackup].contains(&it.kind)
            && !(it.kind == Kind::Standby && has_current)
    };
    let is_later = |it: &Point| chosen.time.is_some_and(|chosen| it.time.is_none_or(|time| time > chosen));
    points.iter().copied().filter(|it| it.id != chosen.id && has_own_data(it) && is_later(it)).collect()
}

#[cfg(test)]
mod tests;
