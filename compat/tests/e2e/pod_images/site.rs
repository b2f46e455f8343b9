//! Three nodes of one LAN get a private image and an imported one from each other.

use std::fs;
use std::process::Stdio;

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, tool};
use litek8s_lab::{Member, Runtime};

use super::{
    HTPASSWD, await_event, await_state, create_login, create_pod_on, image_command, start_registry,
    stock_registry, use_mirror,
};

const REGISTRY: &str = "192.0.2.254:5000";
const IMAGE: &str = "r.test/private:1";
const LOGIN: Option<&str> = Some("login");
const NODES: [Member; 3] = [Member::Node(1), Member::Node(2), Member::Node(3)];

fn runs(cluster: &Cluster, node: &Member, (pod, image): (&str, &str), origin: &str) -> Result<()> {
    create_pod_on(cluster, node, pod, image, "IfNotPresent", LOGIN)?;
    await_state(cluster, pod, &["Running"])?;
    await_event(cluster, pod, origin)
}

/// The pod is on the third node.
fn fails(cluster: &Cluster, pod: &str, policy: &str, secret: Option<&str>, cause: &str) -> Result<()> {
    create_pod_on(cluster, &NODES[2], pod, IMAGE, policy, secret)?;
    await_event(cluster, pod, cause)?;
    await_state(cluster, pod, &["ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull"]).map(drop)
}

#[tokio::test]
async fn neighbours_share_an_image_with_the_pods_that_may_have_it() -> Result<()> {
    let cluster = Cluster::with_pods("siteimages", 3, Runtime::Auto, &[]).await?;
    let (dir, busybox) = (tempfile::tempdir()?, tool("images/busybox.tar")?);
    let digest = stock_registry(dir.path(), &busybox)?;
    let registry = start_registry(&cluster, &Member::Outside, REGISTRY, dir.path())?;
    NODES.iter().try_for_each(|node| use_mirror(&cluster, node, REGISTRY))?;
    create_login(&cluster, REGISTRY)?;
    runs(&cluster, &NODES[0], ("first", IMAGE), "It came from the registry.")?;

    // The registry loses the layer, so that a busy machine cannot make the second node turn to it.
    for blob in dir.path().join("blobs/sha256").read_dir()? {
        let blob = blob?;
        if !fs::read(blob.path())?.starts_with(b"{") {
            let links = dir.path().join("docker/registry/v2/repositories/private/_layers/sha256");
            fs::remove_dir_all(links.join(blob.file_name()))?;
        }
    }
    runs(&cluster, &NODES[1], ("second", IMAGE), "It came from node-1.")?;

    // A registry that refuses has the last word, also about a credential that it once accepted.
    fs::write(dir.path().join("users"), HTPASSWD.replace("user:", "successor:"))?;
    fails(&cluster, "revoked", "IfNotPresent", LOGIN, "401 Unauthorized")?;
    // Its next attempt would get the image.
    cluster.kubectl.ok(&["delete", "pod", "revoked"])?;

    drop(registry);
    fails(&cluster, "stranger", "IfNotPresent", None, "Connection refused")?;
    fails(&cluster, "always", "Always", LOGIN, "Connection refused")?;
    fails(&cluster, "never", "Never", LOGIN, "ErrImageNeverPull")?;
    let pinned = format!("r.test/private@{digest}");
    runs(&cluster, &NODES[2], ("pinned", &pinned), "because the registry is unavailable")?;
    runs(&cluster, &NODES[2], ("tagged", IMAGE), "because the registry is unavailable")?;
    fails(&cluster, "later-stranger", "IfNotPresent", None, "Connection refused")?;

    create_pod_on(&cluster, &NODES[1], "waiting", "r.test/imported:1", "Never", None)?;
    await_state(&cluster, "waiting", &["ErrImageNeverPull"])?;
    let archive = busybox.display().to_string();
    let output = image_command(&cluster, &["import", "--tag", "r.test/imported:1", &archive], Stdio::null())?;
    ensure!(output.status.success(), "{output:?}");
    await_event(&cluster, "waiting", "It came from node-1, as an imported image.")?;
    runs(&cluster, &NODES[2], ("imported", "r.test/imported:1"), "as an imported image.")?;
    cluster.passed()
}

mod long {
    use litek8s_lab::Role;
    use nix::sys::signal::Signal;

    use super::*;

    #[tokio::test]
    async fn neither_a_damaged_nor_a_hanging_neighbour_nor_a_silent_registry_stops_a_pod() -> Result<()> {
        let cluster = Cluster::with_pods("sitefaults", 3, Runtime::Auto, &[]).await?;
        let dir = tempfile::tempdir()?;
        stock_registry(dir.path(), &tool("images/busybox.tar")?)?;
        let registry = start_registry(&cluster, &Member::Outside, REGISTRY, dir.path())?;
        NODES.iter().try_for_each(|node| use_mirror(&cluster, node, REGISTRY))?;
        create_login(&cluster, REGISTRY)?;
        runs(&cluster, &NODES[0], ("first", IMAGE), "It came from the registry.")?;
        for layer in cluster.lab.state_dir(&NODES[0]).join("images/layers").read_dir()? {
            let blob = layer?.path().join("blob");
            let mut bytes = fs::read(&blob)?;
            bytes.last_mut().into_iter().for_each(|byte| *byte ^= 1);
            fs::write(blob, bytes)?;
        }

        drop(registry);
        fails(&cluster, "damaged", "IfNotPresent", LOGIN, "wrong digest")?;
        cluster.kubectl.ok(&["delete", "pod", "damaged"])?;
        let _registry = start_registry(&cluster, &Member::Outside, REGISTRY, dir.path())?;
        runs(&cluster, &NODES[1], ("second", IMAGE), "It came from the registry.")?;

        let silence =
            "table inet silent { chain input { type filter hook input priority 0; tcp dport 5000 drop; }; }";
        cluster.run(&Member::Outside, &["nft", silence])?;
        cluster.lab.signal(Role::Agent, &NODES[0], Signal::SIGSTOP)?;
        let started = runs(
            &cluster,
            &NODES[2],
            ("third", IMAGE),
            "It came from node-2, because the registry is unavailable.",
        );
        cluster.lab.signal(Role::Agent, &NODES[0], Signal::SIGCONT)?;
        started?;
        cluster.passed()
    }
}
