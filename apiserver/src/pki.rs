//! The cluster's CA as it changes: rotations, withdrawn certificates, and whether the clock is fit for signing.
//!
//! ```text
//! litek8s certificate … ─► any server ─► State, sealed, in the store ─► every server ─► pki/state.json, certificates
//! ```
//! A rotation needs no order among the servers. Everything that the new CA signs comes with a cross-certificate, so
//! whoever still trusts only the old CA accepts it, and the old CA stays trusted until the rotation is finished.

mod follow;
mod keys;
mod renewal;
mod report;
mod serve;

pub(crate) use follow::{follow, update, use_keys};
pub(crate) use keys::distribute_keys;
pub(crate) use litek8s_cluster::certificates::CERTIFICATES;
pub(crate) use renewal::renew_authorities;
pub(crate) use report::member_certificates;
pub(crate) use serve::serve;
