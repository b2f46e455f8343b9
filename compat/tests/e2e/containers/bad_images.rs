//! Damaged and hostile images as their pods see them. The registry is `registry.py`, on the node's loopback.

use anyhow::{Result, ensure};
use litek8s_compat::{Background, Cluster, eventually, tool};
use litek8s_lab::Role;
use serde_json::{Value, json};

use super::eviction::{pod, start};
use super::{NODE, on_node};

const REGISTRY: &str = "127.0.0.1:5000";
/// The folder of the node at which the images' links aim.
const OUTSIDE: &str = "/run/outside";

/// Starts the registry, and lets the running agent use it by a registries.yaml in an /etc that only the node sees.
pub(super) fn start_registry(cluster: &Cluster) -> Result<Background> {
    let busybox = tool("images/busybox.tar")?.display().to_string();
    let registry =
        cluster.start(&NODE, &["python3", "-c", include_str!("registry.py"), &busybox, OUTSIDE])?;
    let mirrors = json!({"mirrors": {REGISTRY: {"endpoint": [format!("http://{REGISTRY}")]}}});
    on_node(
        cluster,
        &format!(
            "set -e; mkdir -p {OUTSIDE} /run/etc/litek8s; printf node >{OUTSIDE}/kept
             echo '{mirrors}' >/run/etc/litek8s/registries.yaml
             mount -t overlay -o lowerdir=/run/etc:/etc overlay /etc"
        ),
    )?;
    eventually("the registry", || on_node(cluster, &format!("ss -Hltn | grep -F {REGISTRY}")))?;
    Ok(registry)
}

/// A pod of [`pod`] with an image of the registry.
pub(super) fn pulling(name: &str, image: &str, script: &str) -> Value {
    let mut pod = pod(name, script);
    pod["spec"]["containers"][0]["image"] = json!(format!("{REGISTRY}/{image}"));
    pod
}

/// Waits until both the pod's status and an event say that its pull failed for this cause.
pub(super) fn await_failed_pull(cluster: &Cluster, name: &str, cause: &str) -> Result<()> {
    let pod = cluster.pod(name);
    pod.await_event("Failed", cause)?;
    pod.wait("the cause in its status", || {
        let status = pod.get("{.status.phase} {..waiting.reason} {..waiting.message}")?;
        let waits = ["Pending ErrImagePull ", "Pending ImagePullBackOff "];
        ensure!(waits.iter().any(|start| status.starts_with(start)) && status.contains(cause), "{status}");
        Ok(())
    })
}

pub(super) fn each_bad_image_is_refused_with_its_cause(cluster: &Cluster) -> Result<()> {
    let other_digest = format!("no-folders@sha256:{}", "0".repeat(64));
    let cases = [
        ("absent", "absent:1", "manifest unknown"),
        ("corrupt", "corrupt:1", "not a complete tar archive"),
        ("altered", "altered:1", "blob: wrong digest"),
        ("other-digest", &other_digest, "wrong digest: expected sha256:0000"),
        ("long", "long:1", "larger than the 100 bytes announced"),
        ("bomb", "bomb:1", "unpack to more than their limit"),
        ("hard-link", "hard-link:1", "not a file of the image"),
    ];
    let pods = cases.map(|(name, image, _)| pulling(name, image, "true"));
    cluster.kubectl.apply(&json!({"apiVersion": "v1", "kind": "List", "items": pods}).to_string())?;
    for (name, _, cause) in cases {
        await_failed_pull(cluster, name, cause)?;
    }
    let names = cases.map(|(name, ..)| name);
    cluster.kubectl.ok(&[&["delete", "pods", "--timeout=90s"], &names[..]].concat()).map(drop)
}

/// The links are followed by the unpacker, by the container, and by the runtime for mount points and the working directory.
pub(super) fn links_to_the_node_stay_inside_the_container(cluster: &Cluster) -> Result<()> {
    let mut links = pulling("links", "links:1", "printf container >/relative/written");
    let container = &mut links["spec"]["containers"][0];
    container["workingDir"] = json!("/absolute/work");
    container["volumeMounts"][0]["mountPath"] = json!("/relative/data");
    start(cluster, &[links])?;
    let inside = cluster.pod("links").shell(&format!("cd {OUTSIDE}; echo $(ls) $(cat kept written)"))?;
    ensure!(
        inside == "added climbed data hosts kept resolv.conf secrets work written imagecontainer\n",
        "{inside}"
    );
    Ok(())
}

/// kubernetes/kubernetes#83471 and containerd/containerd#11650. The other pod's image is that of containerd/containerd#3017.
pub(super) fn a_stalled_pull_holds_up_no_other_and_ends_with_its_pod(cluster: &Cluster) -> Result<()> {
    cluster.kubectl.apply(&pulling("stalled", "stalling:1", "true").to_string())?;
    let stalled = cluster.pod("stalled");
    stalled.await_event("Pulling", "stalling:1")?;
    await_downloads(cluster, 1)?;

    let mut other = pulling("other", "no-folders:1", "true");
    other["spec"]["securityContext"] = json!({"runAsUser": 1000});
    start(cluster, &[other])?;
    cluster.pod("other").await_output("id -u; cat /etc/ssl/certs/x", "1000\ncertificate")?;

    stalled.await_value("{.status.phase} {..waiting.reason}", "Pending ContainerCreating")?;
    // The pull would go on for two minutes.
    cluster.kubectl.ok(&["delete", "pod/stalled", "--timeout=30s"])?;
    await_downloads(cluster, 0)
}

/// Waits until the agent has so many connections to the registry, and as many files for downloads, which have no name.
fn await_downloads(cluster: &Cluster, count: usize) -> Result<()> {
    let pid = cluster.lab.process(Role::Agent, &NODE)?.running.pid;
    let script = format!("ss -Htn state established dst {REGISTRY}; ls -l /proc/{pid}/fd; true");
    eventually(&format!("{count} downloads"), || {
        let open = on_node(cluster, &script)?;
        ensure!([REGISTRY, "/images/tmp/#"].map(|text| open.matches(text).count()) == [count; 2], "{open}");
        Ok(())
    })
}

pub(super) fn nothing_of_them_is_on_the_node(cluster: &Cluster) -> Result<()> {
    let outside = on_node(cluster, &format!("cd {OUTSIDE}; echo $(ls -A) $(stat -c %h kept) $(cat kept)"))?;
    ensure!(outside == "kept 1 node\n", "{outside}");
    await_downloads(cluster, 0)?;
    let state = cluster.lab.state_dir(&NODE).display().to_string();
    let script = format!("find {state}/images/tmp -mindepth 1; find {state}/images -name refused-file");
    eventually("the refused layers to be gone", || {
        let left = on_node(cluster, &script)?;
        ensure!(left.is_empty(), "{left}");
        Ok(())
    })
}
