//! Where the devices of plugins meet the rest of the kubelet: the Node's status, and a container's configuration.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use litek8s_client::{Client, NodeStatusPart};
use litek8s_image::Image;
use litek8s_plugins::devices::{ContainerEdits, Inventory, Manager, is_extended_resource};
use litek8s_runtime::{ContainerConfig, Device, Mount};

use crate::pod::pod_spec;

/// The name of this part of the Node's status.
const COMPONENT: &str = "devices";
/// Limits the writes that a plugin with flapping devices causes.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// Keeps the plugins' resources in the Node's status. The kubelet's own part must have been set: the parts together
/// replace the Node's capacity.
pub(crate) async fn report(client: &Client, manager: &Manager) {
    let mut inventory = manager.inventory();
    loop {
        let part = status_part(&inventory.borrow_and_update());
        client.node_status().set(COMPONENT, part);
        tokio::time::sleep(REPORT_INTERVAL).await;
        if inventory.changed().await.is_err() {
            return;
        }
    }
}

fn status_part(inventory: &Inventory) -> NodeStatusPart {
    let list = |counts: BTreeMap<String, usize>| {
        counts.into_iter().map(|(name, count)| (name, Quantity(count.to_string()))).collect()
    };
    NodeStatusPart {
        capacity: list(inventory.capacity()),
        allocatable: list(inventory.allocatable()),
        ..NodeStatusPart::default()
    }
}

/// Whether a pod asks for a resource that a plugin may have.
pub(crate) fn may_be_used_by(pod: &Pod) -> bool {
    litek8s_podspec::requests(pod_spec(pod)).iter().any(|(name, _)| is_extended_resource(name))
}

/// The image with the plugins' variables. As upstream, they override the image's, and the pod's override them.
pub(crate) fn with_variables(image: &Image, edits: &[ContainerEdits]) -> Image {
    let mut image = image.clone();
    let variables = edits.iter().flat_map(|edits| &edits.envs);
    image.config.env.extend(variables.map(|(name, value)| format!("{name}={value}")));
    image
}

/// Adds all but the variables. A mount of the pod keeps its path.
pub(crate) fn apply(edits: &ContainerEdits, config: &mut ContainerConfig) {
    for mount in &edits.mounts {
        if config
            .spec
            .mounts
            .iter()
            .all(|other| Path::new(&other.destination) != Path::new(&mount.container_path))
        {
            config.spec.mounts.push(Mount {
                source: mount.host_path.clone().into(),
                destination: mount.container_path.clone(),
                read_only: mount.read_only,
                ..Mount::default()
            });
        }
    }
    for spec in &edits.devices {
        let path = if spec.container_path.is_empty() { &spec.host_path } else { &spec.container_path };
        let mut device = Device::new(&spec.host_path, path);
        device.permissions.clone_from(&spec.permissions);
        config.devices.push(device);
    }
    config.cdi_devices.extend(edits.cdi_names().map(str::to_owned));
}
