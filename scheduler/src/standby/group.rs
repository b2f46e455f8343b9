//! Which volumes share a standby node and a moment: those of one node that have ever shared a pod.
//!
//! A group does not split when its pods go, because a new group means a full copy. A volume leaves when it no longer asks
//! for a standby, or has moved to another node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::jiff::Timestamp;
use litek8s_protocol::local_path::standby::node::Report;
use litek8s_protocol::local_path::standby::{STATUS, Status, Switch};
use serde_json::{Value, json};

use super::facts::Facts;
use super::wish::{Place, Wish};
use crate::pod::PodInfo;
use crate::storage::{Claim, Volume};
use crate::{Action, Key, Reference};

/// How much of a volume's name a group's has. The name of an annotation has at most 63 bytes.
const NAME_LENGTH: usize = 50;

#[derive(Debug)]
pub(super) struct Group {
    pub(super) name: String,
    /// Sorted by name; never empty.
    pub(super) members: Vec<Member>,
    /// All that use one of them.
    pub(super) pods: Vec<Arc<PodInfo>>,
}

/// A volume that is to have a standby, or has to keep one.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) volume: Arc<Volume>,
    pub(super) generation: u64,
    /// Its claim's name.
    pub(super) key: Key,
    pub(super) claim: Option<Arc<Claim>>,
    pub(super) wish: Wish,
    /// As it is stored.
    pub(super) status: Status,
}

impl Member {
    fn new(facts: &Facts, volume: &Arc<Volume>) -> Option<Self> {
        let (generation, key) = (volume.generation()?.number, volume.claim.clone()?);
        let claim = facts.cluster.storage.claims.get(&key);
        let claim = claim.filter(|it| it.volume.as_deref() == Some(volume.name()) && volume.refers_to(it));
        let wish = claim.map(|claim| Wish::of(facts, claim)).unwrap_or_default();
        let status = Status::of(&volume.annotations).unwrap_or_default();
        let is_needed = || !facts.is_intact(volume) || (claim.is_none() && volume.phase == "Bound");
        let is_member = wish.place != Place::Nowhere
            || status.switch.is_some()
            || (!status.node.is_empty() && is_needed());
        is_member.then(|| Self {
            volume: volume.clone(),
            generation,
            key,
            claim: claim.cloned(),
            wish,
            status,
        })
    }

    pub(super) fn name(&self) -> &str {
        self.volume.name()
    }

    pub(super) fn node(&self) -> &str {
        self.volume.placement().location().node
    }

    /// What its Events are about.
    pub(super) fn subject(&self) -> &Reference {
        self.claim.as_ref().map_or(&self.volume.reference, |claim| &claim.reference)
    }

    /// The write of a `patch` and a `status` together.
    pub(super) fn write(&self, mut patch: Value, status: &Status) -> Action {
        patch["metadata"]["annotations"][STATUS] = json!(json!(status).to_string());
        Action::patch(&self.volume.reference, patch)
    }
}

impl Group {
    /// The node of its volumes. While they switch, it is the one that they leave.
    pub(super) fn source(&self) -> &str {
        self.leading().map_or("", Member::node)
    }

    /// The stored node of its standby.
    pub(super) fn standby(&self) -> Option<&str> {
        let own = self.leading().into_iter().chain(&self.members).filter(|it| it.status.group == self.name);
        own.map(|it| it.status.node.as_str()).find(|node| !node.is_empty())
    }

    pub(super) fn switch(&self) -> Option<&Switch> {
        self.leading()?.status.switch.as_ref()
    }

    fn leading(&self) -> Option<&Member> {
        self.members.iter().find(|it| it.status.switch.is_some()).or(self.members.first())
    }

    /// Whether no write is missing: every volume has the same standby and switch, for its present generation.
    pub(super) fn is_settled(&self) -> bool {
        self.members.iter().all(|Member { status, generation, .. }| {
            status.group == self.name
                && status.generation == *generation
                && status.node == self.standby().unwrap_or_default()
                && status.path.is_empty() == status.node.is_empty()
                && status.switch.as_ref() == self.switch()
        })
    }

    /// The pods that may have the volumes mounted.
    pub(super) fn writers(&self) -> impl Iterator<Item = &PodInfo> {
        self.on_source().filter(|pod| !pod.terminal)
    }

    pub(super) fn on_source(&self) -> impl Iterator<Item = &PodInfo> {
        self.pods.iter().map(Arc::as_ref).filter(|pod| pod.node.as_deref() == Some(self.source()))
    }

    /// A report's moment, if that is one of all these volumes as they are now, and not of data that they have replaced.
    pub(super) fn moment(&self, report: &Report) -> Option<Timestamp> {
        let has_all = self.members.iter().all(|it| report.volumes.get(it.name()) == Some(&it.generation));
        report.moment.filter(|_| has_all && report.source == self.source())
    }

    fn revisions(&self) -> impl Iterator<Item = &Reference> {
        let members = self.members.iter().flat_map(|it| [&it.volume.reference, it.subject()]);
        members.chain(self.pods.iter().map(|pod| &pod.reference))
    }
}

impl PartialEq for Group {
    fn eq(&self, other: &Self) -> bool {
        self.revisions().eq(other.revisions())
            && self.members.iter().zip(&other.members).all(|(one, other)| one.wish == other.wish)
    }
}

/// All groups, by name.
pub(super) fn find(facts: &Facts) -> BTreeMap<String, Arc<Group>> {
    let volumes = facts.cluster.storage.volumes.values();
    let members = Vec::from_iter(volumes.filter_map(|volume| Member::new(facts, volume)));
    let mut users: BTreeMap<&Key, Vec<&Arc<PodInfo>>> = BTreeMap::new();
    for pod in facts.pods.values() {
        for used in &pod.claims {
            users.entry(&used.key).or_default().push(pod);
        }
    }
    let pods_of = |member: &Member| {
        users.get(&member.key).filter(|_| member.claim.is_some()).map_or(&[][..], Vec::as_slice)
    };
    let remembered = BTreeSet::from_iter(members.iter().map(|it| it.status.group.clone()));
    let mut sets: BTreeMap<usize, Vec<Member>> = BTreeMap::new();
    for (set, member) in connect(&members, pods_of).into_iter().zip(members) {
        sets.entry(set).or_default().push(member);
    }
    // The name stays with the volumes that have not moved away.
    let mut sets = Vec::from_iter(sets.into_values());
    sets.sort_by_key(|members| !members.iter().any(|it| it.status.generation == it.generation));
    let mut groups = BTreeMap::new();
    for members in sets {
        let is_free = |name: &String| !name.is_empty() && !groups.contains_key(name);
        let stem = members.first().map_or("", |it| &it.name()[..it.name().floor_char_boundary(NAME_LENGTH)]);
        let fresh =
            (1_usize..).map(|number| format!("{stem}-{number}")).filter(|it| !remembered.contains(it));
        let name =
            members.iter().map(|it| it.status.group.clone()).chain(fresh).find(is_free).unwrap_or_default();
        let pods =
            BTreeMap::from_iter(members.iter().flat_map(pods_of).map(|pod| (pod.key(), Arc::clone(pod))));
        let pods = pods.into_values().collect();
        groups.insert(name.clone(), Arc::new(Group { name, members, pods }));
    }
    groups
}

/// For each member, a number that all of its group have. A group that is switching stays as it is, also across two nodes.
fn connect<'a>(members: &[Member], pods_of: impl Fn(&Member) -> &'a [&'a Arc<PodInfo>]) -> Vec<usize> {
    let switching = members.iter().filter(|it| it.status.switch.is_some()).map(|it| it.status.group.as_str());
    let switching = BTreeSet::from_iter(switching);
    let mut sets = Vec::from_iter(0..members.len());
    let mut first = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        let group = member.status.group.as_str();
        let links = if switching.contains(group) {
            vec![("", group)]
        } else {
            let pods = pods_of(member).iter().map(|pod| pod.reference.uid.as_str());
            pods.chain([group]).filter(|it| !it.is_empty()).map(|it| (member.node(), it)).collect()
        };
        for link in links {
            let (kept, joined) = (sets[*first.entry(link).or_insert(index)], sets[index]);
            if kept != joined {
                sets.iter_mut().filter(|set| **set == joined).for_each(|set| *set = kept);
            }
        }
    }
    sets
}
