//! Pods that cannot run say why, harm no other pod, and start once their cause is gone.

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, eventually, tool};
use litek8s_lab::Runtime;

use super::{NODE, bad_images, floods, on_node, run_all};
use crate::dev_cluster::dev;

const NAME: &str = "badpods";
const WAITING: &str = "{.status.phase} {..waiting.reason}";

/// The registry `localhost` is the node itself, where nothing listens.
const MANIFEST: &str = r#"
apiVersion: v1
kind: List
items:
  - apiVersion: v1
    kind: Pod
    metadata: {name: no-image}
    spec: {containers: [{name: main, image: "localhost/nginx:debian"}]}
  - apiVersion: v1
    kind: Pod
    metadata: {name: never-pull}
    spec: {containers: [{name: main, image: "localhost/absent:1", imagePullPolicy: Never}]}
  - apiVersion: v1
    kind: Pod
    metadata: {name: bad-name}
    spec: {containers: [{name: main, image: "localhost/UPPER::case"}]}
  - apiVersion: v1
    kind: Pod
    metadata: {name: no-volume}
    spec:
      containers:
        - {name: main, image: "localhost/busybox:debian", command: [cat, /late/key], volumeMounts: [{name: late, mountPath: /late}]}
      volumes: [{name: late, configMap: {name: late}}]
      restartPolicy: Never
  - apiVersion: v1
    kind: Pod
    metadata: {name: no-variable}
    spec:
      containers:
        - {name: main, image: "localhost/busybox:debian", command: [echo, -n, $(key)], envFrom: [{configMapRef: {name: late}}]}
      restartPolicy: Never
  - apiVersion: v1
    kind: Pod
    metadata: {name: no-program}
    spec:
      containers: [{name: main, image: "localhost/busybox:debian", command: [no-such-program]}]
      restartPolicy: Never
  - apiVersion: v1
    kind: Pod
    metadata: {name: fc}
    spec:
      containers: [{name: main, image: "localhost/busybox:debian", volumeMounts: [{name: disk, mountPath: /disk}]}]
      volumes: [{name: disk, fc: {wwids: [disk]}}]
  - apiVersion: v1
    kind: Pod
    metadata: {name: apparmor}
    spec:
      securityContext: {appArmorProfile: {type: Localhost, localhostProfile: strict}}
      containers: [{name: main, image: "localhost/busybox:debian"}]
  - apiVersion: v1
    kind: Pod
    metadata: {name: gpu}
    spec: {containers: [{name: main, image: "localhost/busybox:debian", resources: {limits: {example.com/gpu: 1}}}]}
  - apiVersion: v1
    kind: Pod
    metadata: {name: bystander}
    spec:
      containers:
        - name: main
          image: localhost/busybox:debian
          command: [sh, -c, 'trap exit TERM; httpd -h /etc; echo serving; sleep infinity & wait']
          readinessProbe: {httpGet: {port: 80, path: /passwd}, periodSeconds: 1, timeoutSeconds: 30, failureThreshold: 1}
"#;

#[tokio::test]
async fn a_pod_that_cannot_run_says_why() -> Result<()> {
    let cluster = Cluster::with_pods(NAME, 1, Runtime::Auto, &["busybox"]).await?;
    let _registry = bad_images::start_registry(&cluster)?;
    cluster.kubectl.apply(MANIFEST)?;
    cluster.pod("bystander").await_ready()?;
    run_all(
        &cluster,
        &[
            ("ConfigMap", a_missing_config_map_holds_its_pods_until_it_comes),
            ("program", a_missing_program_is_a_start_error),
            ("features", a_missing_feature_is_refused_by_name),
            ("image", a_missing_image_holds_its_pod_until_it_is_loaded),
            ("bad images", bad_images::each_bad_image_is_refused_with_its_cause),
            ("links", bad_images::links_to_the_node_stay_inside_the_container),
            ("stalled pull", bad_images::a_stalled_pull_holds_up_no_other_and_ends_with_its_pod),
            ("log rotation", floods::following_a_log_over_rotations_gives_each_line_once),
            ("log flood", floods::a_log_flood_fills_five_files),
            ("forks", floods::endless_forks_stop_at_a_lowered_limit),
            ("bystander", the_bystander_was_never_disturbed),
            ("deletion", deleted_pods_leave_nothing),
            ("remains of images", bad_images::nothing_of_them_is_on_the_node),
        ],
    )?;
    cluster.passed()
}

fn a_missing_config_map_holds_its_pods_until_it_comes(cluster: &Cluster) -> Result<()> {
    let (volume, variable) = (cluster.pod("no-volume"), cluster.pod("no-variable"));
    volume.await_event("FailedMount", r#"configmap "late" not found"#)?;
    volume.await_value(WAITING, "Pending ContainerCreating")?;
    variable.await_event("Failed", r#"configmap "late" not found"#)?;
    variable.await_value(WAITING, "Pending CreateContainerConfigError")?;
    cluster.kubectl.ok(&["create", "configmap", "late", "--from-literal=key=here"])?;
    for pod in [volume, variable] {
        pod.await_value("{.status.phase}", "Succeeded")?;
        let log = pod.logs(&[])?;
        ensure!(log == "here", "{log:?}");
    }
    Ok(())
}

fn a_missing_program_is_a_start_error(cluster: &Cluster) -> Result<()> {
    let pod = cluster.pod("no-program");
    pod.await_value(
        "{.status.phase} {..terminated.reason} {..terminated.exitCode}",
        "Failed StartError 128",
    )?;
    let message = pod.get("{..terminated.message}")?;
    ensure!(message.contains("no-such-program"), "{message}");
    Ok(())
}

fn a_missing_feature_is_refused_by_name(cluster: &Cluster) -> Result<()> {
    let windows = r#"--overrides={"spec": {"os": {"name": "windows"}}}"#;
    cluster.kubectl.ok(&["run", "windows", "--image=localhost/busybox:debian", windows])?;
    cluster.pod("windows").await_value("{.status.phase} {.status.reason}", "Failed PodOSNotSupported")?;
    for (name, reason, feature) in [
        ("fc", "UnsupportedFeature", "the volume type fc"),
        ("apparmor", "AppArmor", "Cannot enforce AppArmor"),
    ] {
        let pod = cluster.pod(name);
        pod.await_event(reason, feature)?;
        pod.await_value("{.status.phase} {.status.reason}{..containerID}", &format!("Pending {reason}"))?;
        let message = pod.get("{.status.message}")?;
        ensure!(message.contains(feature), "{message}");
    }
    cluster.pod("gpu").await_event("FailedScheduling", "Insufficient example.com/gpu")
}

fn a_missing_image_holds_its_pod_until_it_is_loaded(cluster: &Cluster) -> Result<()> {
    cluster.pod("never-pull").await_value(WAITING, "Pending ErrImageNeverPull")?;
    cluster.pod("bad-name").await_value(WAITING, "Pending InvalidImageName")?;
    let pod = cluster.pod("no-image");
    pod.await_event("Failed", r#"Failed to pull image "localhost/nginx:debian""#)?;
    pod.await_value(WAITING, "Pending ImagePullBackOff")?;

    let whole = tool("images/nginx.tar")?;
    let half = tempfile::NamedTempFile::new()?;
    let content = std::fs::read(&whole)?;
    std::fs::write(half.path(), &content[..content.len() / 2])?;
    let refused = dev(NAME, &["load", &half.path().display().to_string()])?;
    ensure!(!refused.status.success() && refused.stderr.starts_with(b"litek8s: node-1: "), "{refused:?}");

    let loaded = dev(NAME, &["load", &whole.display().to_string()])?;
    ensure!(String::from_utf8_lossy(&loaded.stdout).contains("localhost/nginx:debian"), "{loaded:?}");
    pod.await_ready()
}

fn the_bystander_was_never_disturbed(cluster: &Cluster) -> Result<()> {
    let pod = cluster.pod("bystander");
    let state = pod.get("{.status.phase} {..ready} {..restartCount}")?;
    ensure!(state == "Running true 0" && pod.logs(&[])? == "serving\n", "{state}");
    // Its probe may fail before httpd listens, and then with a refused connection only.
    let warnings = "--field-selector=involvedObject.name=bystander,type=Warning";
    let template = r#"jsonpath={range .items[*]}{.message}{"\n"}{end}"#;
    let messages = cluster.kubectl.ok(&["get", "events", warnings, "-o", template])?;
    ensure!(messages.lines().all(|line| line.to_lowercase().contains("connection refused")), "{messages}");
    pod.await_output("seq 3 | wc -l", "3\n")
}

fn deleted_pods_leave_nothing(cluster: &Cluster) -> Result<()> {
    let state = cluster.lab.state_dir(&NODE).display().to_string();
    let inventory = format!(
        "find {state}/pods {state}/projected {state}/sandboxes /var/log/pods /var/log/containers -mindepth 1 -maxdepth 1
         find /sys/fs/cgroup -name 'pod*-*'; grep -F -e {state}/pods/ -e {state}/sandboxes/ /proc/mounts
         ip -o link show type veth | grep ': litek8s-[0-9]'; true"
    );
    let running = on_node(cluster, &inventory)?;
    for kind in ["/projected/", "/sandboxes/", "/var/log/pods/", "/sys/fs/cgroup/", " link/ether "] {
        ensure!(running.contains(kind), "no {kind} in {running}");
    }
    cluster.kubectl.ok(&["delete", "pods", "--all", "--timeout=90s"])?;
    eventually("nothing to be left", || {
        let left = on_node(cluster, &inventory)?;
        ensure!(left.is_empty(), "{left}");
        Ok(())
    })
}

#[tokio::test]
async fn a_node_without_a_runtime_gets_no_pods_and_says_why() -> Result<()> {
    let cluster = Cluster::up("noruntime", 1).await?;
    cluster.kubectl.ok(&["run", "homeless", "--image=localhost/busybox:debian"])?;
    let condition = r#"{.status.conditions[?(@.type=="ContainerRuntimeReady")]['status','message']}"#;
    cluster.api().await_text(&["node/node-1"], condition, "the node's condition", |said| {
        said.starts_with("False ") && said.contains("--runtime")
    })?;
    let pod = cluster.pod("homeless");
    pod.await_event("FailedScheduling", "0/1 nodes are available")?;
    pod.await_value("{.status.phase}{.spec.nodeName}", "Pending")?;
    let refused = cluster.lab.load(&tool("images/busybox.tar")?).err();
    ensure!(
        refused.as_ref().is_some_and(|error| error.to_string().contains("--runtime none")),
        "{refused:?}"
    );
    cluster.passed()
}

mod long {
    use std::time::Duration;

    use anyhow::{Result, ensure};
    use litek8s_compat::{Cluster, within};
    use litek8s_lab::Runtime;

    use crate::containers::{bad_images, floods};

    /// The agent gives up after four attempts of 30 s each.
    #[tokio::test]
    async fn a_stalled_pull_reports_its_progress_and_then_fails() -> Result<()> {
        let cluster = Cluster::with_pods("stalledpull", 1, Runtime::Auto, &["busybox"]).await?;
        let _registry = bad_images::start_registry(&cluster)?;
        cluster.kubectl.apply(&bad_images::pulling("stalled", "stalling:1", "true").to_string())?;
        let pod = cluster.pod("stalled");
        pod.await_event("Pulling", "1 of 2 layers unpacked")?;
        within(Duration::from_secs(300), "the end of the pull", || {
            let reason = pod.get("{..waiting.reason}")?;
            ensure!(reason != "ContainerCreating", "{reason}");
            Ok(())
        })?;
        bad_images::await_failed_pull(&cluster, "stalled", "stopped at 100 of")?;
        cluster.kubectl.ok(&["delete", "pod/stalled", "--timeout=30s"])?;
        bad_images::nothing_of_them_is_on_the_node(&cluster)?;
        cluster.passed()
    }

    #[tokio::test]
    async fn endless_forks_stop_at_the_default_limit() -> Result<()> {
        let cluster = Cluster::with_pods("forks", 1, Runtime::Auto, &["busybox"]).await?;
        floods::endless_forks_stop_at_the_limit(&cluster, None)?;
        cluster.passed()
    }
}
