//! The scheduler, the volume binder and the controller of standby copies as pure code.
//!
//! All are state machines with the same three calls. `apply` takes a [`Change`] of the cluster, `next_task` returns
//! the writes to make, and `finish` takes their [`Outcome`]. Tasks may run in parallel. The caller must apply the
//! changes that a task made before it calls `finish`. Time is an argument: a `Duration` since any fixed moment.
//!
//! One scheduling cycle runs `filter`, then `score`, or `preemption` if no node is left. The rules, weights and
//! messages are those of kube-scheduler's default profile.

mod action;
mod csi;
mod object;

mod cluster;
mod fault;
mod label_groups;
mod node;
mod pod;
mod services;
mod storage;

mod affinity;
mod filter;
mod preemption;
mod queue;
mod score;
mod spread;
mod volumes;

mod binder;
mod scheduler;
mod standby;

pub use action::{Action, Event, EventType, Outcome, Task};
pub use binder::{Binder, Item};
pub use csi::CsiKind;
pub use object::{Change, Key, Kind, Reference};
pub use queue::Attempt;
pub use scheduler::{SCHEDULER_NAME, Scheduler};
pub use standby::{StandbyItem, Standbys};

/// Who provisions the volumes of classes with the provisioner `rancher.io/local-path`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LocalPath {
    /// The [`Binder`].
    #[default]
    BuiltIn,
    /// Another program, as for any other provisioner.
    External,
}

#[cfg(test)]
mod tests;
