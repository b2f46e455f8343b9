//! The controllers of built-in kinds, such as Deployments, Jobs and EndpointSlices, as pure code. They create, count and
//! delete objects as kube-controller-manager does, except on nodes that are dead or cut off; running the pods is up to
//! the nodes.
//!
//! The caller passes every change of the store to the [`Index`] and then to each of [`CONTROLLERS`], which names the keys
//! to sync. [`Controller::decide`] examines one key in one view and returns the writes that it needs. No record of pending
//! creations is kept, because every write is visible in the next view. (Only a write that times out may appear later; a
//! pod too many is then deleted again.) Nothing is polled: the only timers are those that decisions ask for.
//!
//! Two further pure controllers have interfaces of their own: [`attach`] attaches CSI volumes to nodes, and [`backups`]
//! schedules and expires backups. [`quota`] computes what objects use of a ResourceQuota, also for admission.

mod action;
mod controllers;
mod facts;
mod kind;
mod triggers;

mod index;
mod labels;
mod nodes;
mod pod;
mod related;

mod claim;
mod hash;
mod placement;
mod read;
mod revision;
mod service;
mod template;

mod cron_job;
mod daemon_set;
mod deployment;
mod disruption;
mod endpoint_slice;
mod endpoints;
mod job;
mod mirroring;
mod node;
mod pod_garbage;
mod protection;
mod replica_set;
mod resource_quota;
mod secret;
mod stateful_set;
mod taint_eviction;

pub mod amount;
pub mod attach;
pub mod backups;
pub mod failover;
pub mod quota;

pub use action::{Action, Decision, Event, Failure};
pub use controllers::{CONTROLLERS, Controller};
pub use daemon_set::TEMPLATE_GENERATION;
pub use facts::{Discovery, Facts, TokenSigner};
pub use index::{Change, Index};
pub use kind::Kind;
pub use protection::{ATTRIBUTES_CLASS_PROTECTION, CLAIM_PROTECTION, VOLUME_PROTECTION};

#[cfg(test)]
mod tests;
