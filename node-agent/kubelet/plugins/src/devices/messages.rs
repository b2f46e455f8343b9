//! The messages of the device plugin API, without NUMA topology. Those that are also stored must keep their fields' names.

use std::collections::BTreeMap;

use prost::Message;
use serde::{Deserialize, Serialize};

/// The prefix of the annotations in which plugins named CDI devices before there was a field.
const CDI_ANNOTATION: &str = "cdi.k8s.io/";

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RegisterRequest {
    #[prost(string, tag = "1")]
    pub(crate) version: String,
    #[prost(string, tag = "2")]
    pub(crate) endpoint: String,
    #[prost(string, tag = "3")]
    pub(crate) resource_name: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct DevicePluginOptions {
    #[prost(bool, tag = "1")]
    pub(crate) pre_start_required: bool,
    #[prost(bool, tag = "2")]
    pub(crate) get_preferred_allocation_available: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ListAndWatchResponse {
    #[prost(message, repeated, tag = "1")]
    pub(crate) devices: Vec<Device>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Device {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    #[prost(string, tag = "2")]
    pub(crate) health: String,
}

/// `ContainerAllocateRequest`, `ContainerPreferredAllocationResponse` and `PreStartContainerRequest`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct DeviceIds {
    #[prost(string, repeated, tag = "1")]
    pub(crate) ids: Vec<String>,
}

/// `AllocateRequest` and `PreferredAllocationResponse`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct DeviceIdsByContainer {
    #[prost(message, repeated, tag = "1")]
    pub(crate) containers: Vec<DeviceIds>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct PreferredAllocationRequest {
    #[prost(message, repeated, tag = "1")]
    pub(crate) containers: Vec<ContainerPreferredAllocationRequest>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ContainerPreferredAllocationRequest {
    #[prost(string, repeated, tag = "1")]
    pub(crate) available: Vec<String>,
    #[prost(string, repeated, tag = "2")]
    pub(crate) must_include: Vec<String>,
    #[prost(int32, tag = "3")]
    pub(crate) size: i32,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct AllocateResponse {
    #[prost(message, repeated, tag = "1")]
    pub(crate) containers: Vec<ContainerEdits>,
}

/// What a plugin adds to a container: its `ContainerAllocateResponse`.
#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ContainerEdits {
    /// Environment variables.
    #[prost(btree_map = "string, string", tag = "1")]
    pub envs: BTreeMap<String, String>,
    /// Bind mounts.
    #[prost(message, repeated, tag = "2")]
    pub mounts: Vec<Mount>,
    /// Device nodes.
    #[prost(message, repeated, tag = "3")]
    pub devices: Vec<DeviceSpec>,
    #[prost(btree_map = "string, string", tag = "4")]
    annotations: BTreeMap<String, String>,
    #[prost(message, repeated, tag = "5")]
    cdi_devices: Vec<CdiDevice>,
}

impl ContainerEdits {
    /// The CDI devices, each as `vendor/class=name`.
    pub fn cdi_names(&self) -> impl Iterator<Item = &str> {
        let annotated = self.annotations.iter().filter(|(key, _)| key.starts_with(CDI_ANNOTATION));
        let named = self.cdi_devices.iter().map(|device| device.name.as_str());
        named.chain(annotated.flat_map(|(_, names)| names.split(',')))
    }
}

/// A file or directory of the host.
#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Mount {
    /// Where the container has it.
    #[prost(string, tag = "1")]
    pub container_path: String,
    /// Where the host has it.
    #[prost(string, tag = "2")]
    pub host_path: String,
    /// Whether the container cannot write to it.
    #[prost(bool, tag = "3")]
    pub read_only: bool,
}

/// A device node of the host, or a directory of them.
#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeviceSpec {
    /// Where the container has it.
    #[prost(string, tag = "1")]
    pub container_path: String,
    /// Where the host has it.
    #[prost(string, tag = "2")]
    pub host_path: String,
    /// Some of the letters `rwm`.
    #[prost(string, tag = "3")]
    pub permissions: String,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
struct CdiDevice {
    #[prost(string, tag = "1")]
    name: String,
}
