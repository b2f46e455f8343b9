//! Graceful node shutdown: when the machine stops, containers get their hooks and grace periods. Critical pods stop after
//! the others, and storage drivers after they have unmounted their volumes.
//! The pods stay bound to the node, and run again after the next boot.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use litek8s_pod_worker::Event;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::host::Host;
use crate::machine::signed;
use crate::pod::{is_critical, pod_spec, uid};

const ORDINARY_GRACE_PERIOD: Duration = Duration::from_secs(45);
const CRITICAL_GRACE_PERIOD: Duration = Duration::from_secs(15);
/// The time for SIGKILL after a grace period.
const KILL_TIMEOUT: Duration = Duration::from_secs(3);
/// The time for the drivers to unpublish and unstage all volumes.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest that stopping all containers takes. By default, systemd gives the agent 90 s.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(82);

/// The pods that stop together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Group {
    Ordinary,
    Critical,
    Storage,
}

impl Group {
    /// Nothing marks the pods that a volume depends on, and Longhorn's engine has no socket in the kubelet's root. But
    /// all of them are privileged and mount something of the host.
    fn of(pod: &Pod, csi_pods: &BTreeSet<String>) -> Self {
        let spec = pod_spec(pod);
        let mut contexts = spec.containers.iter().filter_map(|one| one.security_context.as_ref());
        let may_serve_volumes = contexts.any(|context| context.privileged == Some(true))
            && spec.volumes.iter().flatten().any(|volume| volume.host_path.is_some());
        if may_serve_volumes && !csi_pods.is_empty() && !csi_pods.contains(uid(pod)) {
            Self::Storage
        } else if is_critical(pod) {
            Self::Critical
        } else {
            Self::Ordinary
        }
    }
}

/// Keeps `has_containers` current, and stops all containers once `stopping` is true. Runs until it is dropped.
pub(crate) async fn run(
    host: &Host,
    mut stopping: watch::Receiver<bool>,
    has_containers: &watch::Sender<bool>,
) {
    let count = async {
        let mut table = host.table.subscribe();
        loop {
            has_containers
                .send_replace(table.borrow_and_update().values().any(|view| !view.progress.stopped));
            if table.changed().await.is_err() {
                return;
            }
        }
    };
    let stop = async {
        if stopping.wait_for(|stopping| *stopping).await.is_err() {
            return;
        }
        let (begun, csi_pods) = (Instant::now(), host.csi_pods());
        stop_containers(host, &csi_pods, Group::Ordinary, ORDINARY_GRACE_PERIOD).await;
        stop_containers(host, &csi_pods, Group::Critical, CRITICAL_GRACE_PERIOD).await;
        if !csi_pods.is_empty() && timeout(UNMOUNT_TIMEOUT, unmount_volumes(host)).await.is_err() {
            tracing::warn!("failed to unmount all CSI volumes before the shutdown, continuing");
        }
        let left = SHUTDOWN_TIMEOUT.saturating_sub(begun.elapsed() + KILL_TIMEOUT);
        stop_containers(host, &csi_pods, Group::Storage, left.min(ORDINARY_GRACE_PERIOD)).await;
    };
    tokio::join!(count, stop);
}

async fn stop_containers(host: &Host, csi_pods: &BTreeSet<String>, group: Group, grace_period: Duration) {
    let is_member = |pod: &Pod| Group::of(pod, csi_pods) == group;
    for view in host.table.all().iter().filter(|view| is_member(&view.pod)) {
        // A worker that has ended has no containers.
        let _ = view.events.send(Event::Shutdown(signed(grace_period.as_secs())));
    }
    let mut table = host.table.subscribe();
    let stopped =
        table.wait_for(|pods| pods.values().all(|view| view.progress.stopped || !is_member(&view.pod)));
    if timeout(grace_period + KILL_TIMEOUT, stopped).await.is_err() {
        tracing::warn!("failed to stop all containers before the shutdown, continuing");
    }
}

/// Leaves clean file systems, and volumes that can be attached to another node at once.
async fn unmount_volumes(host: &Host) {
    let Some(plugins) = &host.plugins else { return };
    let mut views = host.table.all();
    views.retain(|view| view.progress.stopped);
    // A call that has failed is repeated in the background.
    join_all(views.into_iter().map(|view| async move { view.volumes.unpublish().await })).await;
    plugins.csi.unstaged().await;
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::config::fixtures::pod;

    #[test]
    fn a_driver_stops_last_if_other_pods_have_csi_volumes() {
        let containers = json!([{"name": "c", "securityContext": {"privileged": true}}]);
        let driver =
            pod(json!({"containers": containers, "volumes": [{"name": "v", "hostPath": {"path": "/dev"}}]}));
        let critical = pod(json!({"priority": 2_000_000_000}));
        for (pod, user, group) in [
            (&driver, Some("other"), Group::Storage),
            (&driver, Some(uid(&driver)), Group::Ordinary),
            (&driver, None, Group::Ordinary),
            (&critical, Some("other"), Group::Critical),
        ] {
            assert_eq!(Group::of(pod, &user.into_iter().map(str::to_owned).collect()), group);
        }
        let before_storage =
            ORDINARY_GRACE_PERIOD + CRITICAL_GRACE_PERIOD + 2 * KILL_TIMEOUT + UNMOUNT_TIMEOUT;
        assert!(before_storage + KILL_TIMEOUT < SHUTDOWN_TIMEOUT);
    }
}
