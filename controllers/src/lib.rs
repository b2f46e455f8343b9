//! The controllers of the operator suite: virtual IPs (`vip`), pods as gateways (`gateway`) and the WireGuard mesh
//! (`mesh`).
//!
//! Each controller is a folder of the same shape: watches fill `caches`, `gather` turns objects into facts, the pure
//! function `decide` turns facts into a decision, and `execute` writes it to the API. `run` starts those that are
//! enabled and makes sure, by a Lease or the API server's leader term, that only one process writes.

mod cidr;
mod connect;
mod definitions;
mod install;
mod lease;
mod metrics;
mod options;
mod requests;
mod run;
mod runtime;

pub mod gateway;
pub mod inspect;
pub mod mesh;
pub mod vip;

pub use connect::InProcess;
pub use metrics::ControllerMetrics;
pub use options::{Options, Settings};
pub use run::{run, run_in_process, run_with_client};
