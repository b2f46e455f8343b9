//! Built-in kinds that the server stores, and on which nothing here acts as their author meant. Pure.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use litek8s_manifests::Object;
use litek8s_protocol::local_path::{CLASS, PROVISIONER};
use serde_json::Value;

use crate::json::{items, text};
use crate::report::{Judgement, Verdict, excerpt};

const DEVICES: &str = "litek8s has no dynamic resource allocation, so no device is ever allocated: use a device plugin \
 (docs/workloads/pods.md)";
/// The ConfigMaps in `kube-system` that configure programs which do not run here.
const SETTINGS: [&str; 6] =
    ["kube-proxy", "kube-dns", "kubelet-config", "kubeadm-config", "cilium-config", "calico-config"];
/// The annotations of pods that only a network plugin reads.
const NETWORK_ANNOTATIONS: [&str; 9] = [
    "kubernetes.io/ingress-bandwidth",
    "kubernetes.io/egress-bandwidth",
    "cni.projectcalico.org/ipAddrs",
    "cni.projectcalico.org/ipv4pools",
    "cni.projectcalico.org/ipv6pools",
    "cni.projectcalico.org/hwAddr",
    "cni.projectcalico.org/floatingIPs",
    "ipam.cilium.io/ip-pool",
    "cni.cilium.io/mac-address",
];

pub(crate) fn of_object(object: &Object) -> Option<Judgement> {
    let (content, name) = (&object.content, object.name.as_str());
    let (verdict, advice) = match (object.kind.group.as_str(), object.kind.kind.as_str()) {
        ("resource.k8s.io", _) => (Verdict::Blocked, DEVICES),
        ("storage.k8s.io", "StorageClass") => return of_class(content),
        ("", "PersistentVolumeClaim") => return of_claim(&content["spec"]),
        ("", "PersistentVolume") if content["spec"]["persistentVolumeReclaimPolicy"] == "Recycle" => {
            (Verdict::Edit, "the reclaim policy Recycle is not supported: use Retain or Delete")
        }
        ("", "ConfigMap") if object.namespace() == Some("kube-system") && SETTINGS.contains(&name) => (
            Verdict::Note,
            "it configures a program that does not run here, so nothing reads it: use the flags of litek8s \
             (docs/reference/cli.md)",
        ),
        ("", "ConfigMap") if name == "local-path-config" && content["data"]["setup"].is_string() => (
            Verdict::Note,
            "the built-in provisioner reads only config.json, and runs no setup or teardown script \
             (docs/workloads/local-volumes.md)",
        ),
        ("", "Pod") if content["metadata"]["annotations"]["kubernetes.io/config.mirror"].is_string() => (
            Verdict::Edit,
            "static pods are not supported: leave out those of the control plane, and use a DaemonSet for others",
        ),
        _ => return None,
    };
    Some((verdict, advice.to_owned()))
}

fn of_class(class: &Value) -> Option<Judgement> {
    let provisioner = text(&class["provisioner"])?;
    // Unless it is set, the built-in class keeps its own mode.
    let default = if class["metadata"]["name"] == CLASS { "" } else { "Immediate" };
    if provisioner == PROVISIONER && text(&class["volumeBindingMode"]).unwrap_or(default) == "Immediate" {
        let advice = "the built-in provisioner needs volumeBindingMode: WaitForFirstConsumer";
        return Some((Verdict::Edit, advice.to_owned()));
    }
    let is_in_tree =
        provisioner.starts_with("kubernetes.io/") && provisioner != "kubernetes.io/no-provisioner";
    is_in_tree.then(|| {
        (
            Verdict::Blocked,
            format!("the in-tree provisioner {} is not built in: use a CSI driver", excerpt(provisioner)),
        )
    })
}

/// A PVC that stays `Pending`, because the built-in class cannot provision it.
fn of_claim(spec: &Value) -> Option<Judgement> {
    if spec["storageClassName"] != CLASS || text(&spec["volumeName"]).is_some() {
        return None;
    }
    let mode = items(&spec["accessModes"])
        .filter_map(text)
        .find(|it| matches!(*it, "ReadWriteMany" | "ReadOnlyMany"));
    let field = ["dataSource", "dataSourceRef", "volumeAttributesClassName"]
        .into_iter()
        .find(|it| !spec[*it].is_null());
    let need = mode.or(field).or((spec["volumeMode"] == "Block").then_some("block volumes"))?;
    let advice = format!(
        "{CLASS} does not support {need}: use NFS or a CSI driver (docs/workloads/shared-storage.md)"
    );
    Some((Verdict::Edit, advice))
}

pub(crate) fn of_pod(pod: &Pod) -> Vec<Judgement> {
    let unread = NETWORK_ANNOTATIONS.into_iter().filter(|key| pod.annotations().contains_key(*key));
    let mut found =
        Vec::from_iter(unread.map(|key| {
            (Verdict::Note, format!("the built-in pod network does not read the annotation {key}"))
        }));
    for container in pod.spec.iter().flat_map(|spec| &spec.containers) {
        let image = container.image.as_deref().and_then(|it| it.rsplit('/').next()?.split([':', '@']).next());
        let mut words = container.command.iter().chain(&container.args).flatten();
        let advice = match image {
            Some("kube-proxy") => "the agent does the work of kube-proxy: leave it out",
            // Without that flag it has the name of the built-in provisioner.
            Some("local-path-provisioner")
                if words.clone().any(|it| it.contains(PROVISIONER))
                    || !words.any(|it| it.starts_with("--provisioner-name")) =>
            {
                "this provisioner is built in, and both would serve the same PVCs: leave it out, or give every server \
                 --disable-local-storage"
            }
            _ => continue,
        };
        found.push((Verdict::Edit, advice.to_owned()));
    }
    found
}
