//! The machine on which the figures were measured; without it, they cannot be compared.

use std::fs;

use serde::Serialize;

/// Properties of the machine that affect the figures.
#[derive(Debug, Serialize)]
pub(crate) struct Machine {
    /// Model name of the first processor.
    cpu: String,
    /// Processors online.
    cores: usize,
    /// Memory in MiB.
    memory_mib: u64,
    /// Kernel version.
    kernel: String,
    /// One-minute load average when the run began: the machines are shared.
    load: f64,
}

impl Machine {
    /// Reads them from `/proc`.
    pub(crate) fn read() -> Self {
        Self {
            cpu: field("/proc/cpuinfo", "model name").unwrap_or_else(|| "unknown".into()),
            cores: std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
            memory_mib: field("/proc/meminfo", "MemTotal")
                .and_then(|line| line.split_whitespace().next().and_then(|kib| kib.parse::<u64>().ok()))
                .map_or(0, |kib| kib / 1024),
            kernel: release(&first_word("/proc/sys/kernel/osrelease")),
            load: first_word("/proc/loadavg").parse().unwrap_or_default(),
        }
    }
}

/// The version in a kernel's release string, without the distributor's suffix.
fn release(text: &str) -> String {
    text.split('-').next().unwrap_or(text).to_owned()
}

fn field(path: &str, name: &str) -> Option<String> {
    let text = fs::read_to_string(path).ok()?;
    let line = text.lines().find(|line| line.starts_with(name))?;
    line.split_once(':').map(|(_, value)| value.trim().to_owned())
}

fn first_word(path: &str) -> String {
    let text = fs::read_to_string(path).unwrap_or_default();
    text.split_whitespace().next().unwrap_or("unknown").to_owned()
}

/// A note on the disk of the temporary directory, on which durable writes depend: the median of 50 syncs.
///
/// # Errors
/// When a file cannot be written there.
pub(crate) fn disk_note() -> std::io::Result<String> {
    use std::io::Write as _;
    let path = std::env::temp_dir().join(format!("litek8s-bench-{}", std::process::id()));
    let mut file = fs::File::create(&path)?;
    let mut times = Vec::new();
    for _ in 0..50 {
        let begin = std::time::Instant::now();
        file.write_all(&[1; 4096])?;
        file.sync_data()?;
        times.push(begin.elapsed());
    }
    fs::remove_file(&path)?;
    times.sort_unstable();
    Ok(format!("The disk syncs 4 KiB in {} µs.", times[times.len() / 2].as_micros()))
}
