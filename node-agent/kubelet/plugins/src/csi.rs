//! The node's side of the Container Storage Interface. Drivers do all mounting and, except in [`cleanup()`], all
//! unmounting. This module removes only empty directories and its own files.
//!
//! ```text
//! plugins_registry ─► registry ─► node::drivers (CSINode, topology labels)
//!                        │
//! Manager ─► table ─► worker, one a volume ─► driver (gRPC)
//!   (what pods want)     ├─ plan, expansion, request: what to do next, and with which arguments. Pure
//!                        ├─ record, store: what may be mounted, stored before each call
//!                        └─ node::in_use: no mount before the attach controller is bound to wait for us
//! ```

mod api;
mod cleanup;
mod disk;
mod driver;
mod error;
mod expansion;
mod messages;
mod names;
mod node;
mod plan;
mod pod_volumes;
mod record;
mod registry;
mod request;
mod stats;
mod store;
mod table;
mod volume_data;
mod worker;

pub use cleanup::{cleanup, has_volumes, pods_with_volumes, root_of_volumes};
pub use error::Error;
pub use pod_volumes::{Manager, Mounted};
pub use stats::{Usage, VolumeStats};
