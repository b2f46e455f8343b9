//! `vol_data.json`, upstream's note beside each mount of a file system. Some drivers read it to find their volumes after a
//! restart. We read it only in place of a damaged record, so what another kubelet has left is never taken over. Blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::csi::names::{PLUGIN, POD_MOUNTS, Root, VolumeId, sha256};
use crate::csi::record::{Mount, Record, State};
use crate::csi::request::Request;

pub(crate) const FILE: &str = "vol_data.json";

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct VolumeData {
    driver_name: String,
    volume_handle: String,
    #[serde(rename = "specVolID")]
    name: String,
    node_name: String,
    #[serde(rename = "attachmentID")]
    attachment: String,
    volume_lifecycle_mode: String,
}

/// Writes the file beside the staging or target `path`.
pub(crate) fn write(path: &Path, request: &Request, node: &str) -> io::Result<()> {
    let data = serde_json::to_vec(&VolumeData {
        driver_name: request.id.driver.clone(),
        volume_handle: request.id.handle.clone(),
        name: request.name.clone(),
        node_name: node.to_owned(),
        attachment: request.id.attachment(node),
        volume_lifecycle_mode: request.lifecycle_mode().to_owned(),
    })?;
    litek8s_volume::directory::write_file(&path.with_file_name(FILE), &data, 0o600).map_err(io::Error::other)
}

fn children(directory: PathBuf) -> impl Iterator<Item = PathBuf> {
    directory.read_dir().into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Records for the volumes whose unique names have these hashes, with every path uncertain.
pub(crate) fn reconstruct(root: &Root, damaged: &BTreeSet<String>) -> Vec<Record> {
    if damaged.is_empty() {
        return Vec::new();
    }
    let staged = children(root.0.join(PLUGIN))
        .flat_map(children)
        .map(|directory| (directory.join("globalmount"), None));
    let published = children(root.0.join("pods")).flat_map(|pod| {
        let uid = pod.file_name().map(|uid| uid.to_string_lossy().into_owned());
        children(pod.join(POD_MOUNTS)).map(move |directory| (directory.join("mount"), uid.clone()))
    });
    let mut records = BTreeMap::new();
    for (path, pod_uid) in staged.chain(published) {
        let content = std::fs::read(path.with_file_name(FILE)).unwrap_or_default();
        let Ok(data) = serde_json::from_slice::<VolumeData>(&content) else { continue };
        let id = VolumeId { driver: data.driver_name, handle: data.volume_handle };
        if damaged.contains(&sha256(&id.unique_name())) {
            let record =
                records.entry(id.clone()).or_insert(Record { id, attached: true, ..Record::default() });
            record
                .mounts
                .insert(path, Mount { pod_uid, name: data.name, block: false, state: State::Uncertain });
        }
    }
    records.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_volume_of_a_damaged_record_is_reconstructed() {
        let directory = tempfile::tempdir().unwrap();
        let root = Root(directory.path().to_owned());
        let id = VolumeId { driver: "d".into(), handle: "ours".into() };
        let (staging, target) = (root.staging(&id, "pv", false), root.target("uid", "pv", false));
        for (path, handle) in
            [(&staging, "ours"), (&target, "ours"), (&root.target("other", "pv", false), "foreign")]
        {
            std::fs::create_dir_all(path).unwrap();
            let data = serde_json::json!({"driverName": "d", "volumeHandle": handle});
            std::fs::write(path.with_file_name(FILE), data.to_string()).unwrap();
        }
        let records = reconstruct(&root, &[sha256(&id.unique_name())].into());
        assert_eq!((records.len(), records[0].staging()), (1, Some(staging.as_path())));
        assert_eq!(records[0].targets().collect::<Vec<_>>(), [(target.as_path(), "uid")]);
    }
}
