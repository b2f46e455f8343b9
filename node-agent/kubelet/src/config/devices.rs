//! The block volumes of a container (`volumeDevices`).

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, VolumeDevice};
use litek8s_runtime::Device;

use crate::volumes::MountedVolume;

pub(super) fn of(
    container: &Container,
    volumes: &BTreeMap<String, MountedVolume>,
) -> Result<Vec<Device>, String> {
    let device = |VolumeDevice { name, device_path }: &VolumeDevice| {
        if !device_path.starts_with('/') {
            return Err(format!("error DevicePath `{device_path}` must be an absolute path"));
        }
        let volume = volumes.get(name).filter(|volume| volume.block).ok_or_else(|| {
            format!("cannot find block volume {name:?} to pass into container {:?}", container.name)
        })?;
        let mut device = Device::new(&volume.path, device_path);
        device.read_only = volume.read_only;
        Ok(device)
    };
    container.volume_devices.iter().flatten().map(device).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::config::fixtures::parse;

    #[test]
    fn only_a_block_volume_becomes_a_device() {
        let devices = |block, path: &str| {
            let volume = MountedVolume { path: "/source".into(), read_only: true, projected: false, block };
            let container = json!({"name": "c", "volumeDevices": [{"name": "v", "devicePath": path}]});
            of(&parse(container), &[("v".to_owned(), volume)].into())
        };
        let mut expected = Device::new("/source", "/dev/v");
        expected.read_only = true;
        assert_eq!(devices(true, "/dev/v").unwrap(), [expected]);
        assert!(devices(false, "/dev/v").is_err() && devices(true, "dev/v").is_err());
    }
}
