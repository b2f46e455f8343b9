//! What the node and its pods use, read from their cgroups.

mod cadvisor;
mod files;
mod fill;
mod proc;
mod prometheus;
mod summary;
mod volumes;

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use litek8s_podspec::MEMORY;
use litek8s_runtime::{ContainerId, Resources, Sandbox, Usage, UsageDetails};

use crate::host::Host;
use crate::machine::{self, FileSystem, Supply, unsigned};
use crate::pod::{qos, uid};
use crate::table::PodView;
pub(crate) use cadvisor::cadvisor;
pub(crate) use files::{FilesCache, PodFiles};
use proc::Interface;
pub(crate) use prometheus::{kubelet, resource};
pub(crate) use summary::summary;
pub(crate) use volumes::VolumeSample;

/// The shortest time over which a rate of CPU use is computed, where counters that old exist.
const WINDOW: SignedDuration = SignedDuration::from_secs(5);
/// The age at which the counters of pods are read although nobody asks for them. Scrapes come a little more often.
const REFRESH: SignedDuration = SignedDuration::from_secs(18);
/// The keys of the node, its agent and all its pods, among the IDs of containers and the UIDs of pods.
const NODE: &str = "/";
const AGENT: &str = "/agent";
const ALL_PODS: &str = "/pods";

/// How much a sample reads. Each includes the one before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// CPU, memory and threads.
    Usage,
    /// Network interfaces.
    Traffic,
    /// Every counter.
    Details,
}

/// The counters of a cgroup, and its rate of CPU use.
#[derive(Debug, Default)]
pub(crate) struct Reading {
    pub(crate) usage: Usage,
    /// In billionths of a core; `None` without an earlier counter.
    nano_cores: Option<u64>,
    details: Option<Box<UsageDetails>>,
    /// Of the node, and of a pod with a network of its own.
    interfaces: Vec<Interface>,
}

/// One pod that has a sandbox.
pub(crate) struct PodSample {
    pub(crate) view: Arc<PodView>,
    pub(crate) pod: Reading,
    /// Its running containers by name.
    pub(crate) containers: BTreeMap<String, Reading>,
}

/// The whole node at one time.
pub(crate) struct Sample {
    pub(crate) time: Timestamp,
    scope: Scope,
    node: Reading,
    agent: Option<Reading>,
    all_pods: Reading,
    pub(crate) memory: Supply,
    pub(crate) disk: FileSystem,
    pub(crate) pods: Vec<PodSample>,
}

/// CPU time in nanoseconds by cgroup, at one time.
#[derive(Debug, Clone, Default)]
struct Counters {
    time: Timestamp,
    cpu: BTreeMap<String, u64>,
}

/// Takes samples, and keeps the counters of two earlier ones that lie at least [`WINDOW`] apart.
#[derive(Debug, Default)]
pub(crate) struct Sampler(Mutex<[Counters; 2]>);

impl Sampler {
    /// A sample that may lack the pods. They are read only when their rates would otherwise cover too long a time.
    pub(crate) fn sample_node(&self, host: &Host) -> io::Result<Sample> {
        let (time, newest) =
            (Timestamp::now(), self.0.lock().unwrap_or_else(PoisonError::into_inner)[1].time);
        if time.duration_since(newest).abs() >= REFRESH {
            return self.sample(host);
        }
        Sample::of_node(host, Scope::Usage)
    }

    pub(crate) fn sample(&self, host: &Host) -> io::Result<Sample> {
        self.sample_in(Scope::Usage, host)
    }

    /// Blocks, for a few small files of each container.
    pub(crate) fn sample_in(&self, scope: Scope, host: &Host) -> io::Result<Sample> {
        let mut earlier = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut sample = Sample::of_node(host, scope)?;
        sample.pods = host.table.all().into_iter().filter_map(|view| PodSample::read(view, scope)).collect();
        sample.agent = proc::agent_usage().map(|usage| Reading { usage, ..Reading::default() });
        let mut now = Counters { time: sample.time, cpu: BTreeMap::new() };
        let time = now.time;
        let advances = time.duration_since(earlier[1].time).abs() >= WINDOW;
        let bases = if advances { &earlier[1..] } else { &earlier[..] };
        let mut add_rate = |key: &str, reading: &mut Reading, started_at: Option<Timestamp>| {
            now.cpu.insert(key.to_owned(), reading.usage.cpu_nanos);
            let before = bases.iter().find_map(|base| Some((base.time, *base.cpu.get(key)?)));
            let before = before.or(started_at.map(|start| (start, 0)));
            reading.nano_cores = before.and_then(|before| rate(before, (time, reading.usage.cpu_nanos)));
        };
        add_rate(NODE, &mut sample.node, None);
        add_rate(ALL_PODS, &mut sample.all_pods, None);
        if let Some(agent) = &mut sample.agent {
            add_rate(AGENT, agent, None);
        }
        for PodSample { view, pod, containers } in &mut sample.pods {
            add_rate(uid(&view.pod), pod, view.start_time);
            for (name, run) in &view.containers {
                if let Some(reading) = containers.get_mut(name) {
                    add_rate(run.id.as_str(), reading, Some(run.started_at));
                }
            }
        }
        if advances {
            earlier.swap(0, 1);
            earlier[1] = now;
        }
        Ok(sample)
    }
}

impl Sample {
    /// Without the agent, pods and rates.
    fn of_node(host: &Host, scope: Scope) -> io::Result<Self> {
        let (time, stats) = (Timestamp::now(), host.runtime.stats().map_err(io::Error::other)?);
        let node = Reading {
            usage: stats.node,
            nano_cores: None,
            details: (scope == Scope::Details).then(|| Box::new(proc::node_details())),
            interfaces: if scope == Scope::Usage { Vec::new() } else { proc::node_interfaces() },
        };
        let all_pods = Reading { usage: stats.pods, ..Reading::default() };
        let capacity = unsigned(host.context.capacity.get(MEMORY));
        let memory = Supply { capacity, available: capacity.saturating_sub(node.usage.working_set_bytes) };
        let disk = machine::file_system(&host.state_dir)?;
        Ok(Self { time, scope, node, agent: None, all_pods, memory, disk, pods: Vec::new() })
    }
}

impl PodSample {
    /// `None` without a sandbox, or if that ends meanwhile.
    fn read(view: Arc<PodView>, scope: Scope) -> Option<Self> {
        let sandbox = view.sandbox.as_ref()?;
        let mut pod = Reading::of(sandbox, None, scope)?;
        if scope != Scope::Usage {
            pod.interfaces = proc::interfaces(&sandbox.network_counters().unwrap_or_default());
        }
        let running = view.containers.iter().filter(|(_, run)| run.running);
        let containers = running
            .filter_map(|(name, run)| Some((name.clone(), Reading::of(sandbox, Some(&run.id), scope)?)))
            .collect();
        Some(Self { view, pod, containers })
    }

    fn limits(&self, container: &str) -> Resources {
        let container = litek8s_pod_worker::container(&self.view.pod, container);
        container.map(|container| qos::resources(&container)).unwrap_or_default()
    }
}

impl Reading {
    fn of(sandbox: &Sandbox, container: Option<&ContainerId>, scope: Scope) -> Option<Self> {
        if scope != Scope::Details {
            return Some(Self { usage: sandbox.usage(container).ok()?, ..Self::default() });
        }
        let (usage, details) = sandbox.usage_details(container).ok()?;
        Some(Self { usage, details: Some(Box::new(details)), ..Self::default() })
    }

    fn details(&self) -> Option<&UsageDetails> {
        self.details.as_deref()
    }
}

/// Billionths of a core between two (time, CPU nanoseconds). A cgroup that was made again has no rate.
fn rate((then, before): (Timestamp, u64), (now, after): (Timestamp, u64)) -> Option<u64> {
    let elapsed = u128::try_from(now.duration_since(then).as_nanos()).ok()?;
    (u128::from(after.checked_sub(before)?) * 1_000_000_000).checked_div(elapsed)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_needs_time_and_a_counter_that_has_not_gone_back() {
        let at = |second| Timestamp::from_second(second).unwrap();
        assert_eq!(rate((at(10), 1_000_000_000), (at(20), 6_000_000_000)), Some(500_000_000));
        assert_eq!(rate((at(10), 5), (at(10), 6)), None);
        assert_eq!(rate((at(20), 5), (at(10), 6)), None);
        assert_eq!(rate((at(10), 6), (at(20), 5)), None);
    }
}
