//! The log of a program that fails, where no status says why. Pure.

use crate::inspect::objects::container_statuses;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use kube::ResourceExt;

#[derive(Debug, Clone, Default)]
pub(crate) struct Log {
    pub(crate) namespace: String,
    pub(crate) pod: String,
    pub(crate) container: String,
    /// Whether it is that of `kubectl logs --previous`.
    pub(crate) is_previous: bool,
    /// Whether another pod of its workload fails alike. Only that one's log is read.
    pub(crate) is_replica: bool,
    /// Empty until it has been read.
    pub(crate) last_lines: String,
}

impl Log {
    /// Of a container's present run.
    pub(crate) fn of(pod: &Pod, container: &str) -> Self {
        let (namespace, container) = (pod.namespace().unwrap_or_default(), container.to_owned());
        Self { namespace, pod: pod.name_any(), container, ..Self::default() }
    }

    /// Of its last run that has ended.
    pub(crate) fn of_ended(pod: &Pod, container: &ContainerStatus) -> Self {
        let is_previous = container.state.as_ref().is_none_or(|state| state.terminated.is_none());
        Self { is_previous, ..Self::of(pod, &container.name) }
    }

    /// Of the container with which a pod has failed.
    pub(crate) fn of_failed(pod: &Pod) -> Option<Self> {
        let failed = container_statuses(pod).find(|one| {
            one.state
                .as_ref()
                .and_then(|state| state.terminated.as_ref())
                .is_some_and(|end| end.exit_code != 0)
        })?;
        Some(Self::of(pod, &failed.name))
    }
}
