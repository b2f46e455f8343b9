//! An agent on cgroup v2: classes, limits, usage, and pods that really use up the machine's memory and process IDs.

use anyhow::{Context, Result, ensure};
use litek8s_compat::Cluster;
use serde_json::{Value, json};

use crate::containers::eviction::{self, MEMORY_PRESSURE, PID_PRESSURE, pod};
use crate::containers::{on_node, resources, run_all, usage};

#[tokio::test]
async fn pods_are_limited_measured_and_evicted_on_version_2() -> Result<()> {
    let cluster = super::cluster("cgroups").await?;
    on_node(&cluster, "test -e /sys/fs/cgroup/cgroup.controllers")?;
    cluster.kubectl.apply(&[resources::MANIFEST, usage::MANIFEST].join("\n---\n"))?;
    run_all(
        &cluster,
        &[
            ("memory limit", resources::a_container_over_its_limit_is_oom_killed),
            ("resize", resources::a_resize_changes_the_cgroup_of_a_running_container),
            ("pod-level resize", resources::a_pod_is_resized_as_a_whole_within_its_usage_and_its_node),
            ("size limit", resources::a_pod_over_its_size_limit_is_evicted),
            ("usage", usage::each_document_of_the_node_has_the_container),
            ("top", kubectl_top_has_the_memory_and_the_cpu_time),
            ("OOM group", the_oom_killer_ends_the_whole_container),
            ("classes", each_class_has_its_cgroup_weight_and_oom_score),
            ("supervisors", supervisors_are_the_last_for_the_oom_killer),
            ("pressure", only_the_pod_that_causes_a_pressure_is_evicted),
        ],
    )?;
    cluster.passed()
}

fn with_resources(mut pod: Value, resources: Value) -> Value {
    pod["spec"]["containers"][0]["resources"] = resources;
    pod
}

fn kubectl_top_has_the_memory_and_the_cpu_time(cluster: &Cluster) -> Result<()> {
    let busy = pod("busy", "dd if=/dev/zero of=/dev/shm/file bs=1M count=8; while :; do :; done & true");
    eviction::start(cluster, &[with_resources(busy, json!({"limits": {"cpu": "50m"}}))])?;
    cluster.pod("busy").wait("its usage", || {
        let row = cluster.kubectl.ok(&["top", "pod", "busy", "--no-headers"])?;
        let numbers =
            row.split_whitespace().filter_map(|word| word.trim_end_matches(['m', 'M', 'i']).parse().ok());
        ensure!(matches!(numbers.collect::<Vec<u32>>()[..], [10..=75, 8..=32]), "{row}");
        Ok(())
    })?;
    cluster.kubectl.ok(&["delete", "pod/busy", "--timeout=90s"]).map(drop)
}

/// On version 1 only the child would die, and the shell would go on.
fn the_oom_killer_ends_the_whole_container(cluster: &Cluster) -> Result<()> {
    let parent = pod("parent", "dd if=/dev/zero of=/dev/null bs=200M count=1 || true");
    let mut parent = with_resources(parent, json!({"limits": {"memory": "24Mi"}}));
    parent["spec"]["restartPolicy"] = json!("Never");
    cluster.kubectl.apply(&parent.to_string())?;
    cluster.pod("parent").await_value("{..terminated.reason} {..terminated.exitCode}", "OOMKilled 137")
}

fn each_class_has_its_cgroup_weight_and_oom_score(cluster: &Cluster) -> Result<()> {
    let classes = [
        (
            "guaranteed",
            json!({"limits": {"cpu": "500m", "memory": "32Mi"}}),
            "",
            "20\n50000 100000\n33554432\n-997\n",
        ),
        ("burstable", json!({"requests": {"cpu": "250m"}}), "/burstable", "10\nmax 100000\nmax\n999\n"),
        ("best-effort", json!({}), "/besteffort", "1\nmax 100000\nmax\n1000\n"),
    ];
    for (name, resources, parent, expected) in classes {
        eviction::start(cluster, &[with_resources(pod(name, "true"), resources)])?;
        let uid = cluster.pod(name).get("{.metadata.uid}")?;
        let script = format!(
            "cd /sys/fs/cgroup/litek8s-*/pods{parent}/pod{uid} && read pid <$(echo */cgroup.procs) \
             && cat cpu.weight cpu.max memory.max /proc/$pid/oom_score_adj"
        );
        let found = on_node(cluster, &script)?;
        ensure!(found == expected, "{name}: {found:?}");
    }
    Ok(())
}

/// The agent has its score from its systemd unit, which `make test-install` checks.
fn supervisors_are_the_last_for_the_oom_killer(cluster: &Cluster) -> Result<()> {
    let script = "for pid in $(cat /sys/fs/cgroup/litek8s-*/supervisors/cgroup.procs); do \
                  echo $(cat /proc/$pid/comm /proc/$pid/oom_score_adj); done";
    let scores = on_node(cluster, script)?;
    let count = |name: &str| scores.lines().filter(|line| line.starts_with(name)).count();
    ensure!(count("litek8s-pods ") == 1 && count("pod-") >= 3, "{scores}");
    ensure!(scores.lines().all(|line| line.ends_with(" -999")), "{scores}");
    Ok(())
}

/// The thresholds lie a little below what the machine has left, and each pod takes twice the difference.
fn only_the_pod_that_causes_a_pressure_is_evicted(cluster: &Cluster) -> Result<()> {
    let number = |script: &str| -> Result<u64> { Ok(on_node(cluster, script)?.trim().parse()?) };
    let memory = (number("awk '/MemAvailable/ { print $2 }' /proc/meminfo")? << 10) - (250 << 20);
    let capacity = number("cat /proc/sys/kernel/pid_max")?.min(number("cat /proc/sys/kernel/threads-max")?);
    let pids = capacity - number("awk -F '[ /]' '{ print $5 }' /proc/loadavg")? - 150;
    let log = tempfile::NamedTempFile::new()?;
    let _agent = eviction::restart_agent(
        cluster,
        &format!("memory.available<{memory},pid.available<{pids}"),
        log.path(),
    )?;

    for (name, script, threshold, pressure) in [
        ("memory", "dd if=/dev/zero of=/data/file bs=1M count=500", memory, MEMORY_PRESSURE),
        ("pids", "for _ in $(seq 300); do sleep infinity & done", pids, PID_PRESSURE),
    ] {
        eviction::await_pressure(cluster, pressure, "False ")?;
        // Such a pod is admitted under `MemoryPressure`.
        let mut hog = with_resources(pod(name, script), json!({"requests": {"cpu": "10m"}}));
        hog["spec"]["nodeName"] = json!("node-1");
        hog["spec"]["volumes"][0]["emptyDir"] = json!({"medium": "Memory"});
        cluster.kubectl.apply(&hog.to_string())?;
        eviction::await_eviction(cluster, name, &format!("{name}. Threshold quantity: {threshold},"))
            .context(name)?;
        eviction::await_pressure(cluster, pressure, "True NoSchedule")?;
    }
    cluster.pod("measured").await_value("{.status.phase} {..restartCount}", "Running 0")?;
    let evicted = eviction::evicted(log.path())?;
    ensure!(evicted == ["memory", "pids"], "{evicted:?}");
    Ok(())
}
