//! Which objects belong to a node: its pods, and what these refer to. The node authorizer allows access to them.
//!
//! ```text
//! node ◄─ pod ◄─ Secret, ConfigMap, ServiceAccount, ResourceClaim, claim ◄─ PersistentVolume ◄─ Secret
//! node ◄─ pod ◄─ NetworkAttachmentDefinition
//! node ◄─ VolumeAttachment, ResourceSlice
//! ```
//! The edges are read from the view on each request, so they cannot lag behind it.

use litek8s_store::{GroupResource, Object, ObjectKey, View};
use memchr::memmem;
use serde_json::Value;

use crate::node_index::{NodeIndex, node_name};

/// The annotation of mirror pods, which kubelets create for static pods. They grant a node no access, because the node
/// creates them itself.
pub(crate) const MIRROR: &str = "kubernetes.io/config.mirror";

/// The objects of one node at one revision.
#[derive(Clone, Copy)]
pub(in crate::authorization) struct Graph<'a> {
    pub(in crate::authorization) node: &'a str,
    pub(in crate::authorization) view: &'a View,
    pub(in crate::authorization) index: &'a NodeIndex,
}

impl Graph<'_> {
    /// Whether the object belongs to the node. An object that a pod refers to need not exist.
    pub(super) fn reaches(&self, resource: &str, namespace: &str, name: &str) -> bool {
        let is_bound_here = |group: &str| {
            let key = ObjectKey::new(GroupResource::new(group, resource), namespace, name);
            self.view.get(&key).and_then(|object| node_name(object)).is_some_and(|node| node == self.node)
        };
        match resource {
            _ if name.is_empty() => false,
            "pods" => is_bound_here(""),
            "volumeattachments" => is_bound_here(super::STORAGE),
            "resourceslices" => is_bound_here(super::DEVICES),
            "persistentvolumes" => {
                let volume = self.view.get(&ObjectKey::new(volumes(), namespace, name));
                let volume = volume.and_then(|volume| serde_json::from_slice(&volume.json).ok());
                volume.is_some_and(|volume| self.is_claimed(&volume))
            }
            "network-attachment-definitions" => self.pod_selects_network(namespace, name),
            "secrets" => self.pod_refers_to(resource, namespace, name) || self.volume_needs(namespace, name),
            _ => self.pod_refers_to(resource, namespace, name),
        }
    }

    fn pod_refers_to(&self, resource: &str, namespace: &str, name: &str) -> bool {
        // Only pods that can match are parsed. The claim of an ephemeral volume is named after its pod.
        let candidates = self.index.pods(self.view, self.node).into_iter().filter(|pod| {
            *pod.key.namespace == *namespace && (mentions(pod, name) || name.starts_with(&*pod.key.name))
        });
        let mut pods = candidates.filter_map(|pod| serde_json::from_slice::<Value>(&pod.json).ok());
        pods.any(|pod| {
            pod["metadata"]["annotations"][MIRROR].is_null()
                && match resource {
                    "secrets" => secrets(&pod["spec"]).any(|secret| secret == name),
                    "configmaps" => config_maps(&pod["spec"]).any(|map| map == name),
                    "persistentvolumeclaims" => claims(&pod).any(|claim| claim == name),
                    "resourceclaims" => resource_claims(&pod).any(|claim| claim == name),
                    "serviceaccounts" => pod["spec"]["serviceAccountName"] == name,
                    _ => false,
                }
        })
    }

    /// Whether a pod's annotation, in either of its forms, has the words that name the definition.
    fn pod_selects_network(&self, namespace: &str, name: &str) -> bool {
        const NETWORKS: &str = "k8s.v1.cni.cncf.io/networks";
        let candidates =
            self.index.pods(self.view, self.node).into_iter().filter(|pod| mentions(pod, NETWORKS));
        candidates.filter_map(|pod| serde_json::from_slice::<Value>(&pod.json).ok()).any(|pod| {
            let annotations = &pod["metadata"]["annotations"];
            let text = annotations[NETWORKS].as_str().unwrap_or_default();
            let has = |word: &str| {
                text.split(|c: char| !c.is_alphanumeric() && !"-_.".contains(c)).any(|one| one == word)
            };
            annotations[MIRROR].is_null()
                && has(name)
                && (pod["metadata"]["namespace"] == namespace || has(namespace))
        })
    }

    /// Whether the node needs the Secret to mount a PersistentVolume that one of its pods claims.
    fn volume_needs(&self, namespace: &str, name: &str) -> bool {
        let candidates = self.view.list(&volumes(), None).filter(|volume| mentions(volume, name));
        candidates.filter_map(|volume| serde_json::from_slice::<Value>(&volume.json).ok()).any(|volume| {
            let of_claim = at(&volume, "/spec/claimRef/namespace");
            let mut secrets = volume_secrets(&volume["spec"]);
            secrets.any(|(within, secret)| secret == name && within.or(of_claim) == Some(namespace))
                && self.is_claimed(&volume)
        })
    }

    fn is_claimed(&self, volume: &Value) -> bool {
        let claim = |field: &str| volume["spec"]["claimRef"][field].as_str().unwrap_or_default();
        self.reaches("persistentvolumeclaims", claim("namespace"), claim("name"))
    }
}

fn volumes() -> GroupResource {
    GroupResource::new("", "persistentvolumes")
}

/// The resource of some object that the pod refers to, if there is one.
pub(crate) fn first_reference(pod: &Value) -> Option<&'static str> {
    let spec = &pod["spec"];
    let is_set = |field: &str| spec[field].as_str().is_some_and(|name| !name.is_empty());
    let projects = |kind: &str| {
        let mut sources = list(&spec["volumes"]).flat_map(|volume| list(&volume["projected"]["sources"]));
        sources.any(|source| source[kind].is_object())
    };
    let has_volume = |kind: &str| list(&spec["volumes"]).any(|volume| volume[kind].is_object());
    let references = [
        (
            "serviceaccounts",
            is_set("serviceAccountName") || is_set("serviceAccount") || projects("serviceAccountToken"),
        ),
        ("secrets", secrets(spec).next().is_some()),
        ("configmaps", config_maps(spec).next().is_some()),
        ("persistentvolumeclaims", has_volume("persistentVolumeClaim") || has_volume("ephemeral")),
        ("resourceclaims", list(&spec["resourceClaims"]).next().is_some()),
        ("clustertrustbundles", projects("clusterTrustBundle")),
        ("podcertificaterequests", projects("podCertificate")),
        ("csidrivers", has_volume("csi")),
    ];
    references.into_iter().find(|(_, refers)| *refers).map(|(resource, _)| resource)
}

pub(super) fn mentions(object: &Object, name: &str) -> bool {
    memmem::find(&object.json, name.as_bytes()).is_some()
}

pub(super) fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// The string at a JSON pointer.
pub(super) fn at<'a>(value: &'a Value, pointer: &str) -> Option<&'a str> {
    value.pointer(pointer)?.as_str()
}

pub(super) fn containers(spec: &Value) -> impl Iterator<Item = &Value> {
    ["initContainers", "containers", "ephemeralContainers"].into_iter().flat_map(|field| list(&spec[field]))
}

/// The objects of one kind that the environment variables of all containers refer to: `key` in `valueFrom`, `from` in
/// `envFrom`.
fn environment<'a>(spec: &'a Value, key: &'static str, from: &'static str) -> impl Iterator<Item = &'a str> {
    containers(spec).flat_map(move |container| {
        let one = list(&container["env"]).filter_map(move |env| env["valueFrom"][key]["name"].as_str());
        one.chain(list(&container["envFrom"]).filter_map(move |all| all[from]["name"].as_str()))
    })
}

fn secrets(spec: &Value) -> impl Iterator<Item = &str> {
    const POINTERS: [&str; 11] = [
        "/secret/secretName",
        "/azureFile/secretName",
        "/cephfs/secretRef/name",
        "/cinder/secretRef/name",
        "/flexVolume/secretRef/name",
        "/rbd/secretRef/name",
        "/scaleIO/secretRef/name",
        "/iscsi/secretRef/name",
        "/storageos/secretRef/name",
        "/csi/nodePublishSecretRef/name",
        "/csi/secretRef/name",
    ];
    let volumes = list(&spec["volumes"]).flat_map(|volume| {
        let plain = POINTERS.into_iter().filter_map(|pointer| at(volume, pointer));
        plain.chain(projected(volume, "secret"))
    });
    let pulled = list(&spec["imagePullSecrets"]).filter_map(|secret| secret["name"].as_str());
    volumes.chain(pulled).chain(environment(spec, "secretKeyRef", "secretRef"))
}

fn config_maps(spec: &Value) -> impl Iterator<Item = &str> {
    let volumes = list(&spec["volumes"])
        .flat_map(|volume| at(volume, "/configMap/name").into_iter().chain(projected(volume, "configMap")));
    volumes.chain(environment(spec, "configMapKeyRef", "configMapRef"))
}

fn projected<'a>(volume: &'a Value, source: &'static str) -> impl Iterator<Item = &'a str> {
    list(&volume["projected"]["sources"]).filter_map(move |one| one[source]["name"].as_str())
}

pub(super) fn claims(pod: &Value) -> impl Iterator<Item = String> {
    list(&pod["spec"]["volumes"]).filter_map(move |volume| claim_name(pod, volume))
}

/// The claim of a pod's volume; that of a generic ephemeral volume is named `POD-VOLUME`.
pub(crate) fn claim_name(pod: &Value, volume: &Value) -> Option<String> {
    if volume["ephemeral"].is_object() {
        return Some(format!("{}-{}", at(pod, "/metadata/name")?, volume["name"].as_str()?));
    }
    at(volume, "/persistentVolumeClaim/claimName").map(str::to_owned)
}

/// The ResourceClaims that a pod names, and those that were made for it from templates.
fn resource_claims(pod: &Value) -> impl Iterator<Item = &str> {
    let claims = list(&pod["spec"]["resourceClaims"]).chain(list(&pod["status"]["resourceClaimStatuses"]));
    let extended = &pod["status"]["extendedResourceClaimStatus"];
    claims.chain([extended]).filter_map(|claim| claim["resourceClaimName"].as_str())
}

/// The Secrets of a PersistentVolume that a node uses, as namespace and name. Those of a CSI controller are left out.
fn volume_secrets(spec: &Value) -> impl Iterator<Item = (Option<&str>, &str)> {
    const POINTERS: [&str; 10] = [
        "/cephfs/secretRef",
        "/cinder/secretRef",
        "/flexVolume/secretRef",
        "/rbd/secretRef",
        "/scaleIO/secretRef",
        "/iscsi/secretRef",
        "/storageos/secretRef",
        "/csi/nodePublishSecretRef",
        "/csi/nodeStageSecretRef",
        "/csi/nodeExpandSecretRef",
    ];
    let references = POINTERS.into_iter().filter_map(|pointer| spec.pointer(pointer));
    let named = references.map(|secret| (&secret["namespace"], &secret["name"]));
    let azure = (&spec["azureFile"]["secretNamespace"], &spec["azureFile"]["secretName"]);
    named.chain([azure]).filter_map(|(namespace, name)| {
        Some((namespace.as_str().filter(|namespace| !namespace.is_empty()), name.as_str()?))
    })
}
