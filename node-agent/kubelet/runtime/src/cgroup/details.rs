//! The counters of a cgroup that only monitoring reads. What the kernel does not count is `None` or empty.

use std::collections::BTreeMap;

use super::Cgroup;
use super::usage::value;
use crate::Usage;
use crate::error::Result;

/// `USER_HZ` is 100 on every architecture.
const NANOS_PER_TICK: u64 = 10_000_000;

/// The counters of a cgroup beyond its [`Usage`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UsageDetails {
    /// The cgroup's path.
    pub cgroup: String,
    /// CPU time in user mode.
    pub user_nanos: Option<u64>,
    /// CPU time in the kernel.
    pub system_nanos: Option<u64>,
    /// The periods of the CPU quota in which it ran.
    pub periods: Option<u64>,
    /// Those in which it used the quota up.
    pub throttled_periods: Option<u64>,
    /// The time for which it then waited.
    pub throttled_nanos: Option<u64>,
    /// The page cache, with tmpfs.
    pub cache_bytes: Option<u64>,
    /// The part of it that is mapped.
    pub mapped_bytes: Option<u64>,
    /// Swap in use.
    pub swap_bytes: Option<u64>,
    /// The most swap that it may use, which only version 2 limits.
    pub swap_limit_bytes: Option<u64>,
    /// All page faults.
    pub page_faults: Option<u64>,
    /// Those that read from a disk.
    pub major_page_faults: Option<u64>,
    /// The processes that the OOM killer has ended.
    pub oom_kills: Option<u64>,
    /// By the `MAJOR:MINOR` of a block device.
    pub io: BTreeMap<String, DeviceIo>,
    /// The text of `cpu.pressure`, `memory.pressure` and `io.pressure`, which only version 2 has.
    pub pressure: [Option<String>; 3],
}

/// What a cgroup has read from and written to one block device.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DeviceIo {
    /// Read operations.
    pub reads: u64,
    /// Write operations.
    pub writes: u64,
    /// Bytes read.
    pub read_bytes: u64,
    /// Bytes written.
    pub written_bytes: u64,
}

impl Cgroup {
    pub(crate) fn details(&self) -> Result<(Usage, UsageDetails)> {
        // The most expensive file, so it is read once for both.
        let memory = self.read("memory.stat")?;
        let read = |name: &str| self.read(name).unwrap_or_default();
        let details = if self.is_v2() { of_v2(&memory, read) } else { of_v1(&memory, read) };
        Ok((self.usage_with(&memory)?, UsageDetails { cgroup: self.path.clone(), ..details }))
    }
}

fn of_v2(memory: &str, read: impl Fn(&str) -> String) -> UsageDetails {
    let cpu = read("cpu.stat");
    let nanos = |key| Some(value(&cpu, key)?.saturating_mul(1000));
    // `8:0 rbytes=1 wbytes=2 rios=3 wios=4 …`
    let device = |line: &str| {
        let count = |key: &str| line.split(' ').find_map(|word| word.strip_prefix(key)?.parse().ok());
        let io = DeviceIo {
            reads: count("rios=")?,
            writes: count("wios=")?,
            read_bytes: count("rbytes=")?,
            written_bytes: count("wbytes=")?,
        };
        Some((line.split(' ').next()?.to_owned(), io))
    };
    UsageDetails {
        cgroup: String::new(),
        user_nanos: nanos("user_usec"),
        system_nanos: nanos("system_usec"),
        periods: value(&cpu, "nr_periods"),
        throttled_periods: value(&cpu, "nr_throttled"),
        throttled_nanos: nanos("throttled_usec"),
        cache_bytes: value(memory, "file"),
        mapped_bytes: value(memory, "file_mapped"),
        swap_bytes: read("memory.swap.current").trim().parse().ok(),
        swap_limit_bytes: read("memory.swap.max").trim().parse().ok(),
        page_faults: value(memory, "pgfault"),
        major_page_faults: value(memory, "pgmajfault"),
        oom_kills: value(&read("memory.events"), "oom_kill"),
        io: read("io.stat").lines().filter_map(device).collect(),
        pressure: ["cpu.pressure", "memory.pressure", "io.pressure"]
            .map(|name| Some(read(name)).filter(|text| !text.is_empty())),
    }
}

fn of_v1(memory: &str, read: impl Fn(&str) -> String) -> UsageDetails {
    let (cpu, ticks) = (read("cpu.stat"), read("cpuacct.stat"));
    let nanos = |key| Some(value(&ticks, key)?.saturating_mul(NANOS_PER_TICK));
    // `8:0 Read 1`, `8:0 Write 2`, …
    let bytes = read("blkio.throttle.io_service_bytes_recursive");
    let devices: Vec<&str> = bytes.lines().filter_map(|line| Some(line.split_once(" Read ")?.0)).collect();
    let operations =
        if devices.is_empty() { String::new() } else { read("blkio.throttle.io_serviced_recursive") };
    let io = devices.into_iter().filter_map(|device| {
        let (read, write) = (format!("{device} Read"), format!("{device} Write"));
        let io = DeviceIo {
            reads: value(&operations, &read)?,
            writes: value(&operations, &write)?,
            read_bytes: value(&bytes, &read)?,
            written_bytes: value(&bytes, &write)?,
        };
        Some((device.to_owned(), io))
    });
    UsageDetails {
        user_nanos: nanos("user"),
        system_nanos: nanos("system"),
        periods: value(&cpu, "nr_periods"),
        throttled_periods: value(&cpu, "nr_throttled"),
        throttled_nanos: value(&cpu, "throttled_time"),
        cache_bytes: value(memory, "total_cache"),
        mapped_bytes: value(memory, "total_mapped_file"),
        swap_bytes: value(memory, "total_swap"),
        page_faults: value(memory, "total_pgfault"),
        major_page_faults: value(memory, "total_pgmajfault"),
        oom_kills: value(&read("memory.oom_control"), "oom_kill"),
        io: io.collect(),
        ..UsageDetails::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(all: &[(&str, &str)]) -> impl Fn(&str) -> String {
        move |name| all.iter().find(|file| file.0 == name).map_or("", |file| file.1).to_owned()
    }

    #[test]
    fn both_versions_give_the_same_units() {
        let v1 = files(&[
            ("cpu.stat", "nr_periods 9\nnr_throttled 4\nthrottled_time 7000\n"),
            ("cpuacct.stat", "user 2\nsystem 1\n"),
            ("blkio.throttle.io_service_bytes_recursive", "8:0 Read 512\n8:0 Write 4096\nTotal 4608\n"),
            ("blkio.throttle.io_serviced_recursive", "8:0 Read 1\n8:0 Write 2\n8:0 Total 3\nTotal 3\n"),
        ]);
        let v2 = files(&[
            (
                "cpu.stat",
                "user_usec 20000\nsystem_usec 10000\nnr_periods 9\nnr_throttled 4\nthrottled_usec 7\n",
            ),
            ("io.stat", "7:0 \n8:0 rbytes=512 wbytes=4096 rios=1 wios=2 dbytes=0 dios=0\n"),
        ]);
        let details = of_v2("file_mapped 3\nfile 8\n", v2);
        assert_eq!(details, of_v1("cache 1\ntotal_cache 8\ntotal_mapped_file 3\n", v1));
        assert_eq!((details.user_nanos, details.cache_bytes), (Some(20_000_000), Some(8)));
        assert_eq!(details.io["8:0"], DeviceIo { reads: 1, writes: 2, read_bytes: 512, written_bytes: 4096 });
    }

    #[test]
    fn what_the_kernel_does_not_count_has_no_value() {
        assert_eq!(of_v1("", files(&[])), UsageDetails::default());
        assert_eq!(of_v2("", files(&[])), UsageDetails::default());
    }
}
