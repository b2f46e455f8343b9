//! Containers that write or fork without end stay within their pod's limits.

use std::fs::File;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Background, Cluster, Workload};
use serde_json::json;

use super::eviction::{pod, start};
use super::on_node;

/// The size at which a log is rotated.
const LOG_BYTES: u64 = 10 << 20;

/// Starts a pod that runs its script once it has the file `/tmp/go`.
fn start_waiting<'a>(cluster: &'a Cluster, name: &'a str, script: &str) -> Result<Workload<'a>> {
    let mut waiting =
        pod(name, &format!("(set +e; until [ -e /tmp/go ]; do sleep 0.1; done; {script}) & true"));
    waiting["spec"]["containers"][0]["resources"] =
        json!({"limits": {"cpu": "500m"}, "requests": {"cpu": "0"}});
    start(cluster, &[waiting])?;
    Ok(cluster.pod(name))
}

/// The number and the size of each file of a pod's log. The current file has the number 0.
fn log_files(cluster: &Cluster, name: &str) -> Result<Vec<(u32, u64)>> {
    let listed = on_node(cluster, &format!("cd /var/log/pods/default_{name}_*/main && stat -c '%n %s' *"))?;
    let file = |line: &str| {
        let (name, size) = line.split_once(' ').context("no size")?;
        Ok((name.strip_prefix("0.log.").map_or(Ok(0), str::parse)?, size.parse()?))
    };
    listed.lines().map(file).collect()
}

/// kubernetes/kubernetes#115701. The lines fill less than five files, so even a slow client can get them all.
pub(super) fn following_a_log_over_rotations_gives_each_line_once(cluster: &Cluster) -> Result<()> {
    const LINES: u32 = 500_000;
    let counter = start_waiting(cluster, "counter", &format!("seq {LINES}; echo end"))?;
    let printed = tempfile::NamedTempFile::new()?;
    let mut follow = cluster.kubectl.command(&["logs", "counter", "--follow"]);
    follow.stdout(File::create(printed.path())?);
    let _following = Background::start(follow)?;
    let await_last = |line: &str| {
        counter.wait(line, || {
            let text = std::fs::read_to_string(printed.path())?;
            ensure!(text.ends_with(line), "the last line is {:?}", text.lines().last());
            Ok(text)
        })
    };
    await_last("done\n")?;
    counter.shell("touch /tmp/go")?;
    let followed = await_last("end\n")?;

    let expected =
        ["done".into()].into_iter().chain((1..=LINES).map(|n| n.to_string())).chain(["end".into()]);
    let wrong = followed.lines().zip(expected).find(|(line, expected)| line != expected);
    ensure!(wrong.is_none() && followed.matches("end").count() == 1, "{wrong:?}");
    let files = log_files(cluster, "counter")?;
    ensure!(files.len() == 3, "{files:?}");
    Ok(())
}

pub(super) fn a_log_flood_fills_five_files(cluster: &Cluster) -> Result<()> {
    let flood = start_waiting(cluster, "flood", "yes $(printf %01000d 0)")?;
    flood.shell("touch /tmp/go")?;
    let files = flood.wait("six rotations", || {
        let files = log_files(cluster, "flood")?;
        // For a moment, a rotation leaves no current file.
        ensure!(files.len() == 5 && files.iter().any(|(number, _)| *number >= 6), "{files:?}");
        Ok(files)
    })?;
    ensure!(files.iter().all(|(_, size)| *size <= LOG_BYTES), "{files:?}");
    let last = flood.logs(&["--tail=2"])?;
    ensure!(last == format!("{:01000}\n", 0).repeat(2), "{last}");
    start(cluster, &[pod("beside-flood", "true")])?;
    cluster.kubectl.ok(&["delete", "pod/flood", "--timeout=90s"]).map(drop)
}

/// The pod's limit is thousands of processes; here it is lowered once it has been checked. `long` reaches the real one.
pub(super) fn endless_forks_stop_at_a_lowered_limit(cluster: &Cluster) -> Result<()> {
    endless_forks_stop_at_the_limit(cluster, Some(200))
}

pub(super) fn endless_forks_stop_at_the_limit(cluster: &Cluster, lowered: Option<u64>) -> Result<()> {
    // A shell ends when a fork fails, and that makes room for the next.
    let forks =
        start_waiting(cluster, "forks", "while :; do (while :; do sleep infinity & done); sleep 1; done")?;
    let uid = forks.get("{.metadata.uid}")?;
    let cgroup = on_node(cluster, &format!("find /sys/fs/cgroup -path '*/pod{uid}/pids.max' -printf %h"))?;
    let number =
        |file: &str| -> Result<u64> { Ok(on_node(cluster, &format!("cat {file}"))?.trim().parse()?) };
    let machine = number("/proc/sys/kernel/pid_max")?.min(number("/proc/sys/kernel/threads-max")?);
    let (limit, current) = (number(&format!("{cgroup}/pids.max"))?, format!("{cgroup}/pids.current"));
    // Without the limit, the script would take the machine's process IDs.
    ensure!(limit == (machine / 8).max(1024) && number(&current)? > 0, "{cgroup} has the limit {limit}");
    let limit = lowered.unwrap_or(limit);
    if lowered.is_some() {
        on_node(cluster, &format!("echo {limit} >{cgroup}/pids.max"))?;
    }

    forks.shell("touch /tmp/go")?;
    forks.wait("its forks to fail at the limit", || {
        let (log, count) = (forks.logs(&[])?, number(&current)?);
        ensure!(log.contains("can't fork") && (limit - 10..=limit).contains(&count), "{count}: {log}");
        Ok(())
    })?;
    start(cluster, &[pod("beside-forks", "for _ in $(seq 50); do sleep infinity & done")])?;
    cluster.kubectl.ok(&["delete", "pod/forks", "--timeout=90s"])?;
    forks.wait("its cgroup to be gone", || on_node(cluster, &format!("test ! -e {cgroup}"))).map(drop)
}
