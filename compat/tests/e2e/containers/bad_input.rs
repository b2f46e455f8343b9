//! Pods that cannot run say why, harm no other pod, and start once their cause is gone.

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, eventually, tool};
use litek8s_lab::Runtime;

use super::run_all;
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
    metadata: {name: csi}
    spec:
      containers: [{name: main, image: "localhost/busybox:debian", volumeMounts: [{name: disk, mountPath: /disk}]}]
      volumes: [{name: disk, csi: {driver: disks.example.com}}]
  - apiVersion: v1
    kind: Pod
    metadata: {name: apparmor}
    spec:
      securityContext: {appArmorProfile: {type: Localhost, localhostProfile: strict}}
      containers: [{name: main, image: "localhost/busybox:debian"}]
"#;

#[tokio::test]
async fn a_pod_that_cannot_run_says_why() -> Result<()> {
    let cluster = Cluster::with_pods(NAME, 1, Runtime::Auto, &["busybox"]).await?;
    cluster.kubectl.apply(MANIFEST)?;
    run_all(
        &cluster,
        &[
            ("ConfigMap", a_missing_config_map_holds_its_pods_until_it_comes),
            ("program", a_missing_program_is_a_start_error),
            ("features", a_missing_feature_is_refused_by_name),
            ("image", a_missing_image_holds_its_pod_until_it_is_loaded),
            ("deletion", pods_that_never_ran_can_be_deleted),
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
    for (name, feature) in [("csi", "csi"), ("apparmor", "apparmor")] {
        let pod = cluster.pod(name);
        let selector = format!("--field-selector=involvedObject.name={name},type=Warning");
        pod.wait("the refusal", || {
            let messages = cluster.kubectl.ok(&["get", "events", &selector, "-o", "jsonpath={..message}"])?;
            ensure!(messages.to_lowercase().contains(feature), "{messages}");
            Ok(())
        })?;
        pod.await_value("{.status.phase}{..containerID}", "Pending")?;
    }
    Ok(())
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

fn pods_that_never_ran_can_be_deleted(cluster: &Cluster) -> Result<()> {
    cluster.kubectl.ok(&["delete", "pods", "--all", "--timeout=90s"]).map(drop)
}

#[tokio::test]
async fn a_node_without_a_runtime_gets_no_pods_and_says_why() -> Result<()> {
    let cluster = Cluster::up("noruntime", 1).await?;
    cluster.kubectl.ok(&["run", "homeless", "--image=localhost/busybox:debian"])?;
    let condition = r#"{.status.conditions[?(@.type=="ContainerRuntimeReady")]['status','message']}"#;
    eventually("the node's condition", || {
        let said = cluster.kubectl.ok(&["get", "node/node-1", "-o", &format!("jsonpath={condition}")])?;
        ensure!(said.starts_with("False ") && said.contains("--runtime"), "{said}");
        Ok(())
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
