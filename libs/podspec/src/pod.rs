//! Facts about a pod and its parts.

use k8s_openapi::api::core::v1::{Container, Pod, Volume};

/// Whether an init container is a sidecar, which runs as long as the pod does. Ask only about init containers: a
/// regular container may have the same `restartPolicy`.
pub fn is_sidecar(container: &Container) -> bool {
    container.restart_policy.as_deref() == Some("Always")
}

/// Whether a pod has finished for good. It then holds no resources and no ports.
pub fn is_terminal(pod: &Pod) -> bool {
    matches!(pod.status.as_ref().and_then(|status| status.phase.as_deref()), Some("Succeeded" | "Failed"))
}

/// The PersistentVolumeClaim behind a volume of the pod `pod_name`. That of a generic ephemeral volume may be used only
/// if the pod is its controller.
pub fn claim_name(pod_name: &str, volume: &Volume) -> Option<String> {
    match (&volume.persistent_volume_claim, &volume.ephemeral) {
        (Some(source), _) => Some(source.claim_name.clone()),
        (None, Some(_)) => Some(format!("{pod_name}-{}", volume.name)),
        (None, None) => None,
    }
}
