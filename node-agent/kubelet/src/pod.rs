//! What every part of the kubelet reads from a Pod. Pure, and below all other modules.

pub(crate) mod downward;
pub(crate) mod qos;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::LazyLock;

use k8s_openapi::api::core::v1::{Pod, PodSpec, Volume};
use litek8s_podspec::{Resources, is_terminal};
use litek8s_volume::fs_group::ChangePolicy;

/// Environment variables by name.
pub(crate) type Variables = BTreeMap<String, String>;

/// What a pod's configuration needs to know of its node and its network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodContext {
    /// The node's name.
    pub node_name: String,
    /// The node's addresses, the primary first.
    pub host_ips: Vec<IpAddr>,
    /// The pod's addresses, the primary first; with `hostNetwork`, the node's.
    pub pod_ips: Vec<IpAddr>,
    /// What the node has for pods.
    pub allocatable: Resources,
    /// What the node has in all.
    pub capacity: Resources,
    /// The cluster's name servers. Without any, `ClusterFirst` means `Default`.
    pub cluster_dns: Vec<IpAddr>,
    /// The cluster's zone, such as `cluster.local`.
    pub cluster_domain: String,
    /// The host's `resolv.conf`.
    pub resolv_conf: PathBuf,
}

/// Where a pod is known from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// Its checkpoint; the API has not answered yet.
    Checkpoint,
    Api,
    /// The API no longer has it.
    Gone,
}

/// The spec of a pod. The API stores none without it.
pub(crate) fn pod_spec(pod: &Pod) -> &PodSpec {
    static EMPTY: LazyLock<PodSpec> = LazyLock::new(PodSpec::default);
    pod.spec.as_ref().unwrap_or_else(|| &EMPTY)
}

pub(crate) fn uid(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

pub(crate) fn name(pod: &Pod) -> &str {
    pod.metadata.name.as_deref().unwrap_or_default()
}

pub(crate) fn namespace(pod: &Pod) -> &str {
    pod.metadata.namespace.as_deref().unwrap_or_default()
}

/// How an Event refers to a container: `spec.containers{app}`.
pub(crate) fn field_path(pod: &Pod, container: &str) -> String {
    let list = match &pod.spec {
        Some(spec) if spec.init_containers.iter().flatten().any(|one| one.name == container) => {
            "initContainers"
        }
        Some(spec) if spec.containers.iter().all(|one| one.name != container) => "ephemeralContainers",
        Some(_) | None => "containers",
    };
    format!("spec.{list}{{{container}}}")
}

/// The priority of `system-cluster-critical`.
pub(crate) const CRITICAL_PRIORITY: i32 = 2_000_000_000;

/// Whether a pod is never evicted for pressure, and admitted despite it.
pub(crate) fn is_critical(pod: &Pod) -> bool {
    priority(pod) >= CRITICAL_PRIORITY
}

pub(crate) fn priority(pod: &Pod) -> i32 {
    pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0)
}

pub(crate) fn is_ending(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some() || is_terminal(pod)
}

/// The pod's `fsGroup` with its `fsGroupChangePolicy`.
pub(crate) fn fs_group(pod: &Pod) -> Option<(u32, ChangePolicy)> {
    let context = pod_spec(pod).security_context.as_ref()?;
    let policy = match context.fs_group_change_policy.as_deref() {
        Some("OnRootMismatch") => ChangePolicy::OnRootMismatch,
        _ => ChangePolicy::Always,
    };
    Some((u32::try_from(context.fs_group?).ok()?, policy))
}

/// Whether a container can write to a volume.
pub(crate) fn is_written(spec: &PodSpec, volume: &Volume) -> bool {
    let of_claim = volume.persistent_volume_claim.as_ref().and_then(|claim| claim.read_only);
    let read_only = volume.nfs.as_ref().and_then(|nfs| nfs.read_only).or(of_claim);
    let containers = || spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let mut mounts = containers().flat_map(|container| container.volume_mounts.iter().flatten());
    let mut devices = containers().flat_map(|container| container.volume_devices.iter().flatten());
    read_only != Some(true)
        && (mounts.any(|mount| mount.name == volume.name && mount.read_only != Some(true))
            || devices.any(|device| device.name == volume.name))
}

pub(crate) fn has_claim_or_csi_volume(pod: &Pod) -> bool {
    let mut volumes = pod_spec(pod).volumes.iter().flatten();
    volumes.any(|one| one.persistent_volume_claim.is_some() || one.ephemeral.is_some() || one.csi.is_some())
}
