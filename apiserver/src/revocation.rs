//! `litek8s revoke-machine`: removes a lost machine, and replaces every credential of the cluster that it knew.
//!
//! ```text
//! command ─► any server: plan ─► Revocation, sealed with the keys ─► leader: one stage after the other
//! ```
//! The command only watches. Every stage can be repeated, so a new leader continues where the last one stopped. Nothing
//! here undoes what somebody has done with those credentials.

mod exposure;
mod plan;
mod progress;
mod serve;
mod stages;

pub(crate) use litek8s_cluster::revocation::PATH;
pub(crate) use progress::store_receipts;
pub(crate) use serve::serve;
pub(crate) use stages::run;
