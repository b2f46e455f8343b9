//! One pod's use of one volume, and the arguments that follow from it for a driver. Pure.
//!
//! A driver receives only the first of a PersistentVolume's access modes. A CSIDriver's `seLinuxMount` has no effect,
//! because containers get no SELinux labels.

use std::fmt::Display;
use std::path::PathBuf;

use k8s_openapi::api::core::v1::{
    CSIPersistentVolumeSource, ObjectReference, PersistentVolume, Pod, SecretReference, Volume,
};
use k8s_openapi::api::storage::v1::CSIDriverSpec;
use kube::{Resource, ResourceExt};
use litek8s_volume::fs_group::{ChangePolicy, FsGroup};

use crate::csi::driver::Capabilities;
use crate::csi::error::{Error, Operation};
use crate::csi::expansion::storage;
use crate::csi::messages::{AccessMode, Capability, Map, Mode, MountVolume, VolumeCapability};
use crate::csi::names::{Root, VolumeId, check_file_name, sha256};

pub(crate) struct Request {
    pub(crate) id: VolumeId,
    /// Of the PersistentVolume, or of an inline volume in its pod.
    pub(crate) name: String,
    pub(crate) name_in_pod: String,
    pub(crate) target: PathBuf,
    pub(crate) pod: ObjectReference,
    pub(crate) pod_uid: String,
    pub(crate) service_account: String,
    pub(crate) claim: Option<ObjectReference>,
    /// The PersistentVolume's, in bytes.
    pub(crate) capacity: i64,
    /// An inline volume's is converted.
    pub(crate) source: CSIPersistentVolumeSource,
    pub(crate) inline: bool,
    pub(crate) block: bool,
    pub(crate) read_only: bool,
    access_modes: Vec<String>,
    mount_options: Vec<String>,
    fs_group: Option<u32>,
    change_policy: ChangePolicy,
}

/// Whether the pod asks for `volume` read-only.
pub(crate) fn is_read_only(volume: &Volume) -> bool {
    let of_claim = volume.persistent_volume_claim.as_ref().and_then(|claim| claim.read_only);
    of_claim.or_else(|| volume.csi.as_ref()?.read_only) == Some(true)
}

fn claim_name(volume: &Volume) -> Option<&str> {
    Some(volume.persistent_volume_claim.as_ref()?.claim_name.as_str())
}

fn inline_source(pod: &Pod, volume: &Volume) -> Option<CSIPersistentVolumeSource> {
    let source = volume.csi.clone()?;
    Some(CSIPersistentVolumeSource {
        driver: source.driver,
        volume_handle: format!("csi-{}", sha256(&format!("{}{}", pod.uid()?, volume.name))),
        fs_type: source.fs_type,
        volume_attributes: source.volume_attributes,
        node_publish_secret_ref: source
            .node_publish_secret_ref
            .map(|secret| SecretReference { name: Some(secret.name), namespace: pod.namespace() }),
        ..CSIPersistentVolumeSource::default()
    })
}

impl Request {
    pub(crate) fn new(
        root: &Root,
        pod: &Pod,
        volume: &Volume,
        persistent: Option<&PersistentVolume>,
    ) -> Result<Self, String> {
        let pod_spec = pod.spec.as_ref().ok_or("the pod has no spec")?;
        let spec = persistent.and_then(|persistent| persistent.spec.clone()).unwrap_or_default();
        let source = spec.csi.or_else(|| inline_source(pod, volume)).ok_or("it is not a CSI volume")?;
        let name = persistent.map_or_else(|| volume.name.clone(), ResourceExt::name_any);
        let pod_uid = pod.uid().unwrap_or_default();
        [&name, &pod_uid, &source.driver].into_iter().try_for_each(|name| check_file_name(name))?;
        let block = spec.volume_mode.as_deref() == Some("Block");
        let security = pod_spec.security_context.as_ref();
        // A pod that names a claim twice has one target for both.
        let mut same_claim = pod_spec
            .volumes
            .iter()
            .flatten()
            .filter(|other| claim_name(other).is_some() && claim_name(other) == claim_name(volume));
        Ok(Self {
            id: VolumeId { driver: source.driver.clone(), handle: source.volume_handle.clone() },
            target: root.target(&pod_uid, &name, block),
            name,
            name_in_pod: volume.name.clone(),
            pod: pod.object_ref(&()),
            pod_uid,
            service_account: pod_spec.service_account_name.clone().unwrap_or_else(|| "default".to_owned()),
            claim: spec.claim_ref,
            capacity: storage(spec.capacity.as_ref()).map_or(0, litek8s_podspec::quantity::units),
            source,
            inline: persistent.is_none(),
            block,
            read_only: is_read_only(volume) && same_claim.all(is_read_only),
            access_modes: spec.access_modes.unwrap_or_else(|| vec!["ReadWriteOnce".to_owned()]),
            mount_options: spec.mount_options.unwrap_or_default(),
            fs_group: security.and_then(|security| u32::try_from(security.fs_group?).ok()),
            change_policy: match security.and_then(|security| security.fs_group_change_policy.as_deref()) {
                Some("OnRootMismatch") => ChangePolicy::OnRootMismatch,
                _ => ChangePolicy::Always,
            },
        })
    }

    pub(crate) fn failed(&self, operation: Operation, cause: impl Display) -> Error {
        operation.failed(&self.name, self.block, cause)
    }

    pub(crate) fn has_access_mode(&self, mode: &str) -> bool {
        self.access_modes.iter().any(|one| one == mode)
    }

    pub(crate) fn lifecycle_mode(&self) -> &'static str {
        if self.inline { "Ephemeral" } else { "Persistent" }
    }

    /// Any user can write an inline volume's attributes, so a driver gets one only if its CSIDriver says so.
    pub(crate) fn check_lifecycle_mode(&self, driver: Option<&CSIDriverSpec>) -> Result<(), String> {
        let (mode, default) = (self.lifecycle_mode(), ["Persistent".to_owned()]);
        let modes = driver.and_then(|driver| driver.volume_lifecycle_modes.as_deref());
        let modes = modes.filter(|modes| !modes.is_empty()).unwrap_or(&default);
        if modes.iter().any(|one| one == mode) {
            return Ok(());
        }
        let cause = if driver.is_some() {
            format!("only supports {modes:?}")
        } else {
            "no CSIDriver object".to_owned()
        };
        Err(format!("volume mode {mode:?} not supported by driver {} ({cause})", self.id.driver))
    }

    pub(crate) fn capability(&self, driver: &Capabilities) -> VolumeCapability {
        let mode = match (
            self.access_modes.first().map(String::as_str),
            driver.has(Capability::SingleNodeMultiWriter),
        ) {
            (Some("ReadOnlyMany"), _) => Mode::MultiNodeReaderOnly,
            (Some("ReadWriteMany"), _) => Mode::MultiNodeMultiWriter,
            (Some("ReadWriteOncePod"), true) => Mode::SingleNodeSingleWriter,
            (_, true) => Mode::SingleNodeMultiWriter,
            (_, false) => Mode::SingleNodeWriter,
        };
        let group = self.fs_group.filter(|_| driver.has(Capability::VolumeMountGroup));
        VolumeCapability {
            block: self.block.then_some(()),
            mount: (!self.block).then(|| MountVolume {
                fs_type: self.source.fs_type.clone().unwrap_or_default(),
                mount_flags: self.mount_options.clone(),
                volume_mount_group: group.map(|group| group.to_string()).unwrap_or_default(),
            }),
            access_mode: Some(AccessMode { mode: mode as i32 }),
        }
    }

    /// The `volume_context` of `NodePublishVolume`. The facts of the pod replace attributes of the same name.
    pub(crate) fn volume_context(&self, driver: &CSIDriverSpec) -> Map {
        let mut context = self.source.volume_attributes.clone().unwrap_or_default();
        if driver.pod_info_on_mount == Some(true) {
            let facts = [
                ("pod.name", self.pod.name.clone().unwrap_or_default()),
                ("pod.namespace", self.pod.namespace.clone().unwrap_or_default()),
                ("pod.uid", self.pod_uid.clone()),
                ("serviceAccount.name", self.service_account.clone()),
                ("ephemeral", self.inline.to_string()),
            ];
            context.extend(facts.map(|(key, value)| (format!("csi.storage.k8s.io/{key}"), value)));
        }
        context
    }

    /// The group that the node itself is to give the volume's files.
    pub(crate) fn ownership(
        &self,
        driver: &CSIDriverSpec,
        capabilities: &Capabilities,
    ) -> Option<(FsGroup, ChangePolicy)> {
        let by_policy = match driver.fs_group_policy.as_deref() {
            Some("None") => false,
            Some("File") => true,
            _ => {
                self.source.fs_type.as_ref().is_some_and(|name| !name.is_empty())
                    && (self.has_access_mode("ReadWriteOnce") || self.has_access_mode("ReadWriteOncePod"))
            }
        };
        let applies =
            by_policy && !self.block && !self.read_only && !capabilities.has(Capability::VolumeMountGroup);
        applies.then_some((FsGroup { gid: self.fs_group?, read_only: false }, self.change_policy))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn request(volumes: Value, persistent: Value) -> Result<Request, String> {
        let spec = json!({"containers": [], "volumes": volumes, "securityContext": {"fsGroup": 7}});
        let pod: Pod =
            from_value(json!({"metadata": {"name": "web", "namespace": "ns", "uid": "a"}, "spec": spec}))
                .unwrap();
        let persistent: Option<PersistentVolume> = from_value(persistent).unwrap();
        Request::new(&Root("/k".into()), &pod, &from_value(volumes[0].clone()).unwrap(), persistent.as_ref())
    }

    fn claimed(mode: &str, fs_type: &str, read_only: &[bool]) -> Request {
        let volumes = read_only
            .iter()
            .map(|one| json!({"name": "v", "persistentVolumeClaim": {"claimName": "c", "readOnly": one}}));
        let spec =
            json!({"accessModes": [mode], "csi": {"driver": "d", "volumeHandle": "h", "fsType": fs_type}});
        request(volumes.collect(), json!({"metadata": {"name": "pv"}, "spec": spec})).unwrap()
    }

    fn with(capability: Capability) -> Capabilities {
        Capabilities([capability as i32].into())
    }

    #[test]
    fn access_modes_depend_on_the_driver() {
        for (mode, expected) in [
            ("ReadWriteOnce", [1, 7]),
            ("ReadWriteOncePod", [1, 6]),
            ("ReadOnlyMany", [3, 3]),
            ("ReadWriteMany", [5, 5]),
        ] {
            let drivers = [Capabilities::default(), with(Capability::SingleNodeMultiWriter)];
            assert_eq!(
                drivers.map(|driver| claimed(mode, "", &[false])
                    .capability(&driver)
                    .access_mode
                    .unwrap()
                    .mode),
                expected
            );
        }
    }

    #[test]
    fn fs_group_is_applied_by_the_policy_or_by_the_driver() {
        for (policy, request, applies) in [
            (None, claimed("ReadWriteOnce", "ext4", &[false]), true),
            (None, claimed("ReadWriteOncePod", "ext4", &[true, false]), true),
            (None, claimed("ReadWriteOnce", "", &[false]), false),
            (None, claimed("ReadWriteMany", "ext4", &[false]), false),
            (Some("File"), claimed("ReadWriteMany", "", &[false]), true),
            (Some("File"), claimed("ReadWriteOnce", "ext4", &[true]), false),
            (Some("None"), claimed("ReadWriteOnce", "ext4", &[false]), false),
        ] {
            let spec =
                CSIDriverSpec { fs_group_policy: policy.map(str::to_owned), ..CSIDriverSpec::default() };
            assert_eq!(request.ownership(&spec, &Capabilities::default()).is_some(), applies);
            let driver = with(Capability::VolumeMountGroup);
            assert_eq!(request.ownership(&spec, &driver), None);
            assert_eq!(request.capability(&driver).mount.unwrap().volume_mount_group, "7");
        }
    }

    #[test]
    fn an_inline_volume_needs_its_drivers_consent_and_cannot_name_another_pod() {
        let key = "csi.storage.k8s.io/pod.namespace";
        let csi = json!({"driver": "d", "volumeAttributes": {key: "other"}});
        assert!(request(json!([{"name": "../x", "csi": csi}]), Value::Null).is_err());
        let inline = request(json!([{"name": "bc", "csi": csi}]), Value::Null).unwrap();
        assert_eq!(inline.id.handle, "csi-ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
        assert_eq!(inline.target.to_str(), Some("/k/pods/a/volumes/kubernetes.io~csi/bc/mount"));
        assert!(inline.check_lifecycle_mode(None).is_err());
        assert!(inline.check_lifecycle_mode(Some(&CSIDriverSpec::default())).is_err());
        let spec: CSIDriverSpec =
            from_value(json!({"volumeLifecycleModes": ["Ephemeral"], "podInfoOnMount": true})).unwrap();
        assert_eq!(inline.check_lifecycle_mode(Some(&spec)), Ok(()));
        assert_eq!(inline.volume_context(&spec)[key], "ns");
    }
}
