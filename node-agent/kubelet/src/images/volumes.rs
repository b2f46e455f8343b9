//! Notes which images a pod's volumes show. The mounts outlive the agent, so the next one must hold the same images,
//! whatever their names point to by then and whether or not a registry answers.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use litek8s_daemon::files;
use litek8s_image::Image;

use super::Images;

/// In the pod's folder: image IDs by the names of volumes.
const FILE: &str = "volume-images.json";

impl Images {
    /// The images that were noted for the pod's volumes and are still there, by the names of the volumes.
    pub(crate) fn of_volumes(&self, pod_dir: &Path) -> BTreeMap<String, Image> {
        let bytes = std::fs::read(pod_dir.join(FILE)).unwrap_or_default();
        let ids: BTreeMap<String, String> = serde_json::from_slice(&bytes).unwrap_or_default();
        ids.into_iter().filter_map(|(volume, id)| Some((volume, self.by_id(&id)?))).collect()
    }
}

/// To be called before the images are mounted.
pub(crate) async fn note_volume_images(pod_dir: PathBuf, images: &BTreeMap<String, Image>) -> io::Result<()> {
    let ids: BTreeMap<_, _> = images.iter().map(|(volume, image)| (volume, &image.id)).collect();
    let bytes = serde_json::to_vec(&ids)?;
    let write = move || {
        files::private_directory(&pod_dir)?;
        files::write_private(&pod_dir.join(FILE), &bytes)
    };
    tokio::task::spawn_blocking(write).await?
}
