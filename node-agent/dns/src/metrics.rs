//! The metrics of DNS. No label has a value that a client chooses.
//!
//! # Metrics: DNS
//!
//! - `litek8s_dns_responses_total` (counter, by `source`, `rcode`): Responses from the source `cluster`, `cache`,
//!   `forward`, `invalid` or `overload`.
//! - `litek8s_dns_forward_failures_total` (counter, by `reason`): Failed queries to forwarders.
//! - `litek8s_dns_forward_duration_seconds` (histogram): The duration of queries to forwarders.
//! - `litek8s_dns_cache_bytes` (gauge): The size of the cache.
//! - `litek8s_dns_services` (gauge): The number of Services that the DNS server knows.
//! - `litek8s_dns_rejected_connections_total` (counter): TCP connections that were rejected because their client had
//!   reached its limit.
//! - `litek8s_dns_configuration_invalid` (gauge): 1 while the DNS ConfigMap contains a mistake.

use std::sync::{Arc, OnceLock};

use hickory_proto::op::ResponseCode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

type Label = (&'static str, &'static str);

/// The values of the label `source`, in the order of [`Source`].
const SOURCES: [&str; 5] = ["cluster", "cache", "forward", "invalid", "overload"];
/// The values of the label `rcode`. No other code is ever sent.
const CODES: [(ResponseCode, &str); 7] = [
    (ResponseCode::NoError, "NOERROR"),
    (ResponseCode::NXDomain, "NXDOMAIN"),
    (ResponseCode::FormErr, "FORMERR"),
    (ResponseCode::ServFail, "SERVFAIL"),
    (ResponseCode::NotImp, "NOTIMP"),
    (ResponseCode::Refused, "REFUSED"),
    (ResponseCode::BADVERS, "BADVERS"),
];

/// Where a response comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Cluster,
    Cache,
    Forward,
    /// The query is malformed or not supported.
    Invalid,
    /// Too many queries are waiting.
    Overload,
}

#[derive(Debug, Clone)]
pub(crate) struct Metrics {
    responses: Family<[Label; 2], Counter>,
    /// The series of `responses` by source and code, so that a response needs no lock and no hash of its labels.
    response_series: Arc<[[OnceLock<Counter>; CODES.len() + 1]; SOURCES.len()]>,
    forward_failures: Family<[Label; 1], Counter>,
    pub(crate) forward_duration: Histogram,
    pub(crate) cache_bytes: Gauge,
    pub(crate) rejected_connections: Counter,
    pub(crate) services: Gauge,
    pub(crate) invalid_settings: Gauge,
}

impl Metrics {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let metrics = Self {
            responses: Family::default(),
            response_series: Arc::default(),
            forward_failures: Family::default(),
            forward_duration: Histogram::new(exponential_buckets(0.001, 4.0, 7)),
            cache_bytes: Gauge::default(),
            rejected_connections: Counter::default(),
            services: Gauge::default(),
            invalid_settings: Gauge::default(),
        };
        let all = metrics.clone();
        registry.register("litek8s_dns_responses", "DNS responses, by source and code", all.responses);
        registry.register(
            "litek8s_dns_forward_failures",
            "Questions that no forwarder answered, by reason",
            all.forward_failures,
        );
        registry.register(
            "litek8s_dns_forward_duration_seconds",
            "Time until a forwarder answered or all had failed",
            all.forward_duration,
        );
        registry.register(
            "litek8s_dns_cache_bytes",
            "Size of the cache of forwarded answers",
            all.cache_bytes,
        );
        registry.register(
            "litek8s_dns_rejected_connections",
            "TCP connections that were closed because their client has too many",
            all.rejected_connections,
        );
        registry.register("litek8s_dns_services", "Services that have DNS records", all.services);
        registry.register(
            "litek8s_dns_configuration_invalid",
            "1 while the ConfigMap litek8s-dns has a mistake",
            all.invalid_settings,
        );
        metrics
    }

    pub(crate) fn responded(&self, source: Source, code: ResponseCode) {
        let (source, code) = (source as usize, CODES.iter().take_while(|(known, _)| *known != code).count());
        let series = self.response_series[source][code].get_or_init(|| {
            let code = CODES.get(code).map_or("other", |(_, name)| name);
            self.responses.get_or_create(&[("source", SOURCES[source]), ("rcode", code)]).clone()
        });
        series.inc();
    }

    pub(crate) fn forward_failed(&self, reason: &'static str) {
        self.forward_failures.get_or_create(&[("reason", reason)]).inc();
    }
}

/// A count as a gauge's value.
pub(crate) fn gauge(count: usize) -> i64 {
    count.try_into().unwrap_or(i64::MAX)
}
