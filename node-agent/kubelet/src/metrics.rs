//! Counts what the kubelet does, under upstream's names. A series appears with its first event.
//!
//! # Metrics: The kubelet port
//!
//! - `kubelet_pod_start_duration_seconds`, `kubelet_pod_worker_duration_seconds`: The time to start a pod, and to
//!   synchronise one.
//! - `kubelet_runtime_operations_total`, `kubelet_runtime_operations_errors_total`,
//!   `kubelet_runtime_operations_duration_seconds`: Operations of the runtime.
//! - `kubelet_started_pods_total`, `kubelet_started_pods_errors_total`, `kubelet_started_user_namespaced_pods_total`,
//!   `kubelet_started_user_namespaced_pods_errors_total`: Starts of pods, and their failures.
//! - `kubelet_terminated_containers_total`, `kubelet_evictions`: Containers that ended, and evicted pods.
//! - `prober_probe_total`, `prober_probe_duration_seconds`: Probes of containers, at `/metrics/probes`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Pod;
use litek8s_pod_worker::{Exit, ProbeKind, ProbeResult};

use crate::exposition::{Exposition, Histogram, Labels};
use crate::pod::{name, namespace, pod_spec, uid};

/// The label `result` of a probe.
const RESULTS: [&str; 3] = ["successful", "failed", "unknown"];

#[derive(Default)]
pub(crate) struct KubeletMetrics(Mutex<Series>);

#[derive(Default)]
struct Series {
    pod_starts: Histogram,
    pod_syncs: Histogram,
    operations: BTreeMap<Labels, Histogram>,
    operation_errors: BTreeMap<Labels, u64>,
    terminations: BTreeMap<Labels, u64>,
    evictions: BTreeMap<Labels, u64>,
    probes: BTreeMap<Labels, Probe>,
    pods: Attempts,
    user_namespaced_pods: Attempts,
    /// The UIDs of the pods in a user namespace whose latest attempt has not failed.
    without_error: BTreeSet<String>,
}

/// The attempts to start pods. Each begins with a sandbox.
#[derive(Default)]
struct Attempts {
    total: u64,
    errors: u64,
}

impl Attempts {
    fn count(&mut self, failed: bool) {
        self.total += 1;
        self.errors += u64::from(failed);
    }

    fn write(&self, stem: &str, out: &mut Exposition) {
        if self.total > 0 {
            out.single(&format!("{stem}_total"), &[], self.total);
            out.single(&format!("{stem}_errors_total"), &[], self.errors);
        }
    }
}

/// One probe of a container.
#[derive(Default)]
struct Probe {
    pod_uid: String,
    /// By [`RESULTS`].
    results: [u64; 3],
    durations: Histogram,
}

impl KubeletMetrics {
    fn series(&self) -> MutexGuard<'_, Series> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A pod has become `Running`, this long after the node first saw it.
    pub(crate) fn pod_started(&self, after: Duration) {
        self.series().pod_starts.observe(after);
    }

    pub(crate) fn sandbox_attempted(&self, pod: &Pod, failed: bool) {
        let mut series = self.series();
        series.pods.count(failed);
        if pod_spec(pod).host_users == Some(false) {
            series.user_namespaced_pods.count(failed);
            if !failed {
                series.without_error.insert(uid(pod).to_owned());
            }
        }
    }

    /// Most errors of a user namespace, such as a volume that cannot be idmapped, show only when a container starts.
    /// They count once for each sandbox.
    pub(crate) fn container_failed_to_start(&self, pod: &Pod) {
        let mut series = self.series();
        if series.without_error.remove(uid(pod)) {
            series.user_namespaced_pods.errors += 1;
        }
    }

    pub(crate) fn pod_synced(&self, duration: Duration) {
        self.series().pod_syncs.observe(duration);
    }

    /// Runs and counts a call of the runtime. `operation` is the name of its counterpart in the CRI.
    pub(crate) async fn operation<T, E>(
        &self,
        operation: &str,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let start = Instant::now();
        let result = call.await;
        let (mut series, labels) = (self.series(), Labels::of(&[("operation_type", operation)]));
        *series.operation_errors.entry(labels.clone()).or_default() += u64::from(result.is_err());
        series.operations.entry(labels).or_default().observe(start.elapsed());
        result
    }

    pub(crate) fn container_exited(&self, pod: &Pod, container: &str, exit: &Exit) {
        let spec = pod_spec(pod);
        let kind = if spec.containers.iter().any(|one| one.name == container) {
            "container"
        } else if spec.init_containers.iter().flatten().any(|one| one.name == container) {
            "init_container"
        } else {
            "ephemeral_container"
        };
        let code = exit.code.to_string();
        let labels = Labels::of(&[("container_type", kind), ("exit_code", &code), ("reason", &exit.reason)]);
        *self.series().terminations.entry(labels).or_default() += 1;
    }

    pub(crate) fn pod_evicted(&self, signal: &str) {
        *self.series().evictions.entry(Labels::of(&[("eviction_signal", signal)])).or_default() += 1;
    }

    pub(crate) fn probed(
        &self,
        pod: &Pod,
        container: &str,
        kind: ProbeKind,
        result: &ProbeResult,
        duration: Duration,
    ) {
        let labels = Labels::of(&[
            ("container", container),
            ("namespace", namespace(pod)),
            ("pod", name(pod)),
            ("probe_type", &format!("{kind:?}")),
        ]);
        let mut series = self.series();
        let probe = series.probes.entry(labels).or_default();
        if probe.pod_uid != uid(pod) {
            *probe = Probe { pod_uid: uid(pod).to_owned(), ..Probe::default() };
        }
        let [successful, failed, unknown] = &mut probe.results;
        *match result {
            ProbeResult::Success => successful,
            ProbeResult::Failure(_) => failed,
            ProbeResult::Error(_) => unknown,
        } += 1;
        probe.durations.observe(duration);
    }

    pub(crate) fn forget_pod(&self, uid: &str) {
        let mut series = self.series();
        series.probes.retain(|_, probe| probe.pod_uid != uid);
        series.without_error.remove(uid);
    }

    /// Its part of `/metrics`.
    pub(crate) fn write(&self, out: &mut Exposition) {
        let (series, sync) = (self.series(), Labels::of(&[("operation_type", "sync")]));
        out.histograms("kubelet_pod_start_duration_seconds", [(&Labels::default(), &series.pod_starts)]);
        out.histograms("kubelet_pod_worker_duration_seconds", [(&sync, &series.pod_syncs)]);
        let counts = series.operations.iter().map(|(labels, durations)| (labels, durations.count));
        out.family("kubelet_runtime_operations_total", counts);
        out.family("kubelet_runtime_operations_errors_total", &series.operation_errors);
        out.histograms("kubelet_runtime_operations_duration_seconds", &series.operations);
        out.family("kubelet_terminated_containers_total", &series.terminations);
        series.pods.write("kubelet_started_pods", out);
        series.user_namespaced_pods.write("kubelet_started_user_namespaced_pods", out);
        // OpenMetrics has no counter of such a name.
        series.evictions.iter().for_each(|(labels, count)| out.line("kubelet_evictions", labels, count));
    }

    /// `/metrics/probes`
    pub(crate) fn probes(&self) -> String {
        let (series, mut out, mut totals) = (self.series(), Exposition::default(), BTreeMap::new());
        for (labels, probe) in &series.probes {
            for (result, count) in RESULTS.into_iter().zip(probe.results).filter(|(_, count)| *count > 0) {
                totals.insert(labels.and(&[("pod_uid", &probe.pod_uid), ("result", result)]), count);
            }
        }
        out.family("prober_probe_total", &totals);
        let durations = series.probes.iter().map(|(labels, probe)| (labels, &probe.durations));
        out.histograms("prober_probe_duration_seconds", durations);
        out.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attempt_to_start_a_pod_fails_at_most_once() {
        let metrics = KubeletMetrics::default();
        for (uid, host_users) in [("plain", true), ("mapped", false)] {
            let spec = serde_json::json!({"containers": [], "hostUsers": host_users});
            let pod = serde_json::json!({"metadata": {"uid": uid}, "spec": spec});
            let pod: Pod = serde_json::from_value(pod).unwrap();
            for failed in [true, false, false] {
                metrics.sandbox_attempted(&pod, failed);
            }
            metrics.container_failed_to_start(&pod);
            metrics.container_failed_to_start(&pod);
        }
        let mut out = Exposition::default();
        metrics.write(&mut out);
        let text = out.finish();
        let lines: Vec<_> = text.lines().filter_map(|line| line.strip_prefix("kubelet_started_")).collect();
        let expected = [
            "pods_total 6",
            "pods_errors_total 2",
            "user_namespaced_pods_total 3",
            "user_namespaced_pods_errors_total 2",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn the_series_of_probes_begin_and_end_with_their_pod() {
        let metrics = KubeletMetrics::default();
        for uid in ["old", "new", "new"] {
            let pod = serde_json::from_value(serde_json::json!({"metadata": {"name": "db-0", "uid": uid}}));
            metrics.probed(&pod.unwrap(), "c", ProbeKind::Liveness, &ProbeResult::Success, Duration::ZERO);
        }
        metrics.forget_pod("old");
        assert!(metrics.probes().contains(r#"probe_type="Liveness",pod_uid="new",result="successful"} 2"#));
        metrics.forget_pod("new");
        assert_eq!(metrics.probes(), "");
    }
}
