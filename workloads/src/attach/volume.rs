//! The sync of a volume: the nodes that get a VolumeAttachment, and why pods wait for one.
//!
//! # Reasons: Volumes
//!
//! - `FailedDetachVolume`: The volume could not be detached from a node.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use crate::attach::cluster::{Cluster, Consumer};
use crate::attach::name::VolumeName;
use crate::attach::objects::{Attachment, Health};
use crate::attach::plan::{Event, Plan};

/// How long an attacher may be silent before that is reported. It may still answer later.
const ATTACHER_TIMEOUT: SignedDuration = SignedDuration::from_mins(2);

pub(crate) fn decide(cluster: &Cluster, volume: &VolumeName, now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    let mut consumers = cluster.consumers(volume);
    // If an attachment was deleted under a running pod, its node gets the next one.
    consumers.sort_by_key(|consumer| (!consumer.pod.has_started, consumer.pod.created));
    let mut attaching = BTreeSet::new();
    for consumer in consumers.iter().filter(|consumer| cluster.nodes.contains_key(&consumer.pod.node)) {
        let (pod, name) = (consumer.pod, consumer.persistent_volume);
        let failed = |why: &str| {
            Event::not_attached(pod, format!("AttachVolume.Attach failed for volume {name:?} : {why}"))
        };
        let first = &consumers[0].pod.node;
        if let Some(holder) = cluster.other_holder(volume, &pod.node) {
            plan.events.extend((!pod.has_started).then(|| multi_attach(consumer, holder, &consumers)));
        } else if let Some(attachment) = cluster.attachment(volume, &pod.node) {
            if let Some((error, time)) = failure(volume, attachment, now, &mut plan) {
                let mut event = failed(if attachment.deleted.is_some() {
                    "volume attachment is being deleted"
                } else {
                    &error
                });
                event.time = time;
                plan.events.push(event);
            }
        } else if pod.is_terminating && cluster.nodes[&pod.node].health != Health::Ready {
            // Longhorn deletes the attachment of such a pod, and then the pod once it finds none.
        } else if pod.node == *first || !cluster.is_exclusive(volume) {
            plan.on_failure.push(failed(""));
            if attaching.insert(&pod.node) {
                plan.attach.push(new_attachment(volume, consumer));
            }
        }
    }
    let attachments =
        cluster.nodes_of(volume).into_iter().filter_map(|node| cluster.attachment(volume, node));
    for attachment in attachments.filter(|attachment| attachment.deleted.is_some()) {
        if let Some((error, time)) = failure(volume, attachment, now, &mut plan) {
            let message = format!("failed to detach the volume from node {}: {error}", attachment.node);
            let mut event = Event::about_volume(&attachment.persistent_volume, "FailedDetachVolume", message);
            event.time = time;
            plan.events.push(event);
        }
    }
    plan
}

fn new_attachment(volume: &VolumeName, consumer: &Consumer<'_>) -> Value {
    let node = &*consumer.pod.node;
    json!({
        "metadata": {"name": volume.attachment(node)},
        "spec": {
            "attacher": volume.driver(), "nodeName": node,
            "source": {"persistentVolumeName": consumer.persistent_volume},
        },
    })
}

/// The attacher's error with its time, or its silence once that has lasted too long.
fn failure(
    volume: &VolumeName,
    attachment: &Attachment,
    now: Timestamp,
    plan: &mut Plan,
) -> Option<(String, Option<Timestamp>)> {
    let (verb, since) = match attachment.deleted {
        Some(deleted) => ("detach", Some(deleted)),
        None if attachment.attached => return None,
        None => ("attach", attachment.created),
    };
    if attachment.error.is_some() {
        return attachment.error.clone();
    }
    let deadline = since?.checked_add(ATTACHER_TIMEOUT).ok()?;
    if now < deadline {
        plan.requeue(deadline);
        return None;
    }
    let (driver, handle) = (volume.driver(), volume.handle());
    Some((
        format!("timed out waiting for external-attacher of {driver} CSI driver to {verb} volume {handle}"),
        None,
    ))
}

/// The warning for a pod whose volume another node holds. It names no pod of another namespace.
fn multi_attach(waiting: &Consumer<'_>, holder: &str, consumers: &[Consumer<'_>]) -> Event {
    let users = consumers.iter().map(|consumer| consumer.pod).filter(|pod| *pod.node == *holder);
    let (visible, hidden): (Vec<_>, Vec<_>) =
        users.partition(|pod| pod.key.namespace == waiting.pod.key.namespace);
    let names = visible.iter().map(|pod| &*pod.key.name).collect::<Vec<_>>().join(", ");
    let state = match (visible.len(), hidden.len()) {
        (0, 0) => "exclusively attached to one node and can't be attached to another".to_owned(),
        (_, 0) => format!("used by pod(s) {names}"),
        (0, count) => format!("used by {count} pod(s) in different namespaces"),
        (_, count) => format!("used by pod(s) {names} and {count} pod(s) in different namespaces"),
    };
    let name = waiting.persistent_volume;
    Event::not_attached(
        waiting.pod,
        format!("Multi-Attach error for volume {name:?} Volume is already {state}"),
    )
}
