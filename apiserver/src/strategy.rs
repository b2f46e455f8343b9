//! The behaviour of single kinds beyond their schema: allocation, phases, immutable fields and the like. As in
//! kube-apiserver, each such kind has a strategy, which the endpoints call at fixed points of a read or write.

mod admission_registration;
mod autoscaler;
mod claim;
mod component_status;
mod config;
mod cron_job;
mod daemon_set;
mod deployment;
mod endpoints;
mod job;
mod limit_range;
mod namespace;
mod node;
mod persistent_volume;
mod plain;
mod pod;
mod rbac;
mod resource_slice;
mod service;
pub(crate) mod service_cidr;

pub use crate::api::strategy::{Change, Strategy, WriteContext};
pub(crate) use plain::for_builtin;
pub(crate) use service::IP_SPACE;

use crate::api::registry::Registry;

impl Registry {
    /// A registry of the built-in resources, with their strategies.
    pub fn new() -> Self {
        Self::with_strategies(for_builtin)
    }
}

impl Default for Registry {
    fn default() -> Self {
        Self::new()
    }
}
