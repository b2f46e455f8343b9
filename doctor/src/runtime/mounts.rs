//! Finds the volume at a path of a container. Pure.

use std::path::Path;

use k8s_openapi::api::core::v1::{Container, Pod, Volume, VolumeMount};

/// The innermost mount that has the path, and its volume.
pub(crate) fn mount_of<'a>(
    pod: &'a Pod,
    container: &'a Container,
    path: &str,
) -> Option<(&'a VolumeMount, &'a Volume)> {
    let mounts = container.volume_mounts.iter().flatten();
    let above = mounts.filter(|mount| Path::new(path).starts_with(&mount.mount_path));
    let mount = above.max_by_key(|mount| mount.mount_path.len())?;
    Some((mount, pod.spec.as_ref()?.volumes.iter().flatten().find(|volume| volume.name == mount.name)?))
}
