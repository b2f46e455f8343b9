//! Joins the listings of several repositories into one, in which each backup appears once. Pure.
//!
//! A copy has another ID than its original. It is listed under the ID of the original, so that a restore point has the same
//! ID whichever repository answers.

use std::collections::BTreeMap;

use litek8s_protocol::backup::Snapshot;

use super::moment;
use crate::repository::jobs::Holder;

const ID_DIGITS: usize = 64;

/// What is known about one repository.
#[derive(Default)]
pub(super) struct Listing {
    /// Empty if the repository has not answered.
    pub(super) snapshots: Vec<Snapshot>,
    /// By claim: the beginnings of the IDs that the leader has recorded, the oldest first.
    pub(super) confirmed: BTreeMap<String, Vec<String>>,
    /// The short IDs of the snapshots that have lost data.
    pub(super) damaged: Vec<String>,
    /// Whether it has damage that may affect any snapshot.
    pub(super) is_suspect: bool,
    /// Whether it is the second repository.
    pub(super) is_copy: bool,
}

#[derive(Default)]
pub(super) struct Merged {
    /// By ID.
    pub(super) backups: BTreeMap<String, Snapshot>,
    /// By the same IDs, the most promising holder first.
    pub(super) holders: BTreeMap<String, Vec<Holder>>,
    pub(super) confirmed: BTreeMap<String, Vec<String>>,
    /// The backups that no repository has intact.
    pub(super) damaged: Vec<String>,
}

/// `listings` are in the order in which the repositories are preferred.
pub(super) fn merge(listings: &[Listing]) -> Merged {
    let (mut merged, mut by_tree) = (Merged::default(), BTreeMap::<&str, Vec<String>>::new());
    for (runner, listing) in listings.iter().enumerate() {
        // The ID under which each of this repository's snapshots is listed.
        let mut listed = BTreeMap::new();
        let mut copies = BTreeMap::<&str, usize>::new();
        listing.snapshots.iter().for_each(|it| *copies.entry(&it.original).or_default() += 1);
        for snapshot in listing.snapshots.iter().filter(|it| it.tags.complete) {
            let alike = by_tree.entry(&snapshot.tree).or_default();
            let is_same =
                |id: &&String| merged.backups.get(*id).is_some_and(|it| it.is_same_backup(snapshot));
            let known = [&snapshot.id].into_iter().chain(alike.iter().filter(|_| runner > 0)).find(is_same);
            let id = known.cloned().unwrap_or_else(|| {
                let original = &snapshot.original;
                let is_free = original.len() == ID_DIGITS
                    && original.bytes().all(|it| it.is_ascii_hexdigit())
                    && copies.get(original.as_str()) == Some(&1)
                    && !merged.backups.contains_key(original);
                if listing.is_copy && is_free { original } else { &snapshot.id }.clone()
            });
            merged.backups.entry(id.clone()).or_insert_with(|| {
                alike.push(id.clone());
                Snapshot { id: id.clone(), ..snapshot.clone() }
            });
            merged.holders.entry(id.clone()).or_default().push(Holder { runner, id: snapshot.id.clone() });
            listed.insert(snapshot.id.clone(), id);
        }
        merged.confirm(listing, &listed);
    }
    let is_damaged = |it: &Holder| listings[it.runner].damaged.iter().any(|id| it.id.starts_with(id));
    for (id, holders) in &mut merged.holders {
        holders.sort_by_key(|it| (is_damaged(it), listings[it.runner].is_suspect));
        merged.damaged.extend(holders.iter().all(is_damaged).then(|| id.clone()));
    }
    merged
}

impl Merged {
    /// Adds a repository's record to the one so far. Each record keeps its order, and times only decide between them.
    fn confirm(&mut self, listing: &Listing, listed: &BTreeMap<String, String>) {
        let time = |id: &str| only_one(&self.backups, id).map(moment);
        for (claim, ids) in &listing.confirmed {
            let all = self.confirmed.entry(claim.clone()).or_default();
            let mut next = 0;
            for id in ids.iter().map(|id| only_one(listed, id).unwrap_or(id)) {
                let known = all.iter().position(|it| id.starts_with(it));
                let at = known.unwrap_or_else(|| {
                    let later = all[next..].iter().position(|it| time(it) > time(id));
                    let at = later.map_or(all.len(), |later| next + later);
                    all.insert(at, id.clone());
                    at
                });
                next = next.max(at + 1);
            }
        }
    }
}

/// The value of the key that begins with `id`, unless there are several.
fn only_one<'a, T>(by_id: &'a BTreeMap<String, T>, id: &str) -> Option<&'a T> {
    let mut named = by_id.range(id.to_owned()..).take_while(|(key, _)| key.starts_with(id));
    named.next().filter(|_| named.next().is_none()).map(|(_, value)| value)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use k8s_openapi::jiff::Timestamp;
    use litek8s_protocol::backup::Tags;

    use super::*;

    /// Each snapshot is a digit for its ID, one for its time and content, and optionally one for its original.
    fn listing(snapshots: &[&str], confirmed: &str) -> Listing {
        let snapshot = |text: &&str| {
            let time = Time(Timestamp::from_second(text[1..2].parse().unwrap()).unwrap());
            let tags = Tags { complete: true, claim: "n/db".to_owned(), ..Tags::default() };
            let (tree, original) = (text[1..2].to_owned(), text[2..].repeat(ID_DIGITS));
            Snapshot { tree, original, ..Snapshot::new(text[..1].repeat(ID_DIGITS), time, tags) }
        };
        let confirmed = confirmed.chars().map(|it| it.to_string().repeat(8)).collect();
        Listing {
            is_copy: snapshots.iter().any(|it| it.len() > 2),
            snapshots: snapshots.iter().map(snapshot).collect(),
            confirmed: [("n/db".to_owned(), confirmed)].into(),
            ..Listing::default()
        }
    }

    /// Each backup with the IDs under which it is stored, and then the confirmed ones.
    fn describe(merged: &Merged) -> String {
        let stored = |holders: &[Holder]| String::from_iter(holders.iter().map(|it| &it.id[..1]));
        let backups = merged.holders.iter().map(|(id, holders)| format!("{id:.1}={} ", stored(holders)));
        backups.chain(merged.confirmed["n/db"].iter().map(|id| id[..1].to_owned())).collect()
    }

    #[test]
    fn a_backup_has_one_id_and_stays_confirmed_whichever_repository_answers() {
        let second = || listing(&["a11", "b2", "c33"], "ab");
        assert_eq!(describe(&merge(&[listing(&["11", "33"], "13"), second()])), "1=1a 3=3c b=b 1b3");
        assert_eq!(describe(&merge(&[listing(&[], "13"), second()])), "1=a 3=c b=b 1b3");
    }

    #[test]
    fn other_content_does_not_pass_for_a_copy() {
        let forged = || listing(&["a11", "f21"], "");
        assert_eq!(describe(&merge(&[listing(&["11"], "1"), forged()])), "1=1a f=f 1");
        assert_eq!(describe(&merge(&[listing(&[], "1"), forged()])), "a=a f=f 1");
    }

    #[test]
    fn a_backup_is_damaged_only_if_no_repository_has_it_intact() {
        let first =
            Listing { damaged: vec!["1111".to_owned(), "2222".to_owned()], ..listing(&["11", "22"], "") };
        let merged = merge(&[first, listing(&["a11"], "")]);
        assert_eq!((&*describe(&merged), merged.damaged), ("1=a1 2=2 ", vec!["2".repeat(ID_DIGITS)]));
    }
}
