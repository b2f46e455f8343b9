//! Which volumes a pod uses, and which of them a node can provide.

use k8s_openapi::api::core::v1::{
    ConfigMapProjection, DownwardAPIProjection, EmptyDirVolumeSource, EnvVar, HostPathVolumeSource,
    NFSVolumeSource, Pod, ProjectedVolumeSource, SecretProjection, Volume, VolumeDevice, VolumeMount,
    VolumeProjection,
};

use crate::huge_pages;
use crate::pod::pod_spec;

/// A volume of a supported type.
pub(crate) enum VolumeSource<'a> {
    /// ConfigMap, Secret and downward API volumes are projected volumes of one source.
    Projected(ProjectedVolumeSource),
    EmptyDir {
        source: &'a EmptyDirVolumeSource,
        memory: bool,
    },
    /// An emptyDir on hugetlbfs.
    HugePages(&'a EmptyDirVolumeSource),
    HostPath(&'a HostPathVolumeSource),
    Nfs(&'a NFSVolumeSource),
    Image,
    /// An inline volume of a CSI driver.
    Csi,
    /// A PersistentVolumeClaim, named by the pod or made for it.
    Claim {
        read_only: bool,
    },
}

impl<'a> VolumeSource<'a> {
    /// Fails with a message that names what is not supported.
    pub(crate) fn of(volume: &'a Volume) -> Result<Self, String> {
        if let Some(projected) = as_projected(volume) {
            let sources = || projected.sources.iter().flatten();
            if sources().any(|source| source.cluster_trust_bundle.is_some()) {
                return Err("the projection clusterTrustBundle is not supported".to_owned());
            }
            if sources().any(|source| source.pod_certificate.is_some()) {
                return Err("the projection podCertificate is not supported".to_owned());
            }
            Ok(Self::Projected(projected))
        } else if let Some(source) = &volume.empty_dir {
            match source.medium.as_deref().unwrap_or_default() {
                medium @ ("" | "Memory") => Ok(Self::EmptyDir { source, memory: !medium.is_empty() }),
                medium if medium.starts_with(huge_pages::MEDIUM) => Ok(Self::HugePages(source)),
                medium => Err(format!("the emptyDir medium {medium:?} is not supported")),
            }
        } else if let Some(source) = &volume.host_path {
            Ok(Self::HostPath(source))
        } else if let Some(source) = &volume.nfs {
            Ok(Self::Nfs(source))
        } else if volume.csi.is_some() {
            Ok(Self::Csi)
        } else if volume.image.is_some() {
            Ok(Self::Image)
        } else if let Some(source) = &volume.persistent_volume_claim {
            Ok(Self::Claim { read_only: source.read_only == Some(true) })
        } else if volume.ephemeral.is_some() {
            Ok(Self::Claim { read_only: false })
        } else {
            Err(unsupported_type(volume))
        }
    }
}

/// Names the type of a Volume or a PersistentVolumeSpec: its one field that is an object and not a common one.
pub(super) fn unsupported_type(volume: &impl serde::Serialize) -> String {
    let value = serde_json::to_value(volume).unwrap_or_default();
    let common = ["capacity", "claimRef", "nodeAffinity"];
    let mut fields = value.as_object().into_iter().flatten();
    match fields.find(|(name, value)| value.is_object() && !common.contains(&name.as_str())) {
        Some((name, _)) => format!("the volume type {name} is not supported"),
        None => "the volume has no type that this node knows".to_owned(),
    }
}

fn as_projected(volume: &Volume) -> Option<ProjectedVolumeSource> {
    let mut projection = VolumeProjection::default();
    let (default_mode, default_user) = if let Some(source) = volume.config_map.clone() {
        let (name, items, optional) = (source.name, source.items, source.optional);
        projection.config_map = Some(ConfigMapProjection { name, items, optional });
        (source.default_mode, source.default_user)
    } else if let Some(source) = volume.secret.clone() {
        let (name, items, optional) = (source.secret_name.unwrap_or_default(), source.items, source.optional);
        projection.secret = Some(SecretProjection { name, items, optional });
        (source.default_mode, source.default_user)
    } else if let Some(source) = volume.downward_api.clone() {
        projection.downward_api = Some(DownwardAPIProjection { items: source.items });
        (source.default_mode, source.default_user)
    } else {
        return volume.projected.clone();
    };
    Some(ProjectedVolumeSource { default_mode, default_user, sources: Some(vec![projection]) })
}

/// The volumes that some container mounts, has as a device or reads a variable from. Like upstream, we pass over the
/// others: charts declare volumes for Secrets that exist only with some values.
pub(crate) fn used_volumes(pod: &Pod) -> impl Iterator<Item = &Volume> {
    let is_used = |name: &str| uses(pod).any(|one| one.has_files_of(name) || one.has_device(name));
    pod_spec(pod).volumes.iter().flatten().filter(move |volume| is_used(&volume.name))
}

/// Fails if a container uses a block volume as files, or the reverse.
pub(super) fn check_volume_mode(pod: &Pod, name: &str, is_block: bool) -> Result<(), String> {
    let (mode, field) = if is_block { ("Block", "volumeMounts") } else { ("Filesystem", "volumeDevices") };
    if uses(pod).any(|one| if is_block { one.has_files_of(name) } else { one.has_device(name) }) {
        return Err(format!("volume {name} has volumeMode {mode}, but is specified in {field}"));
    }
    Ok(())
}

/// Where one container names volumes.
struct Uses<'a> {
    mounts: &'a Option<Vec<VolumeMount>>,
    devices: &'a Option<Vec<VolumeDevice>>,
    env: &'a Option<Vec<EnvVar>>,
}

fn uses(pod: &Pod) -> impl Iterator<Item = Uses<'_>> {
    let spec = pod_spec(pod);
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let ephemeral = spec.ephemeral_containers.iter().flatten();
    containers
        .map(|one| Uses { mounts: &one.volume_mounts, devices: &one.volume_devices, env: &one.env })
        .chain(ephemeral.map(|one| Uses {
            mounts: &one.volume_mounts,
            devices: &one.volume_devices,
            env: &one.env,
        }))
}

impl Uses<'_> {
    fn has_files_of(&self, volume: &str) -> bool {
        let mut files =
            self.env.iter().flatten().filter_map(|var| var.value_from.as_ref()?.file_key_ref.as_ref());
        self.mounts.iter().flatten().any(|mount| mount.name == volume)
            || files.any(|file| file.volume_name == volume)
    }

    fn has_device(&self, volume: &str) -> bool {
        self.devices.iter().flatten().any(|device| device.name == volume)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::config::fixtures::pod_with;

    #[test]
    fn a_volume_is_used_in_its_own_mode() {
        let pod = pod_with(json!({"volumeMounts": [{"name": "files"}], "volumeDevices": [{"name": "disk"}]}));
        let check = |name, is_block| check_volume_mode(&pod, name, is_block).err().unwrap_or_default();
        assert_eq!([check("files", false), check("disk", true)], ["", ""]);
        assert_eq!(
            check("files", true),
            "volume files has volumeMode Block, but is specified in volumeMounts"
        );
        assert_eq!(
            check("disk", false),
            "volume disk has volumeMode Filesystem, but is specified in volumeDevices"
        );
    }
}
