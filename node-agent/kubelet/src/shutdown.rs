//! Graceful node shutdown: when the machine stops, containers get their hooks and grace periods. Pods stop in stages by
//! their priority, and storage drivers after they have unmounted their volumes.
//! The pods stay bound to the node, and run again after the next boot.

mod without_agent;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use litek8s_pod_worker::Event;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::host::Host;
use crate::machine::signed;
use crate::pod::{pod_spec, priority, uid};
pub use without_agent::stop_pods;

/// The time for SIGKILL after a grace period.
const KILL_TIMEOUT: Duration = Duration::from_secs(3);
/// The time for the drivers to unpublish and unstage all volumes.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(10);

/// The grace period of storage drivers if the stages before them have used all of their time.
const MIN_STORAGE_GRACE_PERIOD: Duration = Duration::from_secs(3);
/// The time that the process needs after the containers have stopped, which may include a server's shutdown.
const EXIT_TIMEOUT: Duration = Duration::from_secs(40);

/// The longest that stopping all containers takes with the default grace periods. By default, systemd gives the agent 90 s.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(82);

/// The lowest priority of each stage, and its grace period.
type Stages = BTreeMap<i32, Duration>;

/// The longest that stopping all containers takes.
pub(crate) fn time_limit(stages: &Stages) -> Duration {
    let periods = stages.values().chain([&MIN_STORAGE_GRACE_PERIOD]);
    periods.map(|period| *period + KILL_TIMEOUT).sum::<Duration>() + UNMOUNT_TIMEOUT
}

/// The grace period of storage drivers, which stop last in a shutdown that has `begun`.
fn storage_grace_period(stages: &Stages, begun: Instant) -> Duration {
    let left = time_limit(stages).saturating_sub(begun.elapsed() + KILL_TIMEOUT);
    left.min(stages.values().copied().fold(MIN_STORAGE_GRACE_PERIOD, Duration::max))
}

/// The pods that stop together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Group {
    /// The stage with this lowest priority. The first stage also has the pods below its priority.
    Stage(i32),
    Storage,
}

impl Group {
    /// Nothing marks the pods that a volume depends on, and Longhorn's engine has no socket in the kubelet's root. But
    /// all of them are privileged and mount something of the host.
    fn of(pod: &Pod, stages: &Stages, csi_pods: &BTreeSet<String>) -> Self {
        let spec = pod_spec(pod);
        let mut contexts = spec.containers.iter().filter_map(|one| one.security_context.as_ref());
        let may_serve_volumes = contexts.any(|context| context.privileged == Some(true))
            && spec.volumes.iter().flatten().any(|volume| volume.host_path.is_some());
        if may_serve_volumes && !csi_pods.is_empty() && !csi_pods.contains(uid(pod)) {
            Self::Storage
        } else {
            let stage = stages.range(..=priority(pod)).next_back().or_else(|| stages.first_key_value());
            Self::Stage(stage.map_or(0, |(lowest, _)| *lowest))
        }
    }
}

/// Keeps `has_containers` current, and stops all containers once `stopping` is true. Runs until it is dropped.
pub(crate) async fn run(
    host: &Host,
    stages: Stages,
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
        let group_of = |pod: &Pod| Group::of(pod, &stages, &csi_pods);
        // The unit's TimeoutStopSec cannot know the periods, because a configuration file may change them.
        // `NotifyState::ExtendTimeoutUsec` has only 32 bits, which end at 71 minutes.
        let extension = format!("EXTEND_TIMEOUT_USEC={}", (time_limit(&stages) + EXIT_TIMEOUT).as_micros());
        if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Custom(&extension)]) {
            tracing::warn!(%error, "failed to ask systemd for more time, so it may cut the shutdown short");
        }
        for (lowest, grace_period) in &stages {
            stop_containers(host, |pod| group_of(pod) == Group::Stage(*lowest), *grace_period).await;
        }
        if !csi_pods.is_empty() && timeout(UNMOUNT_TIMEOUT, unmount_volumes(host)).await.is_err() {
            tracing::warn!("failed to unmount all CSI volumes before the shutdown, continuing");
        }
        stop_containers(host, |pod| group_of(pod) == Group::Storage, storage_grace_period(&stages, begun))
            .await;
    };
    tokio::join!(count, stop);
}

async fn stop_containers(host: &Host, is_member: impl Fn(&Pod) -> bool, grace_period: Duration) {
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
    use crate::{Options, RuntimeOption};

    #[test]
    fn a_driver_stops_last_if_other_pods_have_csi_volumes() {
        let containers = json!([{"name": "c", "securityContext": {"privileged": true}}]);
        let driver =
            pod(json!({"containers": containers, "volumes": [{"name": "v", "hostPath": {"path": "/dev"}}]}));
        let critical = pod(json!({"priority": 2_000_000_000}));
        let stages = Options::new(RuntimeOption::None).grace.stages();
        for (pod, user, group) in [
            (&driver, Some("other"), Group::Storage),
            (&driver, Some(uid(&driver)), Group::Stage(0)),
            (&driver, None, Group::Stage(0)),
            (&critical, Some("other"), Group::Stage(2_000_000_000)),
        ] {
            assert_eq!(Group::of(pod, &stages, &user.into_iter().map(str::to_owned).collect()), group);
        }
        assert_eq!(time_limit(&stages), SHUTDOWN_TIMEOUT);
    }

    #[test]
    fn a_pod_stops_in_the_last_stage_that_its_priority_reaches() {
        let stages = Stages::from([10, 1000].map(|lowest| (lowest, Duration::from_secs(300))));
        for (priority, stage) in [(-5, 10), (10, 10), (999, 10), (1000, 1000), (2_000_000_000, 1000)] {
            let group = Group::of(&pod(json!({"priority": priority})), &stages, &BTreeSet::new());
            assert_eq!(group, Group::Stage(stage), "{priority}");
        }
        assert_eq!(time_limit(&stages), Duration::from_secs(622));
    }
}
