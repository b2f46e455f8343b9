//! The older restore points that the owner may have meant instead of the chosen one. Pure.
//!
//! An application that has lost its data starts empty, and the next backup saves that. So the newest point is not always
//! the one with the data.

use k8s_openapi::jiff::SignedDuration;

use super::points::Point;

/// For this long after its last backup, a former cluster is named whatever the sizes are. A database that was only
/// initialised can be as large as one that was in use.
const RECENT: SignedDuration = SignedDuration::from_hours(30 * 24);

/// A warning for each such point. `points` are those of one claim, the newest first.
pub(super) fn warnings(points: &[&Point], chosen: &Point) -> Vec<String> {
    if !chosen.is_candidate {
        return Vec::new();
    }
    let claim = &chosen.claim;
    let is_much_larger =
        |it: &&&Point| it.bytes.zip(chosen.bytes).is_some_and(|(it, chosen)| it / 10 > chosen);
    let larger = points.iter().filter(|it| it.is_candidate && it.time < chosen.time).find(is_much_larger);
    let larger = larger.map(|point| {
        format!(
            "{claim} had over ten times as much data in the {point}; to use that, pass --point {}",
            point.id
        )
    });
    let former = of_former_cluster(points, chosen).map(|point| {
        format!(
            "another cluster has backed up {claim} before this one did. If this cluster replaces that one, you may \
             want its {point}: run `litek8s restore claim {claim} --point {}`",
            point.id
        )
    });
    larger.into_iter().chain(former).collect()
}

/// The last backup of a cluster that has ended before this one began. A cluster that still backs up a claim of the same
/// name only shares the repository.
fn of_former_cluster<'a>(points: &[&'a Point], chosen: &Point) -> Option<&'a Point> {
    let first_own = points.iter().filter(|it| it.is_candidate).filter_map(|it| it.time).min()?;
    let is_last_of_its_cluster =
        |point: &Point| points.iter().all(|it| it.owner != point.owner || it.time <= point.time);
    let earlier = points.iter().filter(|it| it.owner.is_some() && it.time < Some(first_own));
    let last = earlier.copied().find(|it| is_last_of_its_cluster(it))?;
    (last.bytes > chosen.bytes || chosen.time?.duration_since(last.time?) < RECENT).then_some(last)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use k8s_openapi::jiff::Timestamp;
    use litek8s_protocol::backup::Snapshot;
    use serde_json::{from_value, json};

    use super::*;
    use crate::repository::catalog::Catalog;
    use crate::restore::points;

    /// Each backup is its cluster, its day and its size. Returns the IDs that are named beside this cluster's newest.
    fn named(backups: &[(&str, i64, u64)]) -> Vec<String> {
        let backups = backups.iter().map(|&(cluster, day, bytes)| {
            let tags = json!({"complete": true, "claim": "n/db", "cluster": cluster, "bytes": bytes});
            let time = Time(Timestamp::from_second(day * 86_400).unwrap());
            Snapshot::new(format!("{cluster}{day}"), time, from_value(tags).unwrap())
        });
        let all = points::collect(&Catalog::new(backups.collect(), Some("own".to_owned())), &[], &[], &[]);
        let warnings = warnings(&Vec::from_iter(&all), all.iter().find(|it| it.is_candidate).unwrap());
        warnings.iter().map(|it| it.rsplit(' ').next().unwrap().trim_end_matches('`').to_owned()).collect()
    }

    #[test]
    fn a_former_cluster_and_a_much_larger_backup_are_named() {
        assert_eq!(named(&[("old", 1, 50), ("old", 2, 40), ("own", 3, 45)]), ["old2"]);
        assert_eq!(named(&[("old", 1, 50), ("own", 99, 45)]), ["old1"]);
        assert_eq!(named(&[("own", 1, 500), ("own", 2, 4)]), ["own1"]);
    }

    #[test]
    fn neither_a_neighbour_nor_a_cluster_that_was_outgrown_long_ago_is_named() {
        assert!(named(&[("other", 1, 50), ("own", 2, 5), ("other", 3, 50), ("own", 4, 5)]).is_empty());
        assert!(named(&[("old", 1, 50), ("own", 99, 60)]).is_empty());
    }
}
