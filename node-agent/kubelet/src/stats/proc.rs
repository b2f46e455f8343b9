//! Counters in the formats of `/proc`: network interfaces, pressure stalls, and the machine's memory.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use litek8s_runtime::{Usage, UsageDetails};
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;

/// A network interface.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Interface {
    pub(super) name: String,
    pub(super) received: Traffic,
    pub(super) transmitted: Traffic,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Traffic {
    pub(super) bytes: u64,
    pub(super) packets: u64,
    pub(super) errors: u64,
    pub(super) dropped: u64,
}

/// A line of a pressure file (`Documentation/accounting/psi.rst`), as the summary has it.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Stall {
    /// In microseconds.
    pub(super) total: u64,
    avg10: f64,
    avg60: f64,
    avg300: f64,
}

/// The interfaces in the text of `/proc/net/dev`, without loopback and the node's ends of pods' links.
pub(super) fn interfaces(text: &str) -> Vec<Interface> {
    let all = text.lines().filter_map(|line| {
        let (name, numbers) = line.trim_start().split_once(':')?;
        let is_of_pod = name.strip_prefix("litek8s-").is_some_and(|rest| rest.parse::<u64>().is_ok());
        if name == "lo" || name.starts_with("veth") || is_of_pod {
            return None;
        }
        let traffic = |first: usize| {
            let mut numbers = numbers.split_ascii_whitespace().skip(first);
            let mut next = || numbers.next()?.parse::<u64>().ok();
            Some(Traffic { bytes: next()?, packets: next()?, errors: next()?, dropped: next()? })
        };
        Some(Interface { name: name.to_owned(), received: traffic(0)?, transmitted: traffic(8)? })
    });
    all.collect()
}

/// The line `some` or `full`.
pub(super) fn stall(text: &str, kind: &str) -> Option<Stall> {
    let line = text.lines().find_map(|line| line.strip_prefix(kind))?;
    let field = |key: &str| line.split(' ').find_map(|word| word.strip_prefix(key));
    let average = |key: &str| field(key)?.parse::<f64>().ok();
    let total = field("total=")?.parse().ok()?;
    Some(Stall { total, avg10: average("avg10=")?, avg60: average("avg60=")?, avg300: average("avg300=")? })
}

pub(super) fn node_interfaces() -> Vec<Interface> {
    interfaces(&read("thread-self/net/dev"))
}

/// The machine as the root cgroup.
pub(super) fn node_details() -> UsageDetails {
    let (meminfo, vmstat, mut details) = (read("meminfo"), read("vmstat"), UsageDetails::default());
    let bytes = |key: &str| number(&meminfo, key)?.checked_mul(1024);
    details.cgroup = "/".to_owned();
    (details.cache_bytes, details.mapped_bytes) = (bytes("Cached:"), bytes("Mapped:"));
    details.swap_limit_bytes = bytes("SwapTotal:");
    details.swap_bytes =
        bytes("SwapTotal:").zip(bytes("SwapFree:")).map(|(all, free)| all.saturating_sub(free));
    [details.page_faults, details.major_page_faults, details.oom_kills] =
        ["pgfault ", "pgmajfault ", "oom_kill "].map(|key| number(&vmstat, key));
    details.pressure = ["pressure/cpu", "pressure/memory", "pressure/io"]
        .map(|name| Some(read(name)).filter(|text| !text.is_empty()));
    details
}

/// This process. Its cgroup may have others, such as those of a user's session.
pub(super) fn agent_usage() -> Option<Usage> {
    let (status, cpu) =
        (read("self/status"), Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).ok()?);
    let bytes = |key: &str| number(&status, key)?.checked_mul(1024);
    let resident = bytes("VmRSS:")?;
    Some(Usage {
        cpu_nanos: cpu.as_nanos().try_into().ok()?,
        memory_bytes: resident,
        working_set_bytes: resident,
        rss_bytes: bytes("RssAnon:")?,
        pids: number(&status, "Threads:")?,
    })
}

pub(super) fn boot_time() -> Option<Timestamp> {
    Timestamp::from_second(number(&read("stat"), "btime ")?.try_into().ok()?).ok()
}

fn read(name: &str) -> String {
    std::fs::read_to_string(format!("/proc/{name}")).unwrap_or_default()
}

fn number(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(key)?.split_whitespace().next()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_links_of_pods_are_not_the_nodes_interfaces() {
        let lines =
            ["    lo", "litek8s-12", "litek8s-wg"].map(|name| format!("{name}:1 2 3 4 0 0 0 0  5 6 7 8 0\n"));
        let expected = Interface {
            name: "litek8s-wg".to_owned(),
            received: Traffic { bytes: 1, packets: 2, errors: 3, dropped: 4 },
            transmitted: Traffic { bytes: 5, packets: 6, errors: 7, dropped: 8 },
        };
        assert_eq!(interfaces(&format!("Inter-|   Receive\n{}", lines.concat())), [expected]);
    }

    #[test]
    fn an_old_kernel_has_no_full_stalls_of_the_processor() {
        let text = "some avg10=1.50 avg60=0.25 avg300=0.00 total=77\n";
        assert_eq!(stall(text, "some"), Some(Stall { total: 77, avg10: 1.5, avg60: 0.25, avg300: 0.0 }));
        assert_eq!(stall(text, "full"), None);
    }
}
