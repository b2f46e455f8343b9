//! What server, agent and commands must read alike about a fenced pod: one that runs only while its node renews a
//! lease, and so can be replaced when that node falls silent.
//!
//! A pod is released only after it has stopped. The node reads its clock before it sends a renewal, and kills the pod
//! 20 s later; a watchdog resets the machine after another 8 s. The leader counts 30 s from when it sees that renewal
//! stored. This needs clocks that run at nearly the same rate, but no agreement on the time. Renewals are always stored
//! before they count, so a heartbeat never renews a Lease that has them.
//!
//! A machine that was paused runs the pod until it notices the expiry. That takes milliseconds if its clock has counted
//! the pause, and otherwise until a server answers, or at most the duration of a lease.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, PodCondition};
use k8s_openapi::jiff::Timestamp;
use litek8s_podspec::Labels;

/// Annotation of a Pod, by the user: with `true` it is fenced, so that it can fail over with its volume.
pub const ANNOTATION_FENCE: &str = "litek8s.dev/fence";
/// Condition of a Pod, by its node: `True` is the promise that it runs only with a lease. `False` says why not.
pub const CONDITION_FENCED: &str = "litek8s.dev/Fenced";

/// The namespace of the nodes' Leases.
pub const LEASE_NAMESPACE: &str = "kube-node-lease";
/// Annotation of a node's Lease, by the node: another value in each renewal for its fenced pods.
///
/// It begins with the time by the node's clock.
pub const ANNOTATION_RENEWAL: &str = "litek8s.dev/fence-renewal";
/// Annotation of a node's Lease, by the leader: the UIDs, separated by commas, of the pods that must never run again.
pub const ANNOTATION_RELEASED: &str = "litek8s.dev/released-pods";
/// Annotation of a node's Lease, by the node: it repeats `renewTime`. An agent that knows no fence leaves it behind.
pub const ANNOTATION_CURRENT: &str = "litek8s.dev/features-current-at";

/// How long a pod may run, from before the request of its node's last renewal.
pub const LEASE_DURATION: Duration = Duration::from_secs(20);
/// How long after its last keep-alive a watchdog device resets the machine.
pub const WATCHDOG_TIMEOUT: Duration = Duration::from_secs(8);
/// How long after a renewal the pod has surely stopped: both of the above, and a margin for the rates of clocks. Nodes
/// and servers of different versions rely on this, so it never falls and those never rise.
pub const RELEASE_DELAY: Duration = Duration::from_secs(30);

/// Whether `pod` asks for the fence.
pub fn is_requested(pod: &Pod) -> bool {
    let value = pod.metadata.annotations.as_ref().and_then(|all| all.get(ANNOTATION_FENCE));
    value.is_some_and(|value| value == "true")
}

/// The node's answer. A node that knows no fence gives none.
pub fn condition(pod: &Pod) -> Option<&PodCondition> {
    pod.status.as_ref()?.conditions.iter().flatten().find(|condition| condition.type_ == CONDITION_FENCED)
}

/// Whether the node of `pod` has promised to run it only with a lease.
pub fn is_acknowledged(pod: &Pod) -> bool {
    condition(pod).is_some_and(|condition| condition.status == "True")
}

/// Whether a controller would create a replacement of `pod` for another node.
pub fn is_replaceable(pod: &Pod) -> bool {
    let mut owners = pod.metadata.owner_references.iter().flatten();
    owners.any(|owner| owner.controller == Some(true) && owner.kind != "DaemonSet")
}

/// Whether the leader releases `pod` when its lease has run out.
pub fn is_in_force(pod: &Pod) -> bool {
    is_requested(pod) && is_acknowledged(pod) && is_replaceable(pod)
}

/// The UIDs in the value of [`ANNOTATION_RELEASED`].
pub fn released(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').filter(|uid| !uid.is_empty())
}

/// From the annotations of a node's Lease: when the node sent its last stored renewal, by its own clock. `renewTime` can
/// be older, because a renewal does not change it.
pub fn last_renewal(annotations: &Labels) -> Option<Timestamp> {
    annotations.get(ANNOTATION_RENEWAL)?.split(' ').next()?.parse().ok()
}
