//! Enforces network policies on a node, in nftables. It selects nothing: the compiler's NodePolicy objects say what
//! holds for which pod.
//!
//! ```text
//! NodePolicy objects ─► NodeRules ─┐            ┌─► compile ─► table inet litek8s-policy ─► counters, drop log
//!     (or the checkpoint)          ├─► View ────┤
//! pod network ─► Gate ─► attachments┘            └─► sweep ─► conntrack marks of forbidden connections
//!                          └─► tables netdev and bridge litek8s-policy
//! ```
//!
//! The tables stay in force while no agent runs. `docs/networking/firewalls.md` lists their hooks.

mod attachment;
mod book;
mod compile;
mod domains;
mod lookups;
mod orphans;
mod view;

mod dataplane;
mod retention;
mod sweep;

mod ack;
mod checkpoint;
mod drop_log;
mod gate;
mod metrics;
mod options;
mod run;

#[cfg(test)]
mod fixtures;

pub use attachment::Attachment;
pub use gate::{Gate, GateError};
pub use lookups::Lookups;
pub use options::PolicyOptions;
pub use run::{Config, Enforcer};
