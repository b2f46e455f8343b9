//! Writes Prometheus' text format. A scrape of 110 pods has thousands of lines, so the labels of an object are escaped
//! once, and a line allocates nothing.

use std::fmt::{self, Display, Write};
use std::time::Duration;

use k8s_openapi::jiff::Timestamp;

/// The upper bounds of every histogram's buckets, in seconds.
const BUCKETS: [f64; 12] = [0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 120.0, 600.0];

/// Escaped labels, without their braces.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Labels(String);

impl Labels {
    pub(crate) fn of(pairs: &[(&str, &str)]) -> Self {
        Self::default().and(pairs)
    }

    pub(crate) fn and(&self, pairs: &[(&str, &str)]) -> Self {
        let mut text = self.0.clone();
        for &(name, value) in pairs {
            text.extend([if text.is_empty() { "" } else { "," }, name, "=\""]);
            for character in value.chars() {
                match character {
                    '\\' | '"' => text.extend(['\\', character]),
                    '\n' => text.push_str(r"\n"),
                    _ => text.push(character),
                }
            }
            text.push('"');
        }
        Self(text)
    }
}

/// Nanoseconds, written as seconds without rounding.
pub(crate) struct Seconds(pub(crate) u64);

impl Display for Seconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:09}", self.0 / 1_000_000_000, self.0 % 1_000_000_000)
    }
}

/// A histogram of durations.
#[derive(Debug, Default)]
pub(crate) struct Histogram {
    /// Cumulative, by [`BUCKETS`].
    buckets: [u64; BUCKETS.len()],
    pub(crate) count: u64,
    sum: Duration,
}

impl Histogram {
    pub(crate) fn observe(&mut self, duration: Duration) {
        for (count, bound) in self.buckets.iter_mut().zip(BUCKETS) {
            *count += u64::from(duration.as_secs_f64() <= bound);
        }
        self.count += 1;
        self.sum = self.sum.saturating_add(duration);
    }
}

/// A document that is being written. A family without series is left out.
#[derive(Default)]
pub(crate) struct Exposition {
    text: String,
    /// What follows each value.
    timestamp: String,
    is_open_metrics: bool,
}

impl Exposition {
    /// With this time on every sample.
    pub(crate) fn at(time: Timestamp) -> Self {
        Self { timestamp: format!(" {}", time.as_millisecond()), ..Self::default() }
    }

    /// The beginning of an OpenMetrics document, in which a counter's family has no `_total`.
    pub(crate) fn open_metrics() -> Self {
        Self { is_open_metrics: true, ..Self::default() }
    }

    /// A counter if the name ends with `_total`, else a gauge.
    pub(crate) fn family<'a>(
        &mut self,
        name: &str,
        series: impl IntoIterator<Item = (&'a Labels, impl Display)>,
    ) {
        let mut series = series.into_iter().peekable();
        if series.peek().is_some() {
            match name.strip_suffix("_total") {
                Some(stem) => self.head(if self.is_open_metrics { stem } else { name }, "counter"),
                None => self.head(name, "gauge"),
            }
        }
        series.for_each(|(labels, value)| self.line(name, labels, value));
    }

    /// A family of one series.
    pub(crate) fn single(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        self.family(name, [(&Labels::of(labels), value)]);
    }

    pub(crate) fn histograms<'a>(
        &mut self,
        name: &str,
        series: impl IntoIterator<Item = (&'a Labels, &'a Histogram)>,
    ) {
        let [bucket, sum, count] = ["bucket", "sum", "count"].map(|suffix| format!("{name}_{suffix}"));
        let bounds = BUCKETS.map(|bound| bound.to_string());
        for (index, (labels, histogram)) in series.into_iter().enumerate() {
            if index == 0 {
                self.head(name, "histogram");
            }
            let finite = bounds.iter().map(String::as_str).zip(histogram.buckets);
            for (bound, within) in finite.chain([("+Inf", histogram.count)]) {
                self.line(&bucket, &labels.and(&[("le", bound)]), within);
            }
            self.line(&sum, labels, histogram.sum.as_secs_f64());
            self.line(&count, labels, histogram.count);
        }
    }

    /// One sample. Outside a family it has no type.
    pub(crate) fn line(&mut self, name: &str, labels: &Labels, value: impl Display) {
        self.text.push_str(name);
        if !labels.0.is_empty() {
            self.text.extend(["{", &labels.0, "}"]);
        }
        // Writing to a `String` cannot fail.
        let _ = writeln!(self.text, " {value}{}", self.timestamp);
    }

    fn head(&mut self, name: &str, kind: &str) {
        self.text.extend(["# TYPE ", name, " ", kind, "\n"]);
    }

    pub(crate) fn finish(self) -> String {
        self.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_labels_value_stays_a_value_and_cpu_time_is_exact() {
        let mut out = Exposition::at(Timestamp::from_second(5).unwrap());
        out.single("x_total", &[("a", "x\"} 1\n\\"), ("b", "")], Seconds(3_000_000_042));
        let expected = ["# TYPE x_total counter", r#"x_total{a="x\"} 1\n\\",b=""} 3.000000042 5000"#];
        assert_eq!(out.finish().lines().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn buckets_are_cumulative() {
        let (mut histogram, mut out) = (Histogram::default(), Exposition::default());
        [1, 1000].into_iter().for_each(|seconds| histogram.observe(Duration::from_secs(seconds)));
        out.histograms("h", [(&Labels::default(), &histogram)]);
        let text = out.finish();
        assert!(text.contains("h_bucket{le=\"0.5\"} 0\nh_bucket{le=\"1\"} 1\n"), "{text}");
        assert!(text.ends_with("\"600\"} 1\nh_bucket{le=\"+Inf\"} 2\nh_sum 1001\nh_count 2\n"), "{text}");
    }
}
