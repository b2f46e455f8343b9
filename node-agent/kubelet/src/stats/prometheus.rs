//! `/metrics/resource` and `/metrics/cadvisor` in Prometheus' text format, with the names that metrics-server and the
//! usual dashboards read.

use std::fmt::Write;

use litek8s_runtime::Usage;

use super::Sample;
use crate::pod::{name, namespace};

/// A metric's name after its prefix, its type, and its value.
type Metric = (&'static str, &'static str, fn(&Usage) -> String);

const CPU: Metric = ("cpu_usage_seconds_total", "counter", |usage| {
    format!("{}.{:09}", usage.cpu_nanos / 1_000_000_000, usage.cpu_nanos % 1_000_000_000)
});
const WORKING_SET: Metric =
    ("memory_working_set_bytes", "gauge", |usage| usage.working_set_bytes.to_string());
const MEMORY: Metric = ("memory_usage_bytes", "gauge", |usage| usage.memory_bytes.to_string());
const RSS: Metric = ("memory_rss", "gauge", |usage| usage.rss_bytes.to_string());
const THREADS: Metric = ("threads", "gauge", |usage| usage.pids.to_string());

/// A cgroup's labels with their braces, its counters, and when it started.
type Series = (String, Usage, i64);

pub(crate) fn resource(sample: &Sample) -> String {
    let pods = sample.pods.iter().map(|of| {
        (labels(&[("namespace", namespace(&of.view.pod)), ("pod", name(&of.view.pod))]), of.pod.usage, 0)
    });
    let (pods, containers) = (pods.collect::<Vec<Series>>(), containers(sample, false));
    let mut text = String::new();
    let node = [(String::new(), sample.node.usage, 0)];
    for (prefix, series) in [("node", &node[..]), ("pod", &pods), ("container", &containers)] {
        family(&mut text, sample, prefix, &[CPU, WORKING_SET], series);
    }
    start_times(&mut text, &containers);
    text
}

pub(crate) fn cadvisor(sample: &Sample) -> String {
    let (mut text, containers) = (String::new(), containers(sample, true));
    family(&mut text, sample, "container", &[CPU, WORKING_SET, MEMORY, RSS, THREADS], &containers);
    start_times(&mut text, &containers);
    text
}

fn containers(sample: &Sample, with_image: bool) -> Vec<Series> {
    let all = sample.pods.iter().flat_map(|of| {
        of.containers.iter().filter_map(move |(container, reading)| {
            let (pod, run) = (&of.view.pod, of.view.containers.get(container)?);
            let mut all =
                vec![("container", container.as_str()), ("namespace", namespace(pod)), ("pod", name(pod))];
            if with_image {
                all.extend([("image", run.image.as_str()), ("name", run.id.as_str())]);
            }
            Some((labels(&all), reading.usage, run.started_at.as_second()))
        })
    });
    all.collect()
}

fn family(text: &mut String, sample: &Sample, prefix: &str, metrics: &[Metric], series: &[Series]) {
    for (metric, kind, value) in metrics {
        let _ = writeln!(text, "# TYPE {prefix}_{metric} {kind}");
        for (labels, usage, _) in series {
            let _ =
                writeln!(text, "{prefix}_{metric}{labels} {} {}", value(usage), sample.time.as_millisecond());
        }
    }
}

fn start_times(text: &mut String, containers: &[Series]) {
    text.push_str("# TYPE container_start_time_seconds gauge\n");
    for (labels, _, started) in containers {
        let _ = writeln!(text, "container_start_time_seconds{labels} {started}");
    }
}

pub(super) fn labels(all: &[(&str, &str)]) -> String {
    let escaped = |value: &str| value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
    let all: Vec<String> = all.iter().map(|(name, value)| format!("{name}=\"{}\"", escaped(value))).collect();
    format!("{{{}}}", all.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_labels_value_stays_a_value_and_cpu_time_is_exact() {
        assert_eq!(labels(&[("a", "x\"} 1\n\\"), ("b", "")]), r#"{a="x\"} 1\n\\",b=""}"#);
        assert_eq!(CPU.2(&Usage { cpu_nanos: 3_000_000_042, ..Usage::default() }), "3.000000042");
    }
}
