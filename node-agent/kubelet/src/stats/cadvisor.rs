//! `/metrics/cadvisor`: the cgroups of the machine, of each pod and of each container, with cAdvisor's names and labels.
//!
//! # Metrics: The kubelet port
//!
//! - `container_cpu_usage_seconds_total`, `container_cpu_user_seconds_total`, `container_cpu_system_seconds_total`:
//!   The processor time of containers, pods and the machine.
//! - `container_cpu_cfs_periods_total`, `container_cpu_cfs_throttled_periods_total`,
//!   `container_cpu_cfs_throttled_seconds_total`, `container_spec_cpu_period`, `container_spec_cpu_quota`:
//!   Throttling, for containers and pods with a CPU limit.
//! - `container_memory_working_set_bytes`, `container_memory_usage_bytes`, `container_memory_rss`,
//!   `container_memory_cache`, `container_memory_mapped_file`, `container_memory_swap`,
//!   `container_spec_memory_limit_bytes`, `container_oom_events_total`: Memory, its limit, and kills for lack of it.
//! - `container_threads`, `container_start_time_seconds`, `container_last_seen`: A container's threads, its start,
//!   and the time of the sample.
//! - `container_network_receive_bytes_total`, `container_network_receive_packets_total`,
//!   `container_network_receive_packets_dropped_total`, `container_network_receive_errors_total`,
//!   `container_network_transmit_bytes_total`, `container_network_transmit_packets_total`,
//!   `container_network_transmit_packets_dropped_total`, `container_network_transmit_errors_total`: The traffic of
//!   the machine and of pods without `hostNetwork`, by `interface`.
//! - `container_fs_reads_total`, `container_fs_writes_total`, `container_fs_reads_bytes_total`,
//!   `container_fs_writes_bytes_total`: Disk I/O, by `device`.
//! - `container_fs_usage_bytes`, `container_fs_limit_bytes`: The file system of the data directory.
//! - `container_pressure_cpu_waiting_seconds_total`, `container_pressure_cpu_stalled_seconds_total`,
//!   `container_pressure_memory_waiting_seconds_total`, `container_pressure_memory_stalled_seconds_total`,
//!   `container_pressure_io_waiting_seconds_total`, `container_pressure_io_stalled_seconds_total`: Pressure on the
//!   machine, and with cgroup v2 also on containers and pods.
//! - `machine_cpu_cores`, `machine_memory_bytes`: The machine's capacity.

use std::collections::BTreeMap;

use k8s_openapi::jiff::Timestamp;
use litek8s_runtime::{DeviceIo, Resources};

use super::proc::{Traffic, stall};
use super::prometheus::{container_labels, pod_labels};
use super::{Reading, Sample};
use crate::exposition::{Exposition, Labels, Seconds};
use crate::host::Host;
use crate::pod::qos::pod_resources;

/// The period of a CPU quota, and the least quota, in microseconds.
const PERIOD: u64 = 100_000;
const MIN_QUOTA: u64 = 1000;

struct Cgroup<'a> {
    labels: Labels,
    reading: &'a Reading,
    limits: Resources,
    started_at: Option<Timestamp>,
}

/// A name after `container_`, and its value. A name with `_seconds_total` has it in nanoseconds.
type Metric = (&'static str, fn(&Cgroup<'_>) -> Option<u64>);
/// A part of a name, and its value.
type Counter<T> = (&'static str, fn(&T) -> u64);

const METRICS: [Metric; 17] = [
    ("cpu_user_seconds_total", |of| of.reading.details()?.user_nanos),
    ("cpu_system_seconds_total", |of| of.reading.details()?.system_nanos),
    ("cpu_cfs_periods_total", |of| of.quota().and(of.reading.details()?.periods)),
    ("cpu_cfs_throttled_periods_total", |of| of.quota().and(of.reading.details()?.throttled_periods)),
    ("cpu_cfs_throttled_seconds_total", |of| of.quota().and(of.reading.details()?.throttled_nanos)),
    ("memory_working_set_bytes", |of| Some(of.reading.usage.working_set_bytes)),
    ("memory_usage_bytes", |of| Some(of.reading.usage.memory_bytes)),
    ("memory_rss", |of| Some(of.reading.usage.rss_bytes)),
    ("memory_cache", |of| of.reading.details()?.cache_bytes),
    ("memory_mapped_file", |of| of.reading.details()?.mapped_bytes),
    ("memory_swap", |of| of.reading.details()?.swap_bytes),
    ("oom_events_total", |of| of.reading.details()?.oom_kills),
    ("threads", |of| Some(of.reading.usage.pids)),
    ("spec_cpu_period", |of| of.quota().and(Some(PERIOD))),
    ("spec_cpu_quota", |of| of.quota()),
    ("spec_memory_limit_bytes", |of| Some(of.limits.memory_limit_bytes.unwrap_or(0))),
    ("start_time_seconds", |of| of.started_at?.as_second().try_into().ok()),
];
const IO: [Counter<DeviceIo>; 4] = [
    ("reads", |io| io.reads),
    ("writes", |io| io.writes),
    ("reads_bytes", |io| io.read_bytes),
    ("writes_bytes", |io| io.written_bytes),
];
const TRAFFIC: [Counter<Traffic>; 4] = [
    ("bytes", |traffic| traffic.bytes),
    ("packets", |traffic| traffic.packets),
    ("errors", |traffic| traffic.errors),
    ("packets_dropped", |traffic| traffic.dropped),
];

impl<'a> Cgroup<'a> {
    fn new(labels: &Labels, reading: &'a Reading, limits: Resources, started_at: Option<Timestamp>) -> Self {
        let id = reading.details().map_or("", |details| details.cgroup.as_str());
        Self { labels: labels.and(&[("id", id)]), reading, limits, started_at }
    }

    fn quota(&self) -> Option<u64> {
        Some(self.limits.cpu_limit_millis?.saturating_mul(PERIOD / 1000).max(MIN_QUOTA))
    }
}

pub(crate) fn cadvisor(host: &Host, sample: &Sample) -> String {
    let (mut out, cgroups) = (Exposition::at(sample.time), cgroups(sample));
    let totals: Vec<Labels> = cgroups.iter().map(|of| of.labels.and(&[("cpu", "total")])).collect();
    let cpu = cgroups.iter().map(|of| Seconds(of.reading.usage.cpu_nanos));
    out.family("container_cpu_usage_seconds_total", totals.iter().zip(cpu));
    for (name, value) in METRICS {
        let name = format!("container_{name}");
        let series = cgroups.iter().filter_map(|of| Some((&of.labels, value(of)?)));
        if name.ends_with("_seconds_total") {
            out.family(&name, series.map(|(labels, nanos)| (labels, Seconds(nanos))));
        } else {
            out.family(&name, series);
        }
    }
    out.family("container_last_seen", cgroups.iter().map(|of| (&of.labels, sample.time.as_second())));
    network(&mut out, &cgroups);
    disks(&mut out, &cgroups);
    pressure(&mut out, &cgroups);

    let stat = rustix::fs::stat(&host.state_dir).ok();
    let number =
        stat.map(|stat| format!("{}:{}", rustix::fs::major(stat.st_dev), rustix::fs::minor(stat.st_dev)));
    let (device, disk) = (device_path(&number.unwrap_or_default()), sample.disk);
    let root = [("device", device.as_str()), ("id", "/")];
    out.single("container_fs_limit_bytes", &root, disk.bytes.capacity);
    out.single("container_fs_usage_bytes", &root, disk.used_bytes);
    out.single("machine_cpu_cores", &[], (host.context.capacity.cpu() + 999) / 1000);
    out.single("machine_memory_bytes", &[], sample.memory.capacity);
    out.finish()
}

fn cgroups(sample: &Sample) -> Vec<Cgroup<'_>> {
    let mut all = vec![Cgroup::new(&Labels::default(), &sample.node, Resources::default(), None)];
    for of in &sample.pods {
        let view = &of.view;
        all.push(Cgroup::new(&pod_labels(view), &of.pod, pod_resources(&view.pod), view.start_time));
        for (name, reading) in &of.containers {
            let Some(run) = view.containers.get(name) else { continue };
            let labels =
                container_labels(view, name).and(&[("image", &run.image), ("name", run.id.as_str())]);
            all.push(Cgroup::new(&labels, reading, of.limits(name), Some(run.started_at)));
        }
    }
    all
}

fn network(out: &mut Exposition, cgroups: &[Cgroup<'_>]) {
    let mut all = Vec::new();
    for of in cgroups {
        all.extend(of.reading.interfaces.iter().map(|one| (of.labels.and(&[("interface", &one.name)]), one)));
    }
    for (name, value) in TRAFFIC {
        let received = all.iter().map(|(labels, one)| (labels, value(&one.received)));
        out.family(&format!("container_network_receive_{name}_total"), received);
        let transmitted = all.iter().map(|(labels, one)| (labels, value(&one.transmitted)));
        out.family(&format!("container_network_transmit_{name}_total"), transmitted);
    }
}

fn disks(out: &mut Exposition, cgroups: &[Cgroup<'_>]) {
    let (mut paths, mut all) = (BTreeMap::new(), Vec::new());
    for of in cgroups {
        for (number, io) in of.reading.details().into_iter().flat_map(|details| &details.io) {
            let path = paths.entry(number).or_insert_with(|| device_path(number));
            all.push((of.labels.and(&[("device", path.as_str())]), io));
        }
    }
    for (name, value) in IO {
        out.family(&format!("container_fs_{name}_total"), all.iter().map(|(labels, io)| (labels, value(io))));
    }
}

fn pressure(out: &mut Exposition, cgroups: &[Cgroup<'_>]) {
    for (index, resource) in ["cpu", "memory", "io"].into_iter().enumerate() {
        for (kind, name) in [("some", "waiting"), ("full", "stalled")] {
            let series = cgroups.iter().filter_map(|of| {
                let stall = stall(of.reading.details()?.pressure[index].as_deref()?, kind)?;
                Some((&of.labels, Seconds(stall.total.saturating_mul(1000))))
            });
            out.family(&format!("container_pressure_{resource}_{name}_seconds_total"), series);
        }
    }
}

/// `/dev/sda` for `8:0`. What is no block device keeps its number.
fn device_path(number: &str) -> String {
    let link = std::fs::read_link(format!("/sys/dev/block/{number}")).unwrap_or_default();
    link.file_name().map_or_else(|| number.to_owned(), |name| format!("/dev/{}", name.display()))
}
