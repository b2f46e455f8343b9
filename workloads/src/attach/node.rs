//! The sync of a node: which volumes it may mount, and which are detached from it.
//!
//! # Reasons: Volumes
//!
//! - `ForcedDetach`: The volume is detached although its node may still have it mounted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};

use crate::attach::cluster::Cluster;
use crate::attach::name::VolumeName;
use crate::attach::objects::{AttachedVolume, Attachment, Health, Node, OUT_OF_SERVICE};
use crate::attach::plan::{Event, Plan};

/// How long a node that is not ready, or deleted, has to unmount a volume that no pod needs there.
const UNMOUNT_TIMEOUT: SignedDuration = SignedDuration::from_mins(6);

/// When each volume of a node is detached without its consent.
pub(crate) type Deadlines = BTreeMap<VolumeName, Timestamp>;

/// The plan for a node, and the deadlines to pass as `earlier` next time.
pub(crate) fn decide(
    cluster: &Cluster,
    name: &Arc<str>,
    earlier: &Deadlines,
    force_on_timeout: bool,
    now: Timestamp,
) -> (Plan, Deadlines) {
    let node = cluster.nodes.get(name);
    let mut sync =
        NodeSync { node, earlier, force_on_timeout, now, plan: Plan::default(), deadlines: Deadlines::new() };
    let mut attached = BTreeSet::new();
    for volume in cluster.volumes_of(name) {
        let Some(attachment) = cluster.attachment(volume, name).filter(|it| it.deleted.is_none()) else {
            continue;
        };
        let consumers = cluster.consumers_on(volume, name);
        // It was made before the CSIDriver, and no attacher exists.
        let is_superfluous = !attachment.attached && !cluster.is_attach_required(volume);
        if is_superfluous || (consumers.is_empty() && sync.may_detach(volume, attachment)) {
            sync.plan.detach.push(attachment.key.clone());
        } else if node.is_some() && attachment.attached && cluster.other_holder(volume, name).is_none() {
            if !cluster.is_reported(volume, name) {
                sync.plan
                    .events
                    .extend(consumers.iter().map(|it| Event::attached(it.pod, it.persistent_volume)));
            }
            attached.insert(volume);
        }
    }
    if let Some(node) = node.filter(|node| !node.attached.iter().eq(attached.iter().copied())) {
        let ours = attached
            .iter()
            .map(|it| AttachedVolume { name: it.text().to_string(), device_path: String::new() });
        sync.plan.volumes_attached = Some(node.attached_by_others.iter().cloned().chain(ours).collect());
    }
    (sync.plan, sync.deadlines)
}

struct NodeSync<'a> {
    node: Option<&'a Node>,
    earlier: &'a Deadlines,
    force_on_timeout: bool,
    now: Timestamp,
    plan: Plan,
    deadlines: Deadlines,
}

impl NodeSync<'_> {
    /// Whether a volume that no pod needs here can be detached now. The machine of a deleted Node may have anything
    /// mounted.
    fn may_detach(&mut self, volume: &VolumeName, attachment: &Attachment) -> bool {
        if self.node.is_some_and(|node| !node.in_use.contains(volume)) {
            return true;
        }
        let cause = match self.node.map_or(Health::NotReady, |node| node.health) {
            Health::Ready | Health::CutOff => return false,
            Health::OutOfService => format!("it has the taint {OUT_OF_SERVICE}"),
            Health::NotReady if !self.force_on_timeout => return false,
            Health::NotReady => {
                let deadline = self.earlier.get(volume).copied().unwrap_or(self.now + UNMOUNT_TIMEOUT);
                self.deadlines.insert(volume.clone(), deadline);
                if self.now < deadline {
                    self.plan.requeue(deadline);
                    return false;
                }
                format!("it has not been ready for {} minutes", UNMOUNT_TIMEOUT.as_mins())
            }
        };
        let message =
            format!("detaching the volume although node {} may have it mounted: {cause}", attachment.node);
        self.plan.events.push(Event::about_volume(&attachment.persistent_volume, "ForcedDetach", message));
        true
    }
}
