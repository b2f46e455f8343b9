//! The Service proxy: cluster addresses, node ports and LoadBalancer ports, as one nftables table. No packet passes
//! through the agent, so the rules go on working while it is down.
//!
//! ```text
//! watches ─► index ─► compile (one Service) ─► ruleset (all of them) ─► dataplane ─► kernel
//!            └───────────────── pure ───────────────────────────────┘
//! ```
//!
//! The index also hears what needs no server: reachability, unanswered connections, probes of single endpoints, and at a
//! start the checkpoint.
//!
//! LoadBalancer ports use DNAT, because a relay in the agent would hide the client's address and end with the agent.
//! `externalIPs` leave a node's own connections to the network, because any list of protected addresses would miss some
//! name server, proxy or registry.

mod inputs;
mod options;

mod compile;
mod flows;
mod frontend;
mod index;
mod marks;
mod owners;
mod ranking;
mod ruleset;
mod topology;

mod api_service;
mod checkpoint;
mod dataplane;
mod health;
mod host_ports;
mod metrics;
mod node_annotation;
mod pods;
mod probes;
mod run;
mod tunnel;
mod unanswered;

#[cfg(test)]
mod objects;

pub use host_ports::system_listeners;
pub use options::ProxyOptions;
pub use ruleset::DNAT_PRIORITIES;
pub use run::{Config, Proxy};
