//! From a pod's claim to the files of its PersistentVolume.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod, Volume};
use kube::{Api, ResourceExt};
use litek8s_client::Client;
use litek8s_podspec::{claim_name, matches_node_selector};
use litek8s_protocol::local_path;
use litek8s_volume::local::LocalMount;

use super::backing::{Backing, absolute};
use super::local_path::LocalPath;
use super::nfs::Export;
use super::source::unsupported_type;
use crate::objects::get;
use crate::pod::namespace;

/// Fetches the PersistentVolume behind `volume`, and checks that `pod` may use it on this node.
pub(super) async fn fetch(
    client: &Client,
    pod: &Pod,
    volume: &Volume,
) -> Result<Arc<PersistentVolume>, String> {
    let name = claim_name(&pod.name_any(), volume).unwrap_or_default();
    let claim =
        get(Api::namespaced(client.kube(), namespace(pod)), &name).await.map_err(|e| e.to_string())?;
    let claim = claim.ok_or_else(|| format!("persistentvolumeclaim {name:?} not found"))?;
    let name = bound_volume(pod, &claim, volume.ephemeral.is_some())?;
    let found = get::<PersistentVolume>(Api::all(client.kube()), name).await.map_err(|e| e.to_string())?;
    let found = found.ok_or_else(|| format!("persistentvolume {name:?} not found"))?;

    let spec = found.spec.as_ref();
    if spec.and_then(|spec| spec.claim_ref.as_ref()?.uid.as_ref()) != claim.metadata.uid.as_ref() {
        return Err(format!("persistentvolume {name:?} is not bound to the claim {:?}", claim.name_any()));
    }
    // A pod with `nodeName` has not passed the scheduler.
    local_path::transfer::refusal(name, found.annotations()).map_or(Ok(()), Err)?;
    if let Some(required) = spec.and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref()) {
        let node = client.node().borrow().clone().ok_or("this node's Node has not been read yet")?;
        if !matches_node_selector(required, &node) {
            return Err(format!("the node affinity of persistentvolume {name:?} does not match this node"));
        }
    }
    Ok(found)
}

fn bound_volume<'a>(pod: &Pod, claim: &'a PersistentVolumeClaim, ephemeral: bool) -> Result<&'a str, String> {
    let (namespace, name) = (namespace(pod), claim.name_any());
    let mut controllers = claim.owner_references().iter().filter(|owner| owner.controller == Some(true));
    if ephemeral && !controllers.any(|owner| Some(&owner.uid) == pod.metadata.uid.as_ref()) {
        let pod = pod.name_any();
        return Err(format!(
            "PVC {namespace}/{name} was not created for pod {namespace}/{pod} (pod is not owner)"
        ));
    }
    if claim.metadata.deletion_timestamp.is_some() {
        return Err(format!("PVC {namespace}/{name} is being deleted"));
    }
    let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
    let volume = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
    volume.filter(|_| phase == Some("Bound")).ok_or_else(|| format!("PVC {namespace}/{name} is not bound"))
}

pub(super) fn is_block(volume: &PersistentVolume) -> bool {
    volume.spec.as_ref().is_some_and(|spec| spec.volume_mode.as_deref() == Some("Block"))
}

/// Why no node could mount `volume`, if none could.
pub fn unsupported(volume: &PersistentVolume) -> Option<String> {
    let has_driver = volume.spec.as_ref().is_some_and(|spec| spec.csi.is_some());
    backing(volume, false, "").err().filter(|_| !has_driver)
}

/// Where the files of `volume` are, unless a CSI driver has them.
pub(super) fn backing(volume: &PersistentVolume, read_only: bool, node: &str) -> Result<Backing, String> {
    let spec = volume.spec.as_ref().ok_or("the PersistentVolume has no spec")?;
    let options = spec.mount_options.as_deref().unwrap_or_default();
    if is_block(volume) {
        let source = spec.local.as_ref().ok_or("volumeMode Block needs a volume of the type csi or local")?;
        Ok(Backing::LocalDevice { path: absolute(&source.path)?, read_only })
    } else if let Some(source) = &spec.nfs {
        Export::new(source, options, read_only).map(Backing::Nfs)
    } else if let Some(source) = &spec.local {
        let (path, options) = (absolute(&source.path)?, LocalMount::new(source.fs_type.as_deref(), options));
        Ok(Backing::Local { local_path: LocalPath::of(volume, node).map(Box::new), path, options, read_only })
    } else if let Some(source) = &spec.host_path {
        if !options.is_empty() {
            return Err("a hostPath volume does not support mountOptions: use the type local".to_owned());
        }
        Backing::host_path(source, read_only)
    } else {
        Err(unsupported_type(spec))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::config::fixtures::{parse, pod};

    fn resolve(node: &str, spec: Value) -> Result<Backing, String> {
        let volume =
            json!({"metadata": {"name": "pvc-1", "annotations": {local_path::NODE: node}}, "spec": spec});
        backing(&parse(volume), false, "node-1")
    }

    #[test]
    fn a_path_has_no_parent_component() {
        assert!(resolve("node-1", json!({"local": {"path": "/state/storage/.."}})).is_err());
    }

    #[test]
    fn what_a_node_lacks_is_named() {
        let fc = json!({"capacity": {"storage": "1Gi"}, "fc": {"lun": 0}});
        assert_eq!(resolve("", fc).unwrap_err(), "the volume type fc is not supported");
        let block = |kind: &str| resolve("", json!({"volumeMode": "Block", kind: {"path": "/dev/sdb"}}));
        assert_eq!(block("local"), Ok(Backing::LocalDevice { path: "/dev/sdb".into(), read_only: false }));
        assert!(block("hostPath").unwrap_err().starts_with("volumeMode Block needs"));
    }

    #[test]
    fn an_ephemeral_claim_must_be_bound_and_belong_to_the_pod() {
        let check = |uid: &str, phase: &str| {
            let owner =
                json!({"apiVersion": "v1", "kind": "Pod", "name": "web", "uid": uid, "controller": true});
            let metadata = json!({"name": "web-v", "ownerReferences": [owner]});
            let claim =
                json!({"metadata": metadata, "spec": {"volumeName": "pv"}, "status": {"phase": phase}});
            bound_volume(&pod(json!({})), &parse(claim), true).map(str::to_owned)
        };
        assert_eq!(check("uid-1", "Bound").unwrap(), "pv");
        assert_eq!(check("uid-1", "Pending").unwrap_err(), "PVC ns/web-v is not bound");
        assert!(check("uid-2", "Bound").unwrap_err().ends_with("(pod is not owner)"));
    }
}
