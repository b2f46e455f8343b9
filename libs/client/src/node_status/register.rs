//! What only an agent without a kubelet does: it creates its Node, describes the machine, and renews the Node's Lease.

use std::fs;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{NodeAddress, NodeSystemInfo};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PostParams};
use kube::core::Request;
use serde_json::json;

use super::declared::Declared;
use super::desired::Machine;
use super::{NODES, patch_params};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
/// The duration of the Lease in seconds: a kubelet's default.
const LEASE_SECONDS: i32 = 40;
/// The annotation of the Lease that repeats its `renewTime`, which tells this agent from one that fences no pod.
const FEATURES_CURRENT: &str = "litek8s.dev/features-current-at";
/// Label of a Node: it has an agent of its own, so the Helm chart's DaemonSet avoids it.
pub(super) const AGENT_LABEL: &str = "litek8s.dev/agent";
const STANDALONE: &str = "standalone";

/// The addresses with which an agent registers its Node.
#[derive(Debug, Clone, Default)]
pub struct Registration {
    /// Where other nodes reach it, at most one of each family.
    pub internal: Vec<IpAddr>,
    /// Where other networks reach it, as its administrator declared.
    pub external: Vec<IpAddr>,
}

impl Registration {
    /// `internal` replaces the addresses that the agent started with.
    pub(super) fn status(&self, name: &str, internal: Option<&[IpAddr]>) -> Machine {
        let address = |type_: &str, address: String| NodeAddress { type_: type_.to_owned(), address };
        let internal =
            internal.unwrap_or(&self.internal).iter().map(|own| address("InternalIP", own.to_string()));
        let external = self.external.iter().map(|own| address("ExternalIP", own.to_string()));
        let addresses = internal.chain(external).chain([address("Hostname", name.to_owned())]).collect();
        Machine { addresses, info: system_info() }
    }
}

pub(super) fn create_node(name: &str, declared: &Declared) -> anyhow::Result<http::Request<Vec<u8>>> {
    let mut labels = json!({"kubernetes.io/hostname": name, "kubernetes.io/os": "linux",
        "kubernetes.io/arch": architecture(), AGENT_LABEL: STANDALONE});
    for (key, value) in &declared.labels {
        labels[key] = json!(value);
    }
    let mut node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels}});
    if !declared.taints.is_empty() {
        node["spec"] = json!({"taints": declared.taints});
    }
    Ok(Request::new(NODES).create(&PostParams::default(), serde_json::to_vec(&node)?)?)
}

/// Adds [`AGENT_LABEL`] to a Node that an earlier release or an administrator has created.
pub(super) async fn label_node(kube: &kube::Client, name: &str) -> anyhow::Result<()> {
    let patch = Patch::Merge(json!({"metadata": {"labels": {AGENT_LABEL: STANDALONE}}}));
    kube.request_text(Request::new(NODES).patch(name, &patch_params(), &patch)?).await?;
    Ok(())
}

pub(super) async fn renew_lease(
    kube: &kube::Client,
    name: &str,
    node_uid: Option<String>,
) -> anyhow::Result<()> {
    let leases = Request::new(LEASES);
    let now = MicroTime(Timestamp::now());
    let spec = json!({"holderIdentity": name, "leaseDurationSeconds": LEASE_SECONDS, "renewTime": now});
    let annotations = json!({FEATURES_CURRENT: now});
    let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}, "spec": spec}));
    match kube.request_text(leases.patch(name, &patch_params(), &patch)?).await {
        Err(kube::Error::Api(status)) if status.code == 404 => {}
        patched => return Ok(patched.map(drop)?),
    }
    // The owner reference makes the garbage collector delete the Lease together with its Node.
    let owner = node_uid.map(|uid| json!({"apiVersion": "v1", "kind": "Node", "name": name, "uid": uid}));
    let metadata = json!({"name": name, "namespace": "kube-node-lease", "annotations": annotations,
        "ownerReferences": Vec::from_iter(owner)});
    let lease =
        json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata, "spec": spec});
    kube.request_text(leases.create(&PostParams::default(), serde_json::to_vec(&lease)?)?).await?;
    Ok(())
}

fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

fn system_info() -> NodeSystemInfo {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default().trim().to_owned();
    let release = read("/etc/os-release");
    let os_image = release.lines().find_map(|line| line.strip_prefix("PRETTY_NAME=")).unwrap_or("Linux");
    NodeSystemInfo {
        architecture: architecture().to_owned(),
        boot_id: read("/proc/sys/kernel/random/boot_id"),
        kernel_version: read("/proc/sys/kernel/osrelease"),
        kubelet_version: crate::KUBELET_VERSION.to_owned(),
        machine_id: read("/etc/machine-id"),
        operating_system: "linux".to_owned(),
        os_image: os_image.trim_matches('"').to_owned(),
        ..NodeSystemInfo::default()
    }
}
