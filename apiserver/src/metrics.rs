//! The server's metrics, under the names that dashboards for kube-apiserver use.
//!
//! # Metrics: API server
//!
//! - `litek8s_snapshot_last_success_timestamp_seconds` (gauge): The Unix time at which a scheduled cluster snapshot
//!   was last written.
//! - `serviceaccount_stale_tokens_total` (counter): Requests with a pod's token that should have been replaced by
//!   now.
//! - `litek8s_snapshot_failures_total` (counter): Scheduled cluster snapshots that could not be written.
//!
//! # Metrics: API server, as in Kubernetes
//!
//! - `apiserver_request_total`, `apiserver_request_duration_seconds`, `apiserver_response_sizes`,
//!   `apiserver_request_terminations_total`: Requests, their duration, the size of their responses, and those refused
//!   for load.
//! - `apiserver_request_sli_duration_seconds`: The duration of requests without webhooks and queues, and without
//!   watches, streams and dry runs.
//! - `apiserver_current_inflight_requests`, `apiserver_longrunning_requests`: Requests being answered, and open
//!   watches and streams.
//! - `apiserver_client_certificate_expiration_seconds`: How long the client certificates of requests were still
//!   valid.
//! - `apiserver_audit_event_total`, `apiserver_audit_error_total`: Events given to the audit log, and those that it
//!   did not take.
//! - `aggregator_unavailable_apiservice`, `aggregator_unavailable_apiservice_total`: Whether an APIService is
//!   unavailable, and how often it became so.
//! - `kubernetes_build_info`: The version of Kubernetes.

mod admission;
mod family;
mod flow_control;
mod requests;
pub(crate) mod sli;
mod watches;
mod work_queues;

use std::time::Duration;

use litek8s_daemon::metrics::Metrics;
use litek8s_machinery::resource::Resource;
use litek8s_raft::Replica;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;

pub(crate) use admission::{AdmissionMetrics, Called};
pub(crate) use flow_control::{Executing, FlowLabels, FlowMetrics};
pub use requests::RequestLabels;
pub(crate) use requests::dry_run;
pub(crate) use watches::Sent;
pub(crate) use work_queues::QueueMetrics;

use family::PrunableFamily;
use requests::{AskedLabels, CodeLabels};
use watches::Watches;
use work_queues::WorkQueues;

/// Upper bounds in bytes.
const SIZES: [f64; 7] = [1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9];
/// Upper bounds in seconds, those of kube-apiserver thinned out to every other one.
const LATENCY: [f64; 12] = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0, 30.0];
/// Upper bounds in seconds. Kubernetes' objectives are 1, 5 and 30.
const SERVICE_LEVELS: [f64; 6] = [0.01, 0.05, 0.25, 1.0, 5.0, 30.0];
/// Upper bounds in hours, those of kube-apiserver. Alerts ask for a day and a week.
const CERTIFICATE_HOURS: [f64; 14] =
    [0.0, 0.5, 1.0, 2.0, 6.0, 12.0, 24.0, 48.0, 96.0, 168.0, 720.0, 2160.0, 4320.0, 8640.0];

/// `readOnly` or `mutating`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct KindLabels {
    /// The kind of request.
    pub request_kind: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct NameLabels {
    name: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReasonLabels {
    name: String,
    reason: &'static str,
}

/// The server's metrics.
#[derive(Debug, Clone)]
pub struct ApiMetrics {
    /// The registry that holds all metrics.
    pub registry: Metrics,
    requests: PrunableFamily<CodeLabels, Counter>,
    durations: PrunableFamily<AskedLabels, Histogram>,
    sizes: PrunableFamily<RequestLabels, Histogram>,
    service_levels: PrunableFamily<RequestLabels, Histogram>,
    client_certificates: Histogram,
    work_queues: WorkQueues,
    inflight: Family<KindLabels, Gauge>,
    longrunning: PrunableFamily<RequestLabels, Gauge>,
    terminations: Family<KindLabels, Counter>,
    admission: AdmissionMetrics,
    flows: FlowMetrics,
    watches: Watches,
    unavailable: Family<NameLabels, Gauge>,
    became_unavailable: PrunableFamily<ReasonLabels, Gauge>,
    audit_events: Counter,
    audit_errors: Counter,
    stale_tokens: Counter,
    snapshot_time: Gauge,
    snapshot_failures: Counter,
}

impl Default for ApiMetrics {
    fn default() -> Self {
        let registry = Metrics::default();
        let metrics = Self {
            registry: registry.clone(),
            requests: PrunableFamily::default(),
            durations: PrunableFamily::new(|| Histogram::new(LATENCY)),
            sizes: PrunableFamily::new(|| Histogram::new(SIZES)),
            service_levels: PrunableFamily::new(|| Histogram::new(SERVICE_LEVELS)),
            client_certificates: Histogram::new(CERTIFICATE_HOURS.map(|hours| hours * 3600.0)),
            work_queues: WorkQueues::default(),
            inflight: Family::default(),
            longrunning: PrunableFamily::default(),
            terminations: Family::default(),
            admission: AdmissionMetrics::default(),
            flows: FlowMetrics::default(),
            watches: Watches::default(),
            unavailable: Family::default(),
            became_unavailable: PrunableFamily::default(),
            audit_events: Counter::default(),
            audit_errors: Counter::default(),
            stale_tokens: Counter::default(),
            snapshot_time: Gauge::default(),
            snapshot_failures: Counter::default(),
        };
        registry.register(|r| {
            r.register("apiserver_request", "Requests by verb, resource and code", metrics.requests.clone());
            r.register(
                "apiserver_request_duration_seconds",
                "Seconds until the answer began, without watches",
                metrics.durations.clone(),
            );
            r.register("apiserver_response_sizes", "Bytes of answers to GET and LIST", metrics.sizes.clone());
            r.register(
                "apiserver_request_sli_duration_seconds",
                "Seconds of requests for resources, without waiting for admission webhooks or a seat",
                metrics.service_levels.clone(),
            );
            r.register(
                "apiserver_client_certificate_expiration_seconds",
                "Seconds for which the client certificate of a request was still valid",
                metrics.client_certificates.clone(),
            );
            let build = Family::<Vec<(&'static str, String)>, Gauge>::default();
            build.get_or_create(&crate::version::labels()).set(1);
            r.register("kubernetes_build_info", "What /version says; always 1", build);
            metrics.work_queues.register(r);
            metrics.admission.register(r);
            metrics.flows.register(r);
            metrics.watches.register(r);
            r.register(
                "aggregator_unavailable_apiservice",
                "Whether an APIService is not available",
                metrics.unavailable.clone(),
            );
            // Not a counter: the family of a counter has no `_total` in its name, and would be named like the gauge
            // above.
            r.register(
                "aggregator_unavailable_apiservice_total",
                "How often an APIService became unavailable, by reason",
                metrics.became_unavailable.clone(),
            );
            r.register(
                "apiserver_current_inflight_requests",
                "Requests being answered, without watches",
                metrics.inflight.clone(),
            );
            r.register(
                "apiserver_longrunning_requests",
                "Open watches and streams",
                metrics.longrunning.clone(),
            );
            r.register(
                "apiserver_request_terminations",
                "Requests refused because too many were in flight",
                metrics.terminations.clone(),
            );
            r.register(
                "apiserver_audit_event",
                "Events given to the audit log",
                metrics.audit_events.clone(),
            );
            r.register(
                "apiserver_audit_error",
                "Events that the audit log did not take",
                metrics.audit_errors.clone(),
            );
            r.register(
                "serviceaccount_stale_tokens",
                "Requests with a pod's token that should have been replaced",
                metrics.stale_tokens.clone(),
            );
            r.register(
                "litek8s_snapshot_last_success_timestamp_seconds",
                "When a scheduled snapshot of the cluster was last written, Unix time",
                metrics.snapshot_time.clone(),
            );
            r.register(
                "litek8s_snapshot_failures",
                "Scheduled snapshots that could not be written",
                metrics.snapshot_failures.clone(),
            );
        });
        metrics
    }
}

impl ApiMetrics {
    /// Adds the metrics of the replica and its store.
    pub fn observe(&self, replica: Replica) {
        litek8s_cluster::metrics::observe(&self.registry, replica);
    }

    /// Counts one response. `took` is absent for watches, whose duration says nothing, and `size` where it is unknown.
    pub fn answered(
        &self,
        request: RequestLabels,
        dry_run: &'static str,
        code: u16,
        took: Option<Duration>,
        size: Option<u64>,
    ) {
        if let Some(size) = size.filter(|_| matches!(request.verb, "GET" | "LIST")) {
            #[expect(clippy::cast_precision_loss, reason = "a size is a figure for graphs")]
            self.sizes.get_or_create(&request).observe(size as f64);
        }
        let asked = AskedLabels { request, dry_run };
        if let Some(took) = took {
            self.durations.get_or_create(&asked).observe(took.as_secs_f64());
        }
        self.requests.get_or_create(&CodeLabels { asked, code }).inc();
    }

    /// Records the duration of a request without what [`sli`] leaves out.
    pub(crate) fn service_level(&self, request: &RequestLabels, took: Duration) {
        self.service_levels.get_or_create(request).observe(took.as_secs_f64());
    }

    /// Records a request whose client certificate expires in so many seconds.
    pub(crate) fn client_certificate(&self, remaining: i64) {
        self.client_certificates.observe(remaining.max(0) as f64);
    }

    /// The metrics of a built-in controller's queue.
    pub(crate) fn work_queue(&self, controller: &'static str) -> QueueMetrics {
        self.work_queues.of(controller)
    }

    /// The metrics of admission.
    pub(crate) fn admission(&self) -> &AdmissionMetrics {
        &self.admission
    }

    /// The metrics by FlowSchema and priority level.
    pub(crate) fn flows(&self) -> &FlowMetrics {
        &self.flows
    }

    /// The counters for the watch events of one resource.
    pub(crate) fn watch_events(&self, resource: &Resource) -> Sent {
        self.watches.of(resource)
    }

    /// Records whether an APIService is available. `lost` is the reason when it has just become unavailable.
    pub(crate) fn api_service(&self, name: &str, available: bool, lost: Option<&'static str>) {
        let name = name.to_owned();
        self.unavailable.get_or_create(&NameLabels { name: name.clone() }).set(i64::from(!available));
        if let Some(reason) = lost {
            self.became_unavailable.get_or_create(&ReasonLabels { name, reason }).inc();
        }
    }

    /// Removes the series of an APIService that was deleted.
    pub(crate) fn forget_api_service(&self, name: &str) {
        self.unavailable.remove(&NameLabels { name: name.to_owned() });
        self.became_unavailable.retain(|labels| labels.name != name);
    }

    /// Removes the series of resources that are not served, by group, version and plural name.
    pub(crate) fn retain_resources(&self, is_served: impl Fn(&str, &str, &str) -> bool) {
        let kept =
            |it: &RequestLabels| it.resource.is_empty() || is_served(&it.group, &it.version, &it.resource);
        self.requests.retain(|labels| kept(&labels.asked.request));
        self.durations.retain(|labels| kept(&labels.request));
        self.sizes.retain(kept);
        self.service_levels.retain(kept);
        self.longrunning.retain(kept);
        self.watches.retain(&is_served);
    }

    /// Counts a request while the guard lives.
    pub fn in_flight(&self, request_kind: &'static str) -> Counted {
        Counted::new(self.inflight.get_or_create_owned(&KindLabels { request_kind }))
    }

    /// Counts a watch or stream while the guard lives.
    pub fn long_running(&self, labels: &RequestLabels) -> Counted {
        Counted::new(self.longrunning.get_or_create(labels))
    }

    /// Counts an audit event, and an error when the log did not take it.
    pub(crate) fn audited(&self, taken: bool) {
        self.audit_events.inc();
        if !taken {
            self.audit_errors.inc();
        }
    }

    /// Counts a request with a token that is past its `warnafter`.
    pub(crate) fn stale_token(&self) {
        self.stale_tokens.inc();
    }

    /// Records the time of a scheduled snapshot.
    pub(crate) fn snapshot_taken(&self, at: jiff::Timestamp) {
        self.snapshot_time.set(at.as_second());
    }

    /// Counts a scheduled snapshot that could not be written.
    pub(crate) fn snapshot_failed(&self) {
        self.snapshot_failures.inc();
    }

    /// Counts a request that was refused because the server had no room for it.
    pub fn terminated(&self, request_kind: &'static str) {
        self.terminations.get_or_create(&KindLabels { request_kind }).inc();
    }
}

/// Adds one to a gauge until it is dropped.
#[derive(Debug)]
pub struct Counted(Gauge);

impl Counted {
    fn new(gauge: Gauge) -> Self {
        gauge.inc();
        Self(gauge)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.dec();
    }
}
