//! Further interfaces of pods, as Multus gives them: a pod's annotation names NetworkAttachmentDefinitions, and each of
//! those is a chain of CNI plugins. It adds routes through the pod's `eth0`, but never changes that interface.
//!
//! ```text
//! selection + definition ─► attachment ─► record on disk ─► sandbox (plugins, DHCP) ─► monitor, status
//!                                                                                    └► lan (routes, translation)
//! ```
//!
//! No lock is shared between pods while a plugin runs.

mod attachments;
mod inspect;

mod lan;
mod monitor;
mod pod;
mod sandbox;
mod status;

mod attachment;
mod definition;
mod dhcp;
mod error;
mod host_local;
mod plugin;
mod record;
mod routes;
mod selection;
#[cfg(test)]
mod tests;
mod translation;

pub use attachments::{Attachments, cleanup};
pub use error::{AttachmentError, Confinement};
pub use inspect::{is_granted, plugin_types, selected_networks};
