//! The one reading of standby copies that `doctor`, `volume list`, `restore` and the web UI share: how old a standby is,
//! what a failover to it would lose, and what the copy that it replaces has. Pure.

use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use kube::ResourceExt;
use litek8s_command::output::describe_age;
use litek8s_protocol::backup::copies;
use litek8s_protocol::fence::{self, LEASE_NAMESPACE};
use litek8s_protocol::local_path::inventory::{GENERATION, Generation};
use litek8s_protocol::local_path::standby::{self, Diverged, State, Status, node};
use litek8s_protocol::local_path::transfer::Location;
use litek8s_protocol::local_path::{NODE, is_restored};
use serde::Serialize;

use super::node_state::renewed;
use super::{NodeState, Snapshot};

/// A volume's standby copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Standby {
    /// `None` while no node is suitable.
    pub node: Option<String>,
    /// The entry that it gets when it becomes the volume.
    #[serde(skip)]
    pub path: String,
    /// What it is doing.
    pub state: State,
    /// It has everything that was written before this time. `None` until the first copy is complete.
    pub moment: Option<Timestamp>,
    /// For how long the volume has had writes that it may lack.
    pub age_seconds: Option<u64>,
    /// Why there is none, why it is not keeping up, or how far its first copy is.
    pub message: String,
}

impl Standby {
    /// `None` if the volume has none, and is not to get one.
    pub fn of(volume: &PersistentVolume, now: Timestamp) -> Option<Self> {
        let status = current_status(volume)?;
        let age_seconds = status.age(now).map(|age| age.as_secs());
        let Status { node, path, state, moment, message, .. } = status;
        Some(Self { node: Some(node).filter(|it| !it.is_empty()), path, state, moment, age_seconds, message })
    }

    /// Where it is when it has become the volume.
    pub fn location(&self) -> Option<Location<'_>> {
        Some(Location::new(self.node.as_ref()?, &self.path))
    }

    /// Its ID as a restore point, once it has a moment.
    pub fn id(&self) -> Option<String> {
        self.moment.and(self.location()).map(copies::id)
    }
}

/// As in `node-2 (4s old)` and `node-2 (behind, 5m old)`.
impl fmt::Display for Standby {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(node) = &self.node else { return formatter.write_str("pending") };
        let state = match self.state {
            State::Idle => return write!(formatter, "{node} (up to date)"),
            State::Following => None,
            State::Pending => Some("pending"),
            State::Copying => Some("copying"),
            State::Behind => Some("behind"),
            State::Unknown => Some("unknown"),
            State::Switching => Some("taking over"),
        };
        let age = self.age_seconds.map(|it| format!("{} old", describe_age(Duration::from_secs(it))));
        write!(formatter, "{node} ({})", Vec::from_iter(state.into_iter().chain(age.as_deref())).join(", "))
    }
}

/// What has replaced a copy of a volume without having all of its writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(tag = "from", content = "moment", rename_all = "camelCase")]
pub enum Divergence {
    /// A standby with this moment.
    Standby(Timestamp),
    /// A backup.
    Backup,
}

impl Divergence {
    /// That of a `copy` which the volume has left.
    pub fn of(volume: &PersistentVolume, copy: Location<'_>) -> Option<Self> {
        let stored = Generation::of(volume.annotations(), &volume.spec.as_ref()?.local.as_ref()?.path)?;
        let is_copy = |it: &Diverged| Location::new(&it.node, &it.path) == copy;
        match Diverged::of(volume.annotations()).into_iter().find(is_copy) {
            _ if stored.location() == copy => None,
            Some(left) => Some(Self::Standby(left.moment)),
            None => is_restored(&stored.path).then_some(Self::Backup),
        }
    }
}

/// Completes `the copy has`.
impl fmt::Display for Divergence {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Standby(moment) => {
                write!(formatter, "the writes that the standby lacked (any after {moment:.0})")
            }
            Self::Backup => formatter.write_str("any writes that the backup lacked"),
        }
    }
}

/// What making a standby the volume would do. The volumes that share a pod fail over together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failover {
    /// The node that has the volumes.
    pub source: String,
    /// Its state; `None` if its Node has been deleted.
    pub source_state: Option<NodeState>,
    /// The node that has the standbys.
    pub target: String,
    /// Whether that node is ready.
    pub is_target_ready: bool,
    /// Sorted by the names of the volumes.
    pub members: Vec<FailoverMember>,
    /// The standbys have everything that was written before this time.
    pub moment: Timestamp,
    /// Whether the target last reported that nothing has changed since the moment, so that its true moment is later.
    pub is_idle: bool,
    /// The most that is lost if the source stopped when it fell silent.
    pub loss: Option<Duration>,
    /// Whether every volume has a backup that is newer than the standbys.
    pub is_outdated: bool,
}

/// One volume of a [`Failover`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailoverMember {
    /// The PersistentVolume's name.
    pub volume: String,
    /// `NAMESPACE/NAME`.
    pub claim: String,
    /// The standby's ID as a restore point.
    pub id: String,
}

impl Failover {
    /// Whether the node of the volumes is deleted, or may have stopped.
    pub fn is_source_lost(&self) -> bool {
        self.source_state.is_none_or(NodeState::is_lost)
    }

    /// Whether a restore that names no point uses the standbys. It never does while their source is alive: the owner then
    /// wants to undo a mistake, which the standbys have too.
    pub fn is_default(&self) -> bool {
        self.is_source_lost() && self.is_target_ready && !self.is_outdated
    }

    /// The claims `NAMESPACE/NAME`.
    pub fn claims(&self) -> Vec<&str> {
        self.members.iter().map(|it| it.claim.as_str()).collect()
    }
}

/// The server's word on a volume's standby. Just after a move or a restore, that is about data which the volume no longer has.
pub fn current_status(volume: &PersistentVolume) -> Option<Status> {
    let generation = volume.annotations().get(GENERATION).and_then(|it| it.parse().ok()).unwrap_or(0);
    let status = Status::of(volume.annotations())?;
    Some(match status.generation == generation {
        true => status,
        false => Status { state: State::Copying, moment: None, ..status },
    })
}

/// `NAMESPACE/NAME` of the claim to which a volume is bound.
pub fn bound_claim(volume: &PersistentVolume) -> Option<String> {
    volume.status.as_ref().filter(|status| status.phase.as_deref() == Some("Bound"))?;
    let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
    Some(format!("{}/{}", claim.namespace.as_ref()?, claim.name.as_ref()?))
}

impl Snapshot {
    /// The volume that is bound to the claim `NAMESPACE/NAME`.
    pub fn volume_of(&self, claim: &str) -> Option<&PersistentVolume> {
        self.volumes.iter().find(|it| bound_claim(it).as_deref() == Some(claim))
    }

    /// The local volumes of a node that are bound, each with its claim.
    pub fn bound_on(&self, node: &str) -> impl Iterator<Item = (&PersistentVolume, String)> {
        let own =
            self.volumes.sorted().filter(move |it| it.annotations().get(NODE).is_some_and(|it| it == node));
        own.filter_map(|volume| Some((volume, bound_claim(volume)?)))
    }

    /// When a node last renewed its Lease, by its own clock.
    pub fn last_renewal(&self, node: &str) -> Option<Timestamp> {
        let lease = self.leases.named(LEASE_NAMESPACE, node)?;
        renewed(lease).max(fence::last_renewal(lease.annotations()))
    }

    /// When the claim `NAMESPACE/NAME` was last backed up.
    pub(crate) fn backup_time(&self, claim: &str) -> Option<Timestamp> {
        Some(self.backup_config()?.claim(claim)?.last_backup.as_ref()?.time.0)
    }

    /// `None` unless the volume, and each that shares a pod with it, has a complete standby.
    pub fn failover(&self, volume: &PersistentVolume) -> Option<Failover> {
        let source = volume.annotations().get(NODE)?.clone();
        let Status { group, node: target, .. } = current_status(volume).filter(|it| it.moment.is_some())?;
        let lease = self.leases.named(LEASE_NAMESPACE, &target);
        let report = lease.and_then(|it| node::reports(it.annotations()).remove(&group));
        let (mut members, mut moment) = (Vec::new(), Timestamp::MAX);
        let mut is_idle = report.is_some_and(|it| it.is_idle);
        let is_member =
            |it: &&PersistentVolume| Status::of(it.annotations()).is_some_and(|it| it.group == group);
        for volume in self.volumes.sorted().filter(is_member) {
            let (Some(claim), standby) = (bound_claim(volume), Standby::of(volume, self.now)) else {
                continue;
            };
            let standby = standby.filter(|it| it.node.as_ref() == Some(&target))?;
            moment = moment.min(standby.moment?);
            is_idle |= standby.state == State::Idle;
            members.push(FailoverMember { volume: volume.name_any(), claim, id: standby.id()? });
        }
        let has_newer_backup = |it: &FailoverMember| self.backup_time(&it.claim) > Some(moment);
        (!members.is_empty()).then(|| Failover {
            source_state: self.nodes.named("", &source).map(|_| self.states.of(&source)),
            is_target_ready: self.states.of(&target) == NodeState::Ready,
            loss: self.last_renewal(&source).map(|renewal| standby::loss(moment, renewal)),
            is_outdated: !is_idle && members.iter().all(has_newer_backup),
            source,
            target,
            members,
            moment,
            is_idle,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::fixture::all;
    use crate::standbys::fixture::{MOMENT, cluster_with, volume};

    #[test]
    fn a_standby_shows_its_node_its_state_and_its_true_age() {
        let now = "2026-01-01T01:00:00Z".parse().unwrap();
        for (status, expected) in [
            (json!({}), "pending"),
            (json!({"node": "b", "state": "Copying"}), "b (copying)"),
            (json!({"node": "b", "state": "Following", "moment": "2026-01-01T00:59:56Z"}), "b (4s old)"),
            (json!({"node": "b", "state": "Idle", "moment": MOMENT}), "b (up to date)"),
            (json!({"node": "b", "state": "Behind", "moment": MOMENT}), "b (behind, 10m old)"),
        ] {
            let volume = from_value(volume("db", Some(status))).unwrap();
            assert_eq!(Standby::of(&volume, now).unwrap().to_string(), expected);
        }
    }

    #[test]
    fn a_standby_is_the_default_only_for_a_lost_node_and_only_if_it_is_the_newest() {
        let behind = json!({"node": "b", "state": "Behind", "moment": MOMENT});
        for (lost, backup, expected) in [
            (&[][..], "00:00", false),
            (&["a"], "00:00", true),
            (&["a"], "00:55", false),
            (&["a", "b"], "00:00", false),
        ] {
            let mut cluster = cluster_with(lost, Some(behind.clone()));
            let task = json!({"lastBackup": {"snapshot": "1", "time": format!("2026-01-01T{backup}:00Z")}});
            cluster.backup_configs = all(json!([{"metadata": {"name": "default"}, "spec": {},
                "status": {"claims": {"n/db": task, "n/log": task}}}]));
            let failover = cluster.failover(cluster.volume_of("n/log").unwrap()).unwrap();
            assert_eq!(failover.claims(), ["n/db", "n/log"]);
            assert_eq!(failover.is_default(), expected, "{lost:?} {backup}");
        }
    }

    #[test]
    fn no_volume_fails_over_while_another_of_its_pod_has_no_complete_standby() {
        let mut cluster = cluster_with(&["a"], None);
        cluster.volumes = all(json!([
            volume("db", Some(json!({"node": "b", "state": "Behind", "moment": MOMENT}))),
            volume("log", Some(json!({"node": "b", "state": "Copying"}))),
        ]));
        assert_eq!(cluster.failover(cluster.volume_of("n/db").unwrap()), None);
    }
}
