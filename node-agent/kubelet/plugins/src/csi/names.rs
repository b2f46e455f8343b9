//! The names and paths of a volume. They are upstream's, because drivers and backup programs rely on them. Pure.

use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

pub(crate) const PLUGIN: &str = "plugins/kubernetes.io/csi";
pub(crate) const POD_MOUNTS: &str = "volumes/kubernetes.io~csi";
const POD_DEVICES: &str = "volumeDevices/kubernetes.io~csi";

/// A volume as its driver knows it. Several PersistentVolumes may name the same.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct VolumeId {
    pub(crate) driver: String,
    pub(crate) handle: String,
}

impl VolumeId {
    /// Its name in the Node's status.
    pub(crate) fn unique_name(&self) -> String {
        format!("kubernetes.io/csi/{}^{}", self.driver, self.handle)
    }

    /// The name of its VolumeAttachment.
    pub(crate) fn attachment(&self, node: &str) -> String {
        format!("csi-{}", sha256(&format!("{}{}{node}", self.handle, self.driver)))
    }
}

pub(crate) fn sha256(text: &str) -> String {
    HEXLOWER.encode(&Sha256::digest(text))
}

/// The API allows no other names. The node's disk does not rely on that.
pub(crate) fn check_file_name(name: &str) -> Result<(), String> {
    let is_plain = name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    if is_plain { Ok(()) } else { Err(format!("the name {name:?} is not valid")) }
}

/// The kubelet's root directory. `name` is that of the PersistentVolume, or of an inline volume in its pod.
#[derive(Clone, Debug)]
pub(crate) struct Root(pub(crate) PathBuf);

impl Root {
    /// The inverse of [`Self::staging`] and [`Self::target`].
    pub(crate) fn of(path: &Path, is_block_target: bool) -> Option<Self> {
        let depth = if is_block_target { 7 } else { 6 };
        path.ancestors().nth(depth).map(|root| Self(root.to_owned()))
    }

    pub(crate) fn staging(&self, id: &VolumeId, name: &str, block: bool) -> PathBuf {
        self.0.join(PLUGIN).join(match block {
            true => format!("volumeDevices/staging/{name}"),
            false => format!("{}/{}/globalmount", id.driver, sha256(&id.handle)),
        })
    }

    pub(crate) fn target(&self, pod_uid: &str, name: &str, block: bool) -> PathBuf {
        self.0.join(match block {
            true => format!("{PLUGIN}/volumeDevices/publish/{name}/{pod_uid}"),
            false => format!("pods/{pod_uid}/{POD_MOUNTS}/{name}/mount"),
        })
    }

    /// The link in a pod's directory to the target of a block volume.
    pub(crate) fn device_link(&self, pod_uid: &str, name: &str) -> PathBuf {
        self.0.join(format!("pods/{pod_uid}/{POD_DEVICES}/{name}"))
    }

    /// The directories that a pod's volumes share, innermost first.
    pub(crate) fn pod_directories(&self, pod_uid: &str) -> Vec<PathBuf> {
        let pod = self.0.join("pods").join(pod_uid);
        let inner = [POD_MOUNTS, POD_DEVICES].into_iter().flat_map(|path| Path::new(path).ancestors());
        inner.map(|path| pod.join(path)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_path_of_a_volume_names_its_root() {
        let (root, id) =
            (Root("/data/pods".into()), VolumeId { driver: "disk".into(), handle: "a/b".into() });
        for block in [false, true] {
            assert_eq!(Root::of(&root.staging(&id, "pv", block), false).unwrap().0, root.0);
            assert_eq!(Root::of(&root.target("uid", "pv", block), block).unwrap().0, root.0);
        }
    }
}
