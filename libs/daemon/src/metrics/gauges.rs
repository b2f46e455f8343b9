//! Metrics that describe one state and are replaced all at once, so that a scrape never sees half of two states. They
//! may include counters that somebody else keeps, such as the kernel.

use std::sync::{Arc, Mutex, PoisonError};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use super::Metrics;

/// A gauge with all its series. If its name ends in `_total`, it is a counter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GaugeFamily {
    /// The metric's name.
    pub name: &'static str,
    /// The help text, without a full stop.
    pub help: &'static str,
    /// The names of its labels.
    pub labels: &'static [&'static str],
    /// The values of the labels, in the order of `labels`, and the value of the gauge.
    pub series: Vec<(Vec<String>, i64)>,
}

impl GaugeFamily {
    /// A gauge without labels.
    pub fn single(name: &'static str, help: &'static str, value: i64) -> Self {
        Self { name, help, labels: &[], series: vec![(Vec::new(), value)] }
    }
}

/// The current state. Clones share it. There are no metrics until it is set.
#[derive(Debug, Clone, Default)]
pub struct Gauges(Arc<Mutex<Vec<GaugeFamily>>>);

impl Gauges {
    /// Adds these metrics to a registry.
    pub fn register(&self, metrics: &Metrics) {
        metrics.register(|registry| registry.register_collector(Box::new(self.clone())));
    }

    /// Replaces the whole state.
    pub fn set(&self, families: Vec<GaugeFamily>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = families;
    }
}

impl Collector for Gauges {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), std::fmt::Error> {
        let families = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        for family in &families {
            // The encoder adds the suffix `_total` itself.
            let counted = family.name.strip_suffix("_total");
            let kind = if counted.is_some() { MetricType::Counter } else { MetricType::Gauge };
            let name = counted.unwrap_or(family.name);
            let mut metric = encoder.encode_descriptor(name, family.help, None, kind)?;
            let encode = |value: i64, metric: MetricEncoder<'_>| match counted {
                Some(_) => ConstCounter::new(u64::try_from(value).unwrap_or_default()).encode(metric),
                None => ConstGauge::new(value).encode(metric),
            };
            if family.labels.is_empty() {
                if let Some((_, value)) = family.series.first() {
                    encode(*value, metric)?;
                }
                continue;
            }
            for (values, value) in &family.series {
                let labels: Vec<(&str, &str)> =
                    family.labels.iter().copied().zip(values.iter().map(String::as_str)).collect();
                encode(*value, metric.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_state_takes_the_place_of_the_old_one() {
        let (metrics, gauges) = (Metrics::default(), Gauges::default());
        gauges.register(&metrics);
        let family = |node: &str| GaugeFamily {
            name: "litek8s_test_addresses",
            help: "Addresses",
            labels: &["node", "state"],
            series: vec![(vec![node.to_owned(), "ready".to_owned()], 3)],
        };
        let count = GaugeFamily::single("litek8s_test_bytes_total", "Bytes", 9);
        gauges.set(vec![family("a"), GaugeFamily::single("litek8s_test_limit", "Limit", 7), count]);
        let text = metrics.encode().unwrap();
        assert!(text.contains("# TYPE litek8s_test_bytes counter"), "{text}");
        assert!(text.contains("litek8s_test_bytes_total 9"), "{text}");
        assert!(text.contains("litek8s_test_addresses{node=\"a\",state=\"ready\"} 3"), "{text}");
        assert!(text.contains("litek8s_test_limit 7"), "{text}");
        gauges.set(vec![family("b")]);
        let text = metrics.encode().unwrap();
        assert!(!text.contains("node=\"a\"") && text.contains("node=\"b\""), "{text}");
    }
}
