//! The node's side of the device plugin API, `v1beta1`. It never talks to the API server, and opens no device.
//!
//! ```text
//! socket (kubelet.sock), plugins_registry ─► registry (ListAndWatch) ─► inventory ─► the Node's capacity
//!                                                                          │
//! a container's start ─► Manager ─► allocations (pure) ─► plugin (Allocate) ─► checkpoint
//! ```
//!
//! A container gets its devices when it starts, not at its pod's admission. So a plugin that is missing, slow or broken
//! fails no pod, and delays only the containers that need it.

mod allocations;
mod checkpoint;
mod error;
mod inventory;
mod messages;
mod plugin;
mod pod_devices;
mod pod_resources;
mod registry;
mod socket;

pub use checkpoint::remove_checkpoint;
pub use error::Error;
pub use inventory::Inventory;
pub use messages::{ContainerEdits, DeviceSpec, Mount};
pub use plugin::is_extended_resource;
pub use pod_devices::Manager;
pub use socket::{DIRECTORY, POD_RESOURCES, remove_socket};
