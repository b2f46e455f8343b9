//! What the node and its pods use, read from their cgroups.

mod prometheus;
mod summary;
mod volumes;

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use litek8s_podspec::MEMORY;
use litek8s_runtime::Usage;

use crate::host::Host;
use crate::machine::{self, FileSystem, Supply, unsigned};
use crate::pod::uid;
use crate::table::PodView;
pub(crate) use prometheus::{cadvisor, resource};
pub(crate) use summary::summary;
pub(crate) use volumes::VolumeSample;

/// The shortest time over which a rate of CPU use is computed, where counters that old exist.
const WINDOW: SignedDuration = SignedDuration::from_secs(5);
/// The age at which the counters of pods are read although nobody asks for them. Scrapes come a little more often.
const REFRESH: SignedDuration = SignedDuration::from_secs(18);
/// The key of the node among the IDs of containers and the UIDs of pods.
const NODE: &str = "";

/// The counters of a cgroup, and its rate of CPU use.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Reading {
    pub(crate) usage: Usage,
    /// In billionths of a core; `None` without an earlier counter.
    pub(crate) nano_cores: Option<u64>,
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
    pub(crate) node: Reading,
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
        let usage = host.runtime.stats().map_err(io::Error::other)?.node;
        Sample::new(host, time, Reading { usage, nano_cores: None }, Vec::new())
    }

    /// Blocks, for a few small files of each container.
    pub(crate) fn sample(&self, host: &Host) -> io::Result<Sample> {
        let mut earlier = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut now = Counters { time: Timestamp::now(), cpu: BTreeMap::new() };
        let time = now.time;
        let advances = time.duration_since(earlier[1].time).abs() >= WINDOW;
        let bases = if advances { &earlier[1..] } else { &earlier[..] };
        let mut read = |key: &str, usage: Usage, started_at: Option<Timestamp>| {
            now.cpu.insert(key.to_owned(), usage.cpu_nanos);
            let before = bases.iter().find_map(|base| Some((base.time, *base.cpu.get(key)?)));
            let before = before.or(started_at.map(|start| (start, 0)));
            Reading { usage, nano_cores: before.and_then(|before| rate(before, (time, usage.cpu_nanos))) }
        };
        let node = read(NODE, host.runtime.stats().map_err(io::Error::other)?.node, None);
        let pods = host.table.all().into_iter().filter_map(|view| {
            // A sandbox that ends meanwhile has no cgroups.
            let stats = view.sandbox.as_ref()?.stats().ok()?;
            let containers =
                view.containers.iter().filter(|(_, run)| run.running).filter_map(|(name, run)| {
                    Some((
                        name.clone(),
                        read(run.id.as_str(), *stats.containers.get(&run.id)?, Some(run.started_at)),
                    ))
                });
            let containers = containers.collect();
            Some(PodSample { pod: read(uid(&view.pod), stats.pod, view.start_time), containers, view })
        });
        let pods = pods.collect();
        if advances {
            earlier.swap(0, 1);
            earlier[1] = now;
        }
        Sample::new(host, time, node, pods)
    }
}

impl Sample {
    fn new(host: &Host, time: Timestamp, node: Reading, pods: Vec<PodSample>) -> io::Result<Self> {
        let capacity = unsigned(host.context.capacity.get(MEMORY));
        let memory = Supply { capacity, available: capacity.saturating_sub(node.usage.working_set_bytes) };
        Ok(Self { time, node, memory, disk: machine::file_system(&host.state_dir)?, pods })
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
