//! Feature gates for rolling upgrades: nothing that an older server would misread is used before all members are known
//! to understand it.
//!
//! Each member lists the features of its version in the ConfigMap `kube-system/litek8s-features`, under `member.ID`.
//! The entry outlasts a stop of the member. `active` lists the features in use; a server that lacks one cannot join.

use std::collections::BTreeMap;

use jiff::Timestamp;
use litek8s_machinery::status::{Reason, Status};
use litek8s_raft::Replica;
use litek8s_store::View;

use crate::membership::Wanted;
use crate::record::{Data, Record};

pub(crate) const RECORD: Record = Record("litek8s-features");
const ACTIVE: &str = "active";
const MEMBER: &str = "member.";

/// Something that all servers must understand before any of them uses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Feature {
    /// The name in the record. It never changes.
    pub(crate) name: &'static str,
    /// Whether witnesses must understand it too. They exchange Raft messages and store the log, but apply nothing.
    pub(crate) witnesses: bool,
}

impl Feature {
    /// A feature that does not concern witnesses.
    pub(crate) const fn new(name: &'static str) -> Self {
        Self { name, witnesses: false }
    }
}

/// The join tokens are stored in the cluster, where they are rotated and expire.
pub const JOIN_TOKENS: Feature = Feature::new("join-tokens");
/// Certificates are revoked, and the CA is rotated.
pub const CERTIFICATE_ROTATION: Feature = Feature { name: "certificate-rotation", witnesses: true };
/// A lost machine is revoked, and the keys of ServiceAccounts, the front proxy and the sealed records are replaced.
pub const KEY_ROTATION: Feature = Feature { name: "key-rotation", witnesses: true };

/// A member cannot be dialled, so calls reach it over its own connections or through others.
pub const SERVERS_BEHIND_NAT: Feature = Feature { name: "servers-behind-nat", witnesses: true };
/// Local volumes have standby copies. A leader of 0.4.0 would leave their status outdated, and a handover unfinished.
pub const STANDBY_COPIES: Feature = Feature::new("standby-copies");

/// The member's certificate has its ID. It is never activated: older members ignore the ID.
pub(crate) const MEMBER_IDS: Feature = Feature { name: "member-ids", witnesses: true };

/// The features of this version. None is ever removed.
const KNOWN: &[Feature] = &[
    JOIN_TOKENS,
    CERTIFICATE_ROTATION,
    SERVERS_BEHIND_NAT,
    MEMBER_IDS,
    KEY_ROTATION,
    STANDBY_COPIES,
    // A server of 0.4.0 uses these only while every member lists them.
    Feature::new("cluster-settings"),
    Feature::new("node-keys"),
    Feature::new("network-policy"),
    Feature::new("heartbeats"),
];

/// The features of this version, as the record and a request to join list them.
pub(crate) fn known() -> String {
    KNOWN.iter().map(|feature| feature.name).collect::<Vec<_>>().join(",")
}

fn names(list: Option<&String>) -> impl Iterator<Item = &str> {
    list.into_iter().flat_map(|list| list.split(',')).filter(|name| !name.is_empty())
}

/// A present or wanted member.
struct Member {
    name: String,
    witness: bool,
}

/// The members by their key in the record.
fn members(replica: &Replica, view: &View, except: Option<&str>) -> BTreeMap<String, Member> {
    let wanted = Wanted::read(view).ok().flatten().unwrap_or_default();
    let all = Wanted::of(&replica.members()).0.into_iter().chain(wanted.0);
    all.filter(|(_, entry)| Some(entry.id.as_str()) != except)
        .map(|(name, entry)| (key(&entry.id), Member { name, witness: entry.witness }))
        .collect()
}

fn key(id: impl std::fmt::Display) -> String {
    format!("{MEMBER}{id}")
}

/// The names of the members that are not known to understand `feature`, whether they run or not.
pub(crate) fn lagging(replica: &Replica, feature: Feature) -> Vec<String> {
    let view = replica.view();
    let others = members(replica, &view, Some(&replica.status().node.to_string()));
    if others.is_empty() {
        return Vec::new();
    }
    lagging_in(&RECORD.read(&view), others, feature)
}

fn lagging_in(record: &Data, members: BTreeMap<String, Member>, feature: Feature) -> Vec<String> {
    let lags = |(key, member): &(String, Member)| {
        let understands = names(record.get(key)).any(|name| name == feature.name);
        !understands && (feature.witnesses || !member.witness)
    };
    let mut lagging: Vec<String> = members.into_iter().filter(lags).map(|(_, member)| member.name).collect();
    lagging.sort();
    lagging
}

/// Whether `feature` was activated.
pub fn is_active(view: &View, feature: Feature) -> bool {
    names(RECORD.read(view).get(ACTIVE)).any(|name| name == feature.name)
}

/// Marks `feature` as in use, for good.
///
/// # Errors
/// 409 with the names of the members that have to be upgraded first; 503 without a quorum.
pub async fn activate(replica: &Replica, now: Timestamp, feature: Feature) -> Result<(), Status> {
    if is_active(&replica.view(), feature) {
        return Ok(());
    }
    RECORD
        .update(replica, now, |record| {
            let mut active: Vec<&str> = names(record.get(ACTIVE)).collect();
            if active.contains(&feature.name) {
                return Ok(());
            }
            let lagging = lagging(replica, feature);
            if !lagging.is_empty() {
                let (name, lagging) = (feature.name, lagging.join(", "));
                let text = format!(
                    "all servers must support {name} first: upgrade and start {lagging}, or remove \
                     them with `litek8s server remove`"
                );
                return Err(Status::new(409, Reason::Conflict, text));
            }
            active.push(feature.name);
            let active = active.join(",");
            record.insert(ACTIVE.to_owned(), active);
            Ok(())
        })
        .await
}

/// The active features of the cluster that a version lacks.
#[derive(Debug, thiserror::Error)]
#[error("the cluster uses {}, which this version of litek8s lacks: install the version that the servers run", .0.join(", "))]
pub struct MissingFeatures(pub Vec<String>);

/// Checks that a version with the features in `list` can be a member.
pub fn check(view: &View, list: &str, witness: bool) -> Result<(), MissingFeatures> {
    let concerns = |name: &&str| !witness || KNOWN.iter().any(|known| known.name == *name && known.witnesses);
    let record = RECORD.read(view);
    let lacking =
        names(record.get(ACTIVE)).filter(concerns).filter(|name| !list.split(',').any(|own| own == *name));
    let lacking = Vec::from_iter(lacking.map(str::to_owned));
    if lacking.is_empty() { Ok(()) } else { Err(MissingFeatures(lacking)) }
}

/// Checks that this version understands all that the cluster uses.
pub fn check_own(view: &View) -> Result<(), MissingFeatures> {
    check(view, &known(), false)
}

/// Records the features of a member that cannot do it itself: one that is joining, or a witness.
pub async fn record(replica: &Replica, now: Timestamp, id: &str, list: &str) -> Result<(), Status> {
    RECORD.reconcile(replica, now, |record| drop(record.insert(key(id), list.to_owned()))).await
}

/// Records the features of this server. The leader also drops the entries of removed members.
pub async fn announce(replica: &Replica, now: Timestamp) -> Result<(), Status> {
    RECORD
        .reconcile(replica, now, |record| {
            let (status, members) = (replica.status(), members(replica, &replica.view(), None));
            let own = key(status.node);
            if status.leadership.leader {
                record.retain(|key, _| !key.starts_with(MEMBER) || members.contains_key(key));
            }
            if members.contains_key(&own) {
                record.insert(own, known());
            }
        })
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_lags_unless_it_is_known_to_understand() {
        let record = [("member.1", "a,b"), ("member.2", "b")];
        let record: Data = record.iter().map(|(key, list)| ((*key).to_owned(), (*list).to_owned())).collect();
        let members = || {
            let all = (1..).zip(["new", "older", "silent", "witness"]);
            all.map(|(id, name)| (key(id), Member { name: name.to_owned(), witness: name == "witness" }))
                .collect()
        };
        let feature = Feature::new("a");
        assert_eq!(lagging_in(&record, members(), feature), ["older", "silent"]);
        let feature = Feature { witnesses: true, ..feature };
        assert_eq!(lagging_in(&record, members(), feature), ["older", "silent", "witness"]);
    }
}
