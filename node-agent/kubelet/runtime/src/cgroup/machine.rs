//! The limits of a node that runs in a container, such as those of `docker run --memory` and `--cpus`. They are set on
//! the root of its cgroups, while `/proc` describes the container's host. Nothing here writes a limit.

use super::Cgroup;
use super::usage::{machine_usage, value};
use crate::Usage;
use crate::error::Result;

/// What a node may use of its host. `None` is all of it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MachineLimits {
    /// Only a limit below the host's memory.
    pub memory_bytes: Option<u64>,
    /// The CPU quota, in thousandths of a core.
    pub cpu_millis: Option<u64>,
    /// The number of threads.
    pub pids: Option<u64>,
}

impl MachineLimits {
    /// The root cgroup of a whole machine has no limits: it lacks the files, or they say so.
    pub(crate) fn read(root: &Cgroup) -> Self {
        let meminfo = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
        Self::parse(|name| root.read(name).ok(), &meminfo)
    }

    fn parse(read: impl Fn(&str) -> Option<String>, meminfo: &str) -> Self {
        let number = |name: &str| read(name)?.trim().parse::<u64>().ok();
        let of_host = value(meminfo, "MemTotal:").unwrap_or_default().saturating_mul(1024);
        let memory = number("memory.max").or_else(|| number("memory.limit_in_bytes"));
        Self {
            memory_bytes: memory.filter(|limit| *limit < of_host),
            cpu_millis: cpu_quota(&read),
            pids: number("pids.max"),
        }
    }

    /// What the node uses: its own share of a limited resource, and otherwise what the whole host uses.
    pub(crate) fn usage(self, root: &Cgroup) -> Result<Usage> {
        let of_host = machine_usage()?;
        if self == Self::default() {
            return Ok(of_host);
        }
        let own = root.usage()?;
        let choose = |limit: Option<u64>| if limit.is_some() { &own } else { &of_host };
        let memory = choose(self.memory_bytes);
        Ok(Usage {
            cpu_nanos: choose(self.cpu_millis).cpu_nanos,
            memory_bytes: memory.memory_bytes,
            working_set_bytes: memory.working_set_bytes,
            rss_bytes: memory.rss_bytes,
            pids: choose(self.pids).pids,
        })
    }
}

/// In thousandths of a core. Without a quota, version 2 has `max`, and version 1 has `-1`.
pub(super) fn cpu_quota(read: impl Fn(&str) -> Option<String>) -> Option<u64> {
    let of_version_1 = || Some(format!("{} {}", read("cpu.cfs_quota_us")?, read("cpu.cfs_period_us")?));
    let text = read("cpu.max").or_else(of_version_1)?;
    let mut numbers = text.split_whitespace().map(|word| word.parse::<u64>().ok());
    let (quota, period) = (numbers.next()??, numbers.next()??);
    quota.saturating_mul(1000).checked_div(period)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(files: &[(&str, &str)]) -> MachineLimits {
        let read =
            |name: &str| files.iter().find(|(file, _)| *file == name).map(|(_, text)| format!("{text}\n"));
        MachineLimits::parse(read, "MemTotal:        4194304 kB\n")
    }

    #[test]
    fn the_limits_of_a_container_are_read_on_both_versions() {
        let limited = MachineLimits { memory_bytes: Some(1 << 30), cpu_millis: Some(1500), pids: Some(2048) };
        let (memory, pids) = ("1073741824", ("pids.max", "2048"));
        assert_eq!(limits(&[("memory.max", memory), ("cpu.max", "150000 100000"), pids]), limited);
        let (quota, period) = (("cpu.cfs_quota_us", "75000"), ("cpu.cfs_period_us", "50000"));
        assert_eq!(limits(&[("memory.limit_in_bytes", memory), quota, period, pids]), limited);
    }

    #[test]
    fn a_whole_machine_has_no_limits() {
        let version_1 = [
            ("memory.limit_in_bytes", "9223372036854771712"),
            ("cpu.cfs_quota_us", "-1"),
            ("cpu.cfs_period_us", "100000"),
        ];
        let version_2 = [("memory.max", "max"), ("cpu.max", "max 100000"), ("pids.max", "max")];
        for files in [&[][..], &version_1[..], &version_2[..]] {
            assert_eq!(limits(files), MachineLimits::default(), "{files:?}");
        }
    }
}
