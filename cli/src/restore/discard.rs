//! `litek8s restore discard`. A copy goes to the trash first, so only a second command erases it at once.

use anyhow::{Context, Result, bail, ensure};
use litek8s_daemon::outln;
use litek8s_protocol::backup::copies;
use litek8s_protocol::local_path::standby;

use super::consent::Consent;
use super::points::{Kind, Point};
use super::reuse;
use super::sources::Sources;
use crate::inventory::{Data, Volume};

#[derive(Debug, clap::Args)]
pub(super) struct Discard {
    /// The IDs from `litek8s restore list`. A copy on a node is moved to the trash, one in the trash
    /// is erased, and a backup is removed from the repository
    #[arg(value_name = "ID", required = true, value_delimiter = ',')]
    ids: Vec<String>,
    #[command(flatten)]
    consent: Consent,
}

impl Discard {
    pub(super) async fn run(self, sources: &Sources) -> Result<()> {
        let mut points = Vec::<&Point>::new();
        for id in &self.ids {
            let point = find(sources, id)?;
            let others = sources.points_of(&point.claim).into_iter().filter(|it| !self.ids.contains(&it.id));
            check(point, &Vec::from_iter(others), &sources.volumes)?;
            if points.iter().all(|known| known.id != point.id) {
                points.push(point);
            }
        }
        for point in &points {
            let fate = match (point.kind, &point.expires) {
                (Kind::Backup, _) => "removed from the repository. This cannot be undone",
                (_, Some(_)) => "erased. This cannot be undone",
                (_, None) => "moved to the trash, which keeps it for up to 24 hours",
            };
            outln!("{}: the {point} will be {fate}.", point.claim);
        }
        if !self.consent.ask().await? {
            return Ok(());
        }
        for point in points {
            discard(sources, point).await.with_context(|| format!("failed to discard {}", point.id))?;
            outln!("discarded {}", point.id);
        }
        Ok(())
    }
}

fn find<'a>(sources: &'a Sources, id: &str) -> Result<&'a Point> {
    let mut named = sources.listed().filter(|it| it.id == id || it.snapshot.as_deref() == Some(id));
    let gaps: String = sources.gaps().iter().map(|gap| format!(". {gap}")).collect();
    let point = named
        .next()
        .with_context(|| format!("no restore point has the ID {id}: see `litek8s restore list`{gaps}"))?;
    ensure!(named.next().is_none(), "several restore points have the ID {id}");
    Ok(point)
}

/// Fails for a point that must stay. `others` are the points of its claim that are not being discarded.
fn check(point: &Point, others: &[&Point], volumes: &[Volume]) -> Result<()> {
    let Point { id, claim, .. } = point;
    if let Some(owner) = &point.owner {
        bail!("{id} was made by {owner}, so this cluster does not remove it");
    }
    ensure!(
        point.kind != Kind::Standby,
        "{id} is the standby of {claim}: to remove it, give the PVC the annotation {}=false",
        standby::ANNOTATION
    );
    let own = volumes.iter().find(|it| it.node == point.node && it.path.to_str() == point.path.as_deref());
    if let Some(Volume { name, .. }) = own.filter(|it| it.phase.is_some()) {
        bail!(
            "{id} belongs to the PersistentVolume {name}: run `kubectl delete pv {name}` first, and then this again"
        );
    }
    // The data of a claim that was deleted is the owner's to give up.
    let bound =
        volumes.iter().find(|it| it.claim.as_ref() == Some(claim) && it.phase.as_deref() == Some("Bound"));
    let Some(bound) = bound.filter(|_| point.is_candidate) else { return Ok(()) };
    let has_newer = |kind: Option<Kind>| {
        others.iter().any(|it| {
            it.is_candidate && !it.damaged && it.time >= point.time && kind.is_none_or(|kind| it.kind == kind)
        })
    };
    ensure!(
        point.kind != Kind::Backup || has_newer(Some(Kind::Backup)),
        "{id} is the last backup of {claim}: run `litek8s backup run` first"
    );
    ensure!(
        (bound.data == Data::Present && !bound.superseded) || has_newer(None),
        "{id} has the newest known data of {claim}: restore that PVC or delete it first"
    );
    Ok(())
}

async fn discard(sources: &Sources, point: &Point) -> Result<()> {
    if let Some(snapshot) = &point.snapshot {
        return sources.jobs()?.forget(snapshot).await;
    }
    let path = if point.expires.is_some() { copies::ERASE_PATH } else { copies::DISCARD_PATH };
    reuse::change(&sources.client, point, path).await
}

#[cfg(test)]
mod tests {
    use k8s_openapi::jiff::Timestamp;

    use super::*;

    #[test]
    fn the_newest_data_and_the_last_backup_of_an_existing_claim_stay() {
        let point = |kind, second| Point {
            id: String::new(),
            claim: "n/db".to_owned(),
            kind,
            time: Timestamp::from_second(second).ok(),
            bytes: None,
            node: "a".to_owned(),
            snapshot: None,
            repositories: Vec::new(),
            path: None,
            expires: None,
            damaged: false,
            excluded: Vec::new(),
            owner: None,
            diverged: None,
            is_candidate: true,
        };
        for (kind, other, data, is_allowed) in [
            (Kind::Backup, (Kind::Backup, 9), Some(Data::Missing), true),
            (Kind::Backup, (Kind::Backup, 1), Some(Data::Present), false),
            (Kind::Backup, (Kind::Trash, 9), Some(Data::Present), false),
            (Kind::Backup, (Kind::Backup, 1), None, true),
            (Kind::UnusedCopy, (Kind::Backup, 1), Some(Data::Present), true),
            (Kind::UnusedCopy, (Kind::Backup, 1), Some(Data::Unknown), false),
        ] {
            let bound = data.map(|data| Volume {
                data,
                phase: Some("Bound".to_owned()),
                ..Volume::new("pvc-1".to_owned(), "a", "/s".into(), Some("n/db".to_owned()))
            });
            let checked = check(&point(kind, 5), &[&point(other.0, other.1)], bound.as_slice());
            assert_eq!(checked.is_ok(), is_allowed, "{kind:?} {other:?} {data:?}");
        }
    }
}
