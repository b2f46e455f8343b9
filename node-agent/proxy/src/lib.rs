//! The Service proxy: cluster addresses, node ports and LoadBalancer ports, as one nftables table. No packet passes
//! through the agent, so the rules go on working while it is down.
//!
//! ```text
//! watches ─► index ─► compile (one Service) ─► ruleset (all of them) ─► dataplane ─► kernel
//!            └───────────────── pure ───────────────────────────────┘
//! ```

mod inputs;
mod options;

mod compile;
mod flows;
mod frontend;
mod index;
mod ruleset;
mod topology;

mod api_service;
mod dataplane;
mod health;
mod host_ports;
mod metrics;
mod run;

#[cfg(test)]
mod objects;

pub use options::ProxyOptions;
pub use run::{Config, Proxy};
