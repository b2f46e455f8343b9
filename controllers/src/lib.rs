//! The controllers of the operator suite: virtual IPs (`vip`), pods as gateways (`gateway`), the WireGuard mesh (`mesh`)
//! and network policy (`policy`).
//!
//! All run on `runtime`: shared watches fill caches, and one loop calls the controller. Each of the first three reads
//! the objects into one input, turns that into a decision with the pure function `decide`, and writes the result to the API.
//! `policy` feeds an incremental compiler instead. `run` starts those that are enabled and makes sure, by a Lease or the
//! API server's leader term, that only one process runs each.
//!
//! The VIP controller decides nothing until all of its caches are synced. It places Services that share an address as
//! one, so failover needs to know nothing about sharing. The mesh controller lists each MeshPeer in its relay's Node,
//! so agents need no further watch, and route a peer like one of the relay's pods.

mod builder;
mod cleanup;
mod connect;
#[cfg(test)]
mod cpu_time;
mod gateway;
mod install;
mod kind;
mod metrics;
mod options;
mod policy;
mod requests;
mod run;
mod runtime;
mod writes;

pub mod cidr;
pub mod definitions;
pub mod lease;
pub mod mesh;
pub mod vip;

pub use builder::Builder;
pub use cleanup::{cleanup, uninstall};
pub use connect::{Handler, InProcess};
pub use metrics::ControllerMetrics;
pub use options::{ElectionOptions, Options, PolicyOptions, Settings};
pub use runtime::conditions::few;
pub use runtime::liveness::{Heard, LeaseFact, declared_timeouts};
