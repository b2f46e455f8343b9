//! Custom objects. A schema accepts them whatever their operator needs from a node, and also if nothing acts on them. Pure.

use std::collections::BTreeSet;

use litek8s_manifests::Object;

use crate::json::{any_string, items};
use crate::report::{Judgement, Verdict};

/// The groups on which litek8s itself acts.
const OWN_GROUPS: [&str; 4] =
    ["litek8s.dev", "netwrangler.dev", "policy.networking.k8s.io", "k8s.cni.cncf.io"];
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
    let is_socket = |text: &str| text.starts_with('/') && text.ends_with("containerd.sock");
    any_string(spec, &is_socket)
        .then(|| (Verdict::Blocked, "it names containerd's socket, and nodes have no containerd".to_owned()))
}

/// The groups that a definition among the checked objects defines, and that no role among them may watch.
pub(crate) struct Unattended(BTreeSet<String>);

impl Unattended {
    pub(crate) fn among<'a>(objects: impl Iterator<Item = &'a Object> + Clone) -> Self {
        let of_kind = |kinds: &'static [&str]| {
            objects.clone().filter(move |object| kinds.contains(&object.kind.kind.as_str()))
        };
        let defined = of_kind(&["CustomResourceDefinition"])
            .filter_map(|object| object.content["spec"]["group"].as_str());
        let rules = of_kind(&["ClusterRole", "Role"]).flat_map(|role| items(&role.content["rules"]));
        let reading = rules.filter(|rule| {
            items(&rule["verbs"]).any(|verb| verb == "watch" || verb == "list" || verb == "*")
        });
        let watched = BTreeSet::from_iter(
            reading.flat_map(|rule| items(&rule["apiGroups"])).filter_map(|group| group.as_str()),
        );
        Self(
            defined
                .filter(|group| !watched.contains(group) && !OWN_GROUPS.contains(group))
                .map(str::to_owned)
                .collect(),
        )
    }

    /// Why an object that its schema accepts still cannot be called working.
    pub(crate) fn of(&self, object: &Object) -> Option<String> {
        let group = self.0.get(&object.kind.group)?;
        Some(format!(
            "its schema accepts it, but no role among the checked objects names {group}, so its operator was not found"
        ))
    }
}
