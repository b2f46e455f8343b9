//! Custom objects. A schema accepts them whatever their operator needs from a node, and also if nothing acts on them. Pure.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use litek8s_crds::policy::cluster_network_policy_definition;
use litek8s_manifests::Object;

use crate::json::{any_string, items, text};
use crate::report::{Judgement, Verdict};

/// The kinds that show which operators there are.
pub(crate) const EVIDENCE: [&str; 3] = ["CustomResourceDefinition", "ClusterRole", "Role"];
/// The labels of the roles that give people access to custom objects. They come with the definitions.
const FOR_PEOPLE: &str = "rbac.authorization.k8s.io/aggregate-to-";
const GPU_TOOLKIT: &str = "the operator's toolkit configures containerd, which nodes do not have: install NVIDIA's driver and \
    container toolkit on the hosts, and run its device plugin instead of the operator (docs/workloads/pods.md)";
/// By group and kind: operators that depend on the node, and have never been run on litek8s.
const UNTESTED: [(&str, &str, &str); 6] = [
    ("nvidia.com", "ClusterPolicy", "NVIDIA's GPU operator expects containerd or CRI-O"),
    ("kubevirt.io", "KubeVirt", "KubeVirt needs /dev/kvm, device plugins and the kubelet's directories"),
    ("ceph.rook.io", "CephCluster", "Rook needs raw disks, udev and the kernel module rbd"),
    ("piraeus.io", "LinstorCluster", "Piraeus needs to build and load the kernel module DRBD"),
    (
        "sriovnetwork.openshift.io",
        "SriovNetworkNodePolicy",
        "the SR-IOV operator reconfigures and reboots nodes",
    ),
    ("cilium.io", "TracingPolicy", "Tetragon needs a kernel with BTF, and finds pods through their cgroups"),
];

/// The definition of the object's kind, if the built-in controllers install it and act on it.
pub(crate) fn own_definition(object: &Object) -> Option<&'static CustomResourceDefinition> {
    static OWN: LazyLock<Vec<CustomResourceDefinition>> = LazyLock::new(|| {
        litek8s_crds::definitions().into_iter().chain(cluster_network_policy_definition().ok()).collect()
    });
    OWN.iter().find(|own| own.spec.group == object.kind.group && own.spec.names.kind == object.kind.kind)
}

/// What the operator of an object needs from a node.
pub(crate) fn needs(object: &Object) -> Option<Judgement> {
    let (group, kind, spec) =
        (object.kind.group.as_str(), object.kind.kind.as_str(), &object.content["spec"]);
    if !group.contains('.') || group.ends_with(".k8s.io") {
        return None;
    }
    let is_gpu_operator = (group, kind) == ("nvidia.com", "ClusterPolicy");
    if is_gpu_operator && spec["toolkit"]["enabled"] != false {
        return Some((Verdict::Edit, GPU_TOOLKIT.to_owned()));
    }
    if let Some((.., need)) = UNTESTED.iter().find(|known| known.0 == group && kind.starts_with(known.1)) {
        return Some((Verdict::Unchecked, format!("{need}, and has not been tested on litek8s")));
    }
    let is_socket = |path: &str| path.starts_with('/') && path.ends_with("containerd.sock");
    any_string(spec, &is_socket)
        .then(|| (Verdict::Blocked, "it names containerd's socket, and nodes have no containerd".to_owned()))
}

/// The groups that a definition among the checked objects defines, and that no role among them may watch.
pub(crate) struct Unattended(BTreeSet<String>);

impl Unattended {
    /// `objects` are those of the kinds in [`EVIDENCE`].
    pub(crate) fn among(objects: impl Iterator<Item = Object>) -> Self {
        let (mut defined, mut watched) = (BTreeSet::new(), BTreeSet::new());
        for Object { content, .. } in objects {
            defined.extend(text(&content["spec"]["group"]).map(str::to_owned));
            let mut labels = content["metadata"]["labels"].as_object().into_iter().flatten();
            if labels.any(|(key, _)| key.starts_with(FOR_PEOPLE)) {
                continue;
            }
            let reading = items(&content["rules"]).filter(|rule| {
                items(&rule["verbs"]).any(|verb| verb == "watch" || verb == "list" || verb == "*")
            });
            watched.extend(
                reading.flat_map(|rule| items(&rule["apiGroups"])).filter_map(text).map(str::to_owned),
            );
        }
        Self(&defined - &watched)
    }

    /// Why an object that its schema accepts still cannot be called working.
    pub(crate) fn of(&self, object: &Object) -> Option<String> {
        let is_own = || object.kind.group == "litek8s.dev" || own_definition(object).is_some();
        let group = self.0.get(&object.kind.group).filter(|_| !is_own())?;
        Some(format!(
            "its schema accepts it, but no role among the checked objects names {group}, so its operator was not found"
        ))
    }
}
