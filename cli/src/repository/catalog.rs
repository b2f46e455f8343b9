//! The complete backups of all repositories, and which of them a restore takes.

mod listings;
mod merge;

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::{Api, ResourceExt};
use litek8s_command::output::{describe_age, describe_size};
use litek8s_daemon::errln;
use litek8s_protocol::backup::{Snapshot, timeline};

use super::jobs::{Holder, Jobs};
use merge::Merged;

/// A backup that is further ahead of this machine's clock is dated wrongly, or that clock is wrong.
const MAX_CLOCK_SKEW: SignedDuration = SignedDuration::from_mins(10);

/// Which backup to use, if not the newest.
#[derive(Debug, Default)]
pub(crate) struct Choice {
    /// The start of an ID. It selects that backup and the others from the same run.
    pub(crate) backup: Option<String>,
    /// Selects the latest backup up to this time.
    pub(crate) before: Option<Timestamp>,
}

impl Choice {
    pub(crate) fn is_newest(&self) -> bool {
        self.backup.is_none() && self.before.is_none()
    }

    /// Fails if the last of `candidates` would be taken only for a date in the future. It may be months older than the others.
    pub(crate) fn check_dates(&self, candidates: &[&Snapshot]) -> Result<()> {
        let limit = Timestamp::now() + MAX_CLOCK_SKEW;
        let (past, future) = candidates.split_at(candidates.partition_point(|it| moment(it) <= limit));
        let (true, Some(past), Some(future)) = (self.is_newest(), past.last(), future.last()) else {
            return Ok(());
        };
        bail!(
            "backup {:.8} has the date {:.0}, which is in the future, so it may not be the newest. \
             Pass --at {:.0} to use the {}, or --point {:.8} to use the one dated in the future",
            future.id,
            moment(future),
            moment(past),
            describe(past),
            future.id
        )
    }
}

/// When a backup's files were in this state.
pub(crate) fn moment(backup: &Snapshot) -> Timestamp {
    backup.tags.moment.parse().unwrap_or(backup.time.0)
}

pub(crate) fn age(backup: &Snapshot) -> String {
    describe_age(Timestamp::now().duration_since(moment(backup)).try_into().unwrap_or_default())
}

pub(crate) fn describe(backup: &Snapshot) -> String {
    let size = describe_size(backup.tags.bytes);
    format!("backup {:.8} of {:.0} ({} old, {size})", backup.id, moment(backup), age(backup))
}

/// Whether two claims were frozen together.
pub(crate) fn is_same_moment(a: &Snapshot, b: &Snapshot) -> bool {
    a.tags.node == b.tags.node && a.tags.moment == b.tags.moment && a.tags.server == b.tags.server
}

pub(crate) struct Catalog {
    /// The oldest first.
    pub(crate) backups: Vec<Snapshot>,
    /// Backups of other clusters are taken only by their ID.
    cluster: Option<String>,
    /// So are those of higher timelines.
    timeline: u64,
    /// By claim: the IDs that its own jobs have reported to the leader, the oldest first.
    confirmed: BTreeMap<String, Vec<String>>,
    /// The IDs of the backups that no repository has intact.
    pub(crate) damaged: Vec<String>,
    /// By ID: the repositories that have each backup. It is empty if the cluster knows only one.
    locations: BTreeMap<String, Vec<String>>,
}

impl Catalog {
    pub(crate) fn new(mut backups: Vec<Snapshot>, cluster: Option<String>) -> Self {
        backups.retain(|snapshot| snapshot.tags.complete);
        backups.sort_by_cached_key(moment);
        let (confirmed, locations) = (BTreeMap::new(), BTreeMap::new());
        Self { backups, cluster, timeline: u64::MAX, confirmed, damaged: Vec::new(), locations }
    }

    /// Also tells `jobs` which repositories have each backup.
    pub(crate) async fn read(jobs: &Jobs) -> Result<Self> {
        let system = Api::<Namespace>::all(jobs.client.clone()).get("kube-system").await?;
        let Merged { backups, holders, confirmed, damaged } = merge::merge(&listings::read(jobs).await?);
        let timeline = timeline::parse(system.annotations().get(timeline::ANNOTATION).map(String::as_str));
        let location = |holder: &Holder| jobs.runners[holder.runner].place.location();
        let locations = holders.iter().filter(|_| jobs.runners.len() > 1);
        let locations =
            locations.map(|(id, holders)| (id.clone(), holders.iter().map(location).collect())).collect();
        *jobs.holders() = holders;
        let mut backups = Vec::from_iter(backups.into_values());
        backups.sort_by_key(|it| it.time.0);
        Ok(Self { timeline, confirmed, damaged, locations, ..Self::new(backups, system.metadata.uid) })
    }

    /// The repositories that have `backup`, if the cluster knows several.
    pub(crate) fn locations(&self, backup: &Snapshot) -> Vec<String> {
        self.locations.get(&backup.id).cloned().unwrap_or_default()
    }

    /// Its position among the confirmed backups of its claim. No node's clock has a part in that.
    fn position(&self, backup: &Snapshot) -> Option<usize> {
        let confirmed = self.confirmed.get(&backup.tags.claim)?;
        let position = confirmed.iter().rposition(|id| backup.id.starts_with(id))?;
        let named = self.backups.iter().filter(|it| it.id.starts_with(&confirmed[position]));
        (named.count() == 1).then_some(position)
    }

    fn is_own(&self, backup: &Snapshot) -> bool {
        self.cluster.as_ref().is_none_or(|cluster| *cluster == backup.tags.cluster)
            && backup.tags.timeline <= self.timeline
    }

    /// The owner of a backup that is not this cluster's.
    pub(crate) fn other_owner(&self, backup: &Snapshot) -> Option<String> {
        (!self.is_own(backup)).then(|| match &backup.tags.cluster {
            cluster if self.cluster.as_ref() == Some(cluster) => "a restored copy of this cluster".to_owned(),
            cluster => format!("the cluster {cluster:.8}"),
        })
    }

    /// The backups that a choice allows, the best last.
    pub(crate) fn candidates(&self, choice: &Choice) -> Result<Vec<&Snapshot>> {
        let Some(id) = &choice.backup else {
            let limit = choice.before.unwrap_or(Timestamp::MAX).as_second();
            return Ok(self
                .backups
                .iter()
                .filter(|it| self.is_own(it) && moment(it).as_second() <= limit)
                .collect());
        };
        let mut named = self.backups.iter().filter(|it| it.id.starts_with(id));
        let first = named
            .next()
            .with_context(|| format!("no complete backup has the ID {id}: see `litek8s restore list`"))?;
        ensure!(named.next().is_none(), "several backup IDs begin with {id}: give more digits");
        let mut run = Vec::from_iter(
            self.backups
                .iter()
                .filter(|it| it.tags.cluster == first.tags.cluster && it.tags.run == first.tags.run)
                .filter(|it| it.tags.timeline == first.tags.timeline),
        );
        run.sort_by_key(|it| (it.id == first.id, self.position(it).is_some(), is_same_moment(it, first)));
        Ok(run)
    }

    /// The backup of the claim `NAMESPACE/NAME`.
    pub(crate) fn choose(&self, claim: &str, choice: &Choice) -> Result<&Snapshot> {
        let mut candidates = self.candidates(choice)?;
        candidates.retain(|it| it.tags.claim == claim);
        if candidates.iter().all(|it| self.position(it).is_none()) {
            choice.check_dates(&candidates).with_context(|| claim.to_owned())?;
        }
        if let Some(&best) = candidates.last() {
            return if choice.backup.is_some() { Ok(best) } else { self.prefer_confirmed(&candidates, best) };
        }
        match self.backups.iter().rfind(|it| it.tags.claim == claim) {
            None => bail!("{claim} has no backup: see `litek8s restore list`"),
            Some(other) if choice.is_newest() => {
                bail!(
                    "only another cluster has backed up {claim}: to use that cluster's newest backup, \
                 pass --point {:.8}",
                    other.id
                )
            }
            Some(_) => bail!("{claim} has no such backup: see `litek8s restore list {claim}`"),
        }
    }

    /// The last confirmed one of a claim's `candidates`, or the `newest` if there is none.
    fn prefer_confirmed<'a>(
        &self,
        candidates: &[&'a Snapshot],
        newest: &'a Snapshot,
    ) -> Result<&'a Snapshot> {
        let confirmed = candidates.iter().filter_map(|&it| Some((self.position(it)?, it)));
        let Some((_, last)) = confirmed.max_by_key(|(position, _)| *position) else { return Ok(newest) };
        let mut later =
            candidates.iter().filter(|it| moment(it) > moment(last) && self.position(it).is_none());
        let claim = &last.tags.claim;
        // A restored server cannot know what was backed up after its snapshot.
        if let Some(unknown) = later.clone().rfind(|it| it.tags.timeline < self.timeline) {
            bail!(
                "{claim} has the {}, which is newer than the restored cluster state and cannot be \
                 verified: any node could have added it. To use it anyway, run `litek8s restore \
                 claim {claim} --point {:.8}`; to use the last backup that the cluster has a record of, \
                 pass --point {:.8} instead",
                describe(unknown),
                unknown.id,
                last.id
            );
        }
        if let Some(skipped) = later.next_back() {
            errln!(
                "warning: the cluster has no record that the {} belongs to {claim}, so it was skipped; to \
                 use it, pass --point {:.8}",
                describe(skipped),
                skipped.id
            );
        }
        Ok(last)
    }

    /// Takes claims that were frozen together back to the last moment that has all of them. A job that fails between two
    /// claims leaves a moment that has only one.
    pub(crate) fn align<'a>(&'a self, chosen: &mut [&'a Snapshot]) {
        for earlier in self.backups.iter().rev() {
            if chosen.iter().any(|it| is_same_moment(it, earlier)) {
                let is_later = |it: &Snapshot| {
                    it.tags.claim == earlier.tags.claim
                        && moment(it) > moment(earlier)
                        && (self.position(earlier).is_some() || self.position(it).is_none())
                };
                chosen.iter_mut().filter(|it| is_later(it)).for_each(|later| *later = earlier);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use serde_json::{from_value, json};

    use super::*;
    use crate::repository::time::parse_time;

    /// An ID is the claim and the day. `a` and `b` share a pod.
    fn catalog() -> Catalog {
        let backups = ["a4", "a1", "b1", "c1", "a2", "c2", "a3", "d4"].map(|id| {
            let (claim, day) = id.split_at(1);
            let tags = json!({
                "claim": claim, "run": day, "moment": format!("2026-03-0{day}T03:00:00.5Z"), "complete": day != "3",
                "cluster": if day == "4" { "other" } else { "own" }, "node": if claim == "c" { "n2" } else { "n1" },
            });
            Snapshot::new(id.to_owned(), Time(Timestamp::UNIX_EPOCH), from_value(tags).unwrap())
        });
        Catalog::new(backups.into(), Some("own".to_owned()))
    }

    #[test]
    fn a_partial_backup_is_never_chosen_and_another_clusters_only_by_its_id() {
        for (claim, backup, before, expected) in [
            ("a", None, None, "a2"),
            ("a", None, Some("2026-03-02"), "a1"),
            ("a", None, Some("2026-03-02T04:00+01:00"), "a2"),
            ("a", None, Some("900000h"), "a has no such backup"),
            ("a", Some("c1"), None, "a1"),
            ("a", Some("a3"), None, "no complete backup"),
            ("a", Some("a"), None, "several backup IDs"),
            ("a", Some("a4"), None, "a4"),
            ("b", Some("a2"), None, "b has no such backup"),
            ("d", None, None, "only another cluster"),
            ("e", None, None, "e has no backup"),
        ] {
            let choice = Choice {
                backup: backup.map(str::to_owned),
                before: before.map(|it| parse_time(it).unwrap()),
            };
            let found =
                catalog().choose(claim, &choice).map_or_else(|error| error.to_string(), |it| it.id.clone());
            assert!(found.starts_with(expected), "{claim} {choice:?}: {found}");
        }
    }

    #[test]
    fn a_restored_cluster_takes_its_originals_backups_but_not_the_reverse() {
        for (timeline, expected) in [(0, ["a1", "b1"]), (7, ["a2", "b1"]), (8, ["a2", "b1"])] {
            let mut catalog = Catalog { timeline, ..catalog() };
            catalog.backups.iter_mut().filter(|it| it.tags.run == "2").for_each(|it| it.tags.timeline = 7);
            let chosen = ["a", "b"].map(|claim| catalog.choose(claim, &Choice::default()).unwrap());
            assert_eq!(chosen.map(|it| it.id.as_str()), expected);
        }
    }

    #[test]
    fn only_the_claims_of_one_pod_go_back_to_a_common_moment() {
        let catalog = catalog();
        let mut chosen = ["a", "b", "c"].map(|claim| catalog.choose(claim, &Choice::default()).unwrap());
        catalog.align(&mut chosen);
        assert_eq!(chosen.map(|it| it.id.as_str()), ["a1", "b1", "c2"]);
    }

    fn confirming(claim: &str, ids: &[&str]) -> Catalog {
        let ids = ids.iter().map(|id| (*id).to_owned()).collect();
        Catalog { timeline: 0, confirmed: [(claim.to_owned(), ids)].into(), ..catalog() }
    }

    #[test]
    fn the_last_confirmed_backup_is_chosen_whatever_times_the_others_have() {
        for (confirmed, timeline, backup, expected) in [
            (&["a1", "a2"][..], 0, None, "a2"),
            (&["a1"], 0, None, "a1"),
            (&["a2", "a1"], 0, None, "a1"),
            (&["a1"], 0, Some("a2"), "a2"),
            (&[], 0, None, "a2"),
            (&["a1", "a2"], 7, None, "a2"),
            (&["a1"], 7, None, "a has the backup a2"),
            (&["a1"], 7, Some("c2"), "a2"),
        ] {
            let catalog = Catalog { timeline, ..confirming("a", confirmed) };
            let choice = Choice { backup: backup.map(str::to_owned), before: None };
            let found =
                catalog.choose("a", &choice).map_or_else(|error| error.to_string(), |it| it.id.clone());
            assert!(found.starts_with(expected), "{confirmed:?} {timeline} {choice:?}: {found}");
        }
    }

    #[test]
    fn a_date_in_the_future_does_not_make_a_backup_the_newest() {
        let dated = |mut catalog: Catalog| {
            catalog.backups[0].tags.moment = "9000-01-01T00:00:00Z".to_owned();
            catalog.backups.sort_by_cached_key(moment);
            catalog
        };
        let (unconfirmed, confirmed) = (dated(catalog()), dated(confirming("a", &["a1", "a2"])));
        assert_eq!(confirmed.choose("a", &Choice::default()).unwrap().id, "a2");
        let advice = format!("{:#}", unconfirmed.choose("a", &Choice::default()).unwrap_err());
        let value = |flag| advice.split(' ').skip_while(|word| *word != flag).nth(1).unwrap();
        let past = Choice { backup: None, before: Some(parse_time(value("--at")).unwrap()) };
        let future = Choice { backup: Some(value("--point").to_owned()), before: None };
        assert_eq!([past, future].map(|it| unconfirmed.choose("a", &it).unwrap().id.clone()), ["a2", "a1"]);
    }

    #[test]
    fn a_common_moment_does_not_replace_a_confirmed_backup_by_another() {
        for (confirmed, expected) in [(&["a2"][..], "a2"), (&["a1", "a2"], "a1")] {
            let catalog = confirming("a", confirmed);
            let mut chosen = ["a", "b"].map(|claim| catalog.choose(claim, &Choice::default()).unwrap());
            catalog.align(&mut chosen);
            assert_eq!(chosen.map(|it| it.id.as_str()), [expected, "b1"]);
        }
    }
}
