//! The claims of a pod as a filter: the node must reach their volumes, or be one for which volumes can be found or made
//! (`WaitForFirstConsumer`).

mod limits;
mod zone;

use litek8s_podspec::quantity;
use serde_json::json;

use crate::binder::local_path;
use crate::cluster::{Cluster, Host};
use crate::filter::{Delta, Rejection};
use crate::node::NodeInfo;
use crate::pod::{ClaimUse, PodInfo};
use crate::queue::Cause;
use crate::storage::{Claim, Class, SELECTED_NODE, Storage, Volume};
use crate::{Action, Key};
use limits::LimitFilter;

const UNBOUND_IMMEDIATE: &str = "pod has unbound immediate PersistentVolumeClaims";
const NO_VOLUME: &str = "node(s) didn't find available persistent volumes to bind";
const IN_USE: &str = "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod";

/// The claims of one pod.
pub(crate) struct VolumeFilter<'a> {
    storage: &'a Storage,
    /// The volumes of claims that are bound, or about to be.
    volumes: Vec<&'a Volume>,
    /// Claims without a volume, the smallest first.
    unbound: Vec<Unbound<'a>>,
    /// Whether all claims are bound.
    pub(crate) is_ready: bool,
    /// The claims with `ReadWriteOncePod`, and the number of other pods that use one of them.
    exclusive: Vec<&'a Key>,
    exclusive_users: i64,
    limits: LimitFilter<'a>,
}

struct Unbound<'a> {
    claim: &'a Claim,
    class: &'a Class,
    available: Vec<&'a Volume>,
}

/// How a claim gets its volume on a given node.
pub(crate) enum Choice<'a> {
    Existing(&'a Claim, &'a Volume),
    Provision(&'a Claim),
}

impl Choice<'_> {
    /// The write that tells the binder of the choice, unless it knows.
    pub(crate) fn action(&self, node: &str) -> Option<Action> {
        match self {
            Self::Existing(claim, volume) => Some(volume.bind_to(claim)),
            Self::Provision(claim) if claim.selected_node().is_some() => None,
            Self::Provision(claim) => Some(Action::patch(
                &claim.reference,
                json!({"metadata": {"annotations": {SELECTED_NODE: node}}}),
            )),
        }
    }
}

impl<'a> VolumeFilter<'a> {
    /// Fails with the reason if a claim rules out all nodes.
    pub(crate) fn new(
        cluster: &'a Cluster,
        pod: &'a PodInfo,
        is_ignored: &dyn Fn(&ClaimUse) -> bool,
    ) -> Result<Self, String> {
        let mut filter = Self {
            storage: &cluster.storage,
            volumes: Vec::new(),
            unbound: Vec::new(),
            is_ready: true,
            exclusive: Vec::new(),
            exclusive_users: 0,
            limits: LimitFilter::new(&cluster.storage, pod),
        };
        for (index, used) in pod.claims.iter().enumerate() {
            if !is_ignored(used) && pod.claims[..index].iter().all(|earlier| earlier.key != used.key) {
                filter.add(usable_claim(&cluster.storage, pod, used)?)?;
            }
        }
        filter.unbound.sort_by_key(|unbound| quantity::units(&unbound.claim.size));
        if !filter.exclusive.is_empty() {
            filter.exclusive_users = cluster.pods().map(|other| i64::from(filter.is_rival(other))).sum();
        }
        Ok(filter)
    }

    fn add(&mut self, claim: &'a Claim) -> Result<(), String> {
        let storage = self.storage;
        if claim.access_modes.iter().any(|mode| mode == "ReadWriteOncePod") {
            self.exclusive.push(&claim.reference.key);
        }
        let is_bound = claim.phase == "Bound" && claim.volume.is_some();
        self.is_ready &= is_bound;
        let class = storage.class_of(claim).filter(|class| class.waits_for_consumer);
        match (&claim.volume, class) {
            (Some(name), _) => match storage.volumes.get(name.as_str()) {
                Some(volume) if is_bound || volume.refers_to(claim) => {
                    litek8s_protocol::local_path::transfer::refusal(name, &volume.annotations)
                        .map_or(Ok(()), Err)?;
                    self.volumes.push(volume);
                }
                None if is_bound || claim.phase == "Lost" => {
                    let claim = &claim.reference.key.name;
                    return Err(format!(
                        "persistentvolumeclaim {claim:?} bound to non-existent persistentvolume {name:?}"
                    ));
                }
                Some(_) | None => return Err(UNBOUND_IMMEDIATE.to_owned()),
            },
            (None, Some(class)) => match storage.reserved_for(claim) {
                Some(volume) => self.volumes.push(volume),
                None => self.unbound.push(Unbound { claim, class, available: storage.available_for(claim) }),
            },
            (None, None) => return Err(UNBOUND_IMMEDIATE.to_owned()),
        }
        Ok(())
    }

    /// Whether the node affinities of the bound volumes allow a node.
    pub(crate) fn are_reachable_from(&self, node: &NodeInfo) -> bool {
        self.volumes.iter().all(|volume| volume.is_reachable_from(node))
    }

    fn is_rival(&self, other: &PodInfo) -> bool {
        other.claims.iter().any(|used| self.exclusive.contains(&&used.key))
    }

    pub(crate) fn check(&self, host: Host<'_>, delta: Delta<'_>) -> Result<(), Rejection> {
        if delta.count(self.exclusive_users, |other| self.is_rival(other)) > 0 {
            return Err(Rejection::resolvable(IN_USE, &[Cause::RoomFreed, Cause::StorageChanged]));
        }
        self.limits.check(host, delta)?;
        let node = host.node;
        let reason = if !self.are_reachable_from(node) {
            "node(s) didn't match PersistentVolume's node affinity"
        } else if let Err(reason) = self.choose(node) {
            reason
        } else if !self.volumes.iter().all(|volume| zone::matches(&volume.labels, node.labels())) {
            "node(s) had no available volume zone"
        } else {
            return Ok(());
        };
        Err(Rejection::unresolvable(reason, &[Cause::StorageChanged]))
    }

    /// A choice for each claim without a volume, or why one of them can get none on this node.
    pub(crate) fn choose(&self, node: &NodeInfo) -> Result<Vec<Choice<'a>>, &'static str> {
        let mut choices = Vec::new();
        for Unbound { claim, class, available } in &self.unbound {
            let is_taken = |volume: &Volume| {
                choices
                    .iter()
                    .any(|it| matches!(it, Choice::Existing(_, taken) if taken.name() == volume.name()))
            };
            let existing =
                available.iter().find(|volume| volume.is_reachable_from(node) && !is_taken(volume));
            let choice = match (claim.selected_node(), existing) {
                (Some(selected), _) if selected != node.name() => return Err(NO_VOLUME),
                (None, Some(volume)) => Choice::Existing(claim, volume),
                _ if !self.can_provision(claim, class, node) => return Err(NO_VOLUME),
                // Once the node is selected, the volume itself may be what has used up the capacity.
                (None, None) if !self.has_capacity(claim, class, node) => {
                    return Err("node(s) did not have enough free storage");
                }
                _ => Choice::Provision(claim),
            };
            choices.push(choice);
        }
        Ok(choices)
    }

    /// How often provisioners have given up on making the pod's volumes for a node.
    pub(crate) fn provisioning_failures(&self, node: &NodeInfo) -> u32 {
        let failures = &self.storage.provisioning_failures;
        self.unbound.iter().filter_map(|it| failures.get(&it.claim.reference.key)?.get(node.name())).sum()
    }

    /// For each host, from 0 to 1: how well the pod's new `local-path` volumes would fit on its disks.
    pub(crate) fn room(&self, hosts: &[Host<'_>]) -> Vec<f64> {
        let storage = self.storage;
        if !self.unbound.iter().any(|it| storage.is_built_in(it.class)) {
            return vec![1.0; hosts.len()];
        }
        let rooms = local_path::Rooms::new(storage);
        let fit = |node| {
            let new = self.choose(node).unwrap_or_default().into_iter().filter_map(|choice| {
                let Choice::Provision(claim) = choice else { return None };
                let class = storage.class_of(claim).filter(|class| storage.is_built_in(class))?;
                let folders = local_path::folders(storage, claim, class, node).ok()?;
                Some((claim, rooms.best(node, &folders, claim)))
            });
            rooms.fit_all(node, &Vec::from_iter(new))
        };
        hosts.iter().map(|host| fit(host.node)).collect()
    }

    fn has_capacity(&self, claim: &Claim, class: &Class, node: &NodeInfo) -> bool {
        let size = quantity::units(&claim.size);
        self.storage.csi.has_capacity(&class.provisioner, claim.class_name(), size, node.labels())
    }

    fn can_provision(&self, claim: &Claim, class: &Class, node: &NodeInfo) -> bool {
        let built_in_can = || {
            local_path::folders(self.storage, claim, class, node).is_ok()
                && local_path::refusal(claim).is_none()
        };
        class.provisions() && class.allows(node) && (!self.storage.is_built_in(class) || built_in_can())
    }
}

fn usable_claim<'a>(storage: &'a Storage, pod: &PodInfo, used: &ClaimUse) -> Result<&'a Claim, String> {
    let (name, is_ephemeral) = (&used.key.name, used.template.is_some());
    match storage.claims.get(&used.key) {
        None if is_ephemeral => Err(format!(
            "waiting for ephemeral volume controller to create the persistentvolumeclaim {name:?}"
        )),
        None => Err(format!("persistentvolumeclaim {name:?} not found")),
        Some(claim) if claim.terminating => Err(format!("persistentvolumeclaim {name:?} is being deleted")),
        Some(claim) if is_ephemeral && claim.controller_uid.as_ref() != Some(&pod.reference.uid) => {
            Err(not_owner(used, pod))
        }
        Some(claim) => Ok(claim),
    }
}

/// The message for a claim that has the name of a pod's ephemeral volume, but is not the pod's.
pub(crate) fn not_owner(used: &ClaimUse, pod: &PodInfo) -> String {
    format!("PVC {} was not created for pod {} (pod is not owner)", used.key, pod.key())
}
