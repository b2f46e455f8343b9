//! The shutdown of a machine with configured grace periods, and `agent --cleanup`.
//! A script stands in for `systemctl`, and a socket for systemd.

use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixDatagram;

use anyhow::{Result, ensure};
use litek8s_compat::{Background, Cluster};
use litek8s_lab::{Role, Runtime};
use serde_json::json;

use super::{NODE, on_node};

const CRITICAL_SECONDS: u32 = 10;

#[tokio::test]
async fn pods_get_the_configured_grace_period_and_no_more() -> Result<()> {
    shuts_down("shutdown", 10, 2).await
}

#[tokio::test]
async fn a_cleanup_stops_pods_as_a_shutdown_does() -> Result<()> {
    let cluster = Cluster::with_pods("cleanupstop", 1, Runtime::Auto, &["busybox"]).await?;
    let container = |name: &str, on_signal: &str| {
        let script = format!(
            "trap '{on_signal}; echo {name} >>/out/stops; exit' TERM; touch /up; sleep infinity & wait"
        );
        json!({"name": name, "image": "localhost/busybox:debian", "command": ["sh", "-c", script],
            "volumeMounts": [{"name": "out", "mountPath": "/out"}]})
    };
    let (mut database, mut sidecar) = (container("database", "sleep 1"), container("sidecar", "true"));
    database["lifecycle"] = json!({"preStop": {"exec": {"command": ["sh", "-c", "echo hook >>/out/stops"]}}});
    sidecar["restartPolicy"] = json!("Always");
    let pods = [
        ("database", json!({"containers": [database], "initContainers": [sidecar]})),
        ("stubborn", json!({"containers": [container("stubborn", "sleep 40")]})),
        (
            "critical",
            json!({"containers": [container("critical", "true")], "priorityClassName": "system-node-critical"}),
        ),
    ];
    for (name, mut spec) in pods.clone() {
        spec["terminationGracePeriodSeconds"] = json!(600);
        spec["volumes"] =
            json!([{"name": "out", "hostPath": {"path": "/var/log/out", "type": "DirectoryOrCreate"}}]);
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
        cluster.kubectl.apply(&pod.to_string())?;
    }
    pods.iter().try_for_each(|(name, _)| cluster.pod(name).await_output("ls /up", "/up\n"))?;

    cluster.lab.kill(Role::Agent, &NODE)?;
    let (program, state) = (cluster.program().display(), cluster.lab.state_dir(&NODE));
    let cleanup =
        format!("{program} agent --cleanup --shutdown-grace-period=10s --state-dir {}", state.display());
    let stops = on_node(&cluster, &format!("{cleanup} >&2 && cat /var/log/out/stops"))?;
    ensure!(stops == "hook\ndatabase\nsidecar\ncritical\n", "{stops:?}");
    ensure!(!state.join("sandboxes").exists(), "a pod is left");
    cluster.passed()
}

mod long {
    #[tokio::test]
    async fn a_database_gets_more_than_the_default_grace_period() -> anyhow::Result<()> {
        super::shuts_down("shutdownlong", 65, 55).await
    }
}

/// Ordinary pods get `seconds`, and the database needs `needed` of them.
async fn shuts_down(name: &str, seconds: u32, needed: u32) -> Result<()> {
    let cluster = Cluster::with_pods(name, 1, Runtime::Auto, &["busybox"]).await?;
    // The stubborn pod would be allowed to write its line by the default period, and by its own.
    let pods =
        [("database", needed, ""), ("stubborn", seconds + 25, ""), ("critical", 0, "system-node-critical")];
    for (name, delay, class) in pods {
        let script = format!(
            "trap 'sleep {delay}; echo {name} >>/out/stops; exit' TERM; touch /up; sleep infinity & wait"
        );
        let container = json!({"name": "main", "image": "localhost/busybox:debian", "command": ["sh", "-c", script],
            "volumeMounts": [{"name": "out", "mountPath": "/out"}]});
        let volume =
            json!({"name": "out", "hostPath": {"path": "/var/log/out", "type": "DirectoryOrCreate"}});
        let spec = json!({"terminationGracePeriodSeconds": 600, "priorityClassName": class,
            "containers": [container], "volumes": [volume]});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
        cluster.kubectl.apply(&pod.to_string())?;
    }
    let await_pods =
        || pods.iter().try_for_each(|(name, ..)| cluster.pod(name).await_output("ls /up", "/up\n"));
    await_pods()?;

    let files = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let [systemctl, kubelet] = ["systemctl", "kubelet.yaml"].map(|name| files.path().join(name));
    std::fs::write(&systemctl, "#!/bin/sh\necho stopping\n")?;
    std::fs::set_permissions(&systemctl, std::fs::Permissions::from_mode(0o755))?;
    let total = seconds + CRITICAL_SECONDS;
    std::fs::write(
        &kubelet,
        format!("shutdownGracePeriod: {total}s\nshutdownGracePeriodCriticalPods: {CRITICAL_SECONDS}s\n"),
    )?;
    // The path of a socket is short.
    let sockets = tempfile::tempdir()?;
    let socket = sockets.path().join("notify");
    let systemd = UnixDatagram::bind(&socket)?;
    systemd.set_read_timeout(Some(std::time::Duration::from_secs(60)))?;
    let receive = |prefix: &str| {
        let mut buffer = [0; 4096];
        for _ in 0..100 {
            let length = systemd.recv(&mut buffer)?;
            if let Some(value) = std::str::from_utf8(&buffer[..length])?.strip_prefix(prefix) {
                return Ok(value.trim_end().to_owned());
            }
        }
        anyhow::bail!("systemd did not get {prefix}")
    };

    let pid = cluster.lab.process(Role::Agent, &NODE)?.running.pid;
    let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline"))?;
    cluster.lab.kill(Role::Agent, &NODE)?;
    let mut command = cluster.lab.exec(&NODE, "env");
    command.arg(format!("PATH={}:{}", files.path().display(), std::env::var("PATH")?));
    command.arg(format!("NOTIFY_SOCKET={}", socket.display())).args(line.split_terminator('\0'));
    command.arg(format!("--kubelet-arg=config={}", kubelet.display()));
    let agent = Background::start(command)?;
    receive("READY=")?;
    await_pods()?;
    agent.terminate_within(std::time::Duration::from_secs((total + 60).into()))?;

    let stops = on_node(&cluster, "cat /var/log/out/stops")?;
    ensure!(stops == "database\ncritical\n", "{stops:?}");
    let extension = receive("EXTEND_TIMEOUT_USEC=")?.parse::<u64>()? / 1_000_000;
    ensure!(extension == u64::from(total) + 62, "systemd was asked for {extension} s");
    cluster.passed()
}
