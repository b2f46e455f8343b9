//! Cluster DNS, answered on every node: Kubernetes' DNS specification 1.1.0, node names, static hosts and rewrites. All other
//! names are forwarded.
//!
//! ```text
//! watches ─► follow ─► view ◄─► checkpoint           link: routes the address of kube-dns to the sockets
//!                       │
//! sockets ─► server ─► resolver ─► zone (pure)
//!                          └─────► forward ─► cache, the host's resolvers
//! ```
//!
//! The sockets are in a network namespace of their own, so they compete with no resolver of the host for port 53.

mod dns;
mod options;
mod relay;

mod checkpoint;
mod follow;
mod index;
mod objects;
mod observed;
mod settings;
mod view;

mod clients;
mod forward;
mod message;
mod name;
mod observer;
mod resolver;
mod zone;

mod datagrams;
mod limiter;
mod link;
mod metrics;
mod queues;
mod server;
mod sockets;

#[cfg(test)]
mod fixtures;

pub use clients::{Clients, Forwarding};
pub use dns::{Config, Dns, cleanup};
pub use forward::search_domains;
pub use observer::AnswerObserver;
pub use options::DnsOptions;
pub use relay::Relay;
pub use settings::corefile::check_coredns_custom;
