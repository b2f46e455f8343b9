//! The API server: serves the Kubernetes API from the replicated store in one process. It does not touch the kernel's
//! network, and does not contain the suite's controllers.
//!
//! The main modules form these layers. A module imports only from its own layer and from those below it.
//!
//! | layer | modules |
//! | --- | --- |
//! | wiring | `run`, `routes` |
//! | the leader's tasks | `leader`, `scheduler`, `events`, `coalescing` |
//! | the cluster's own state | `servers`, `pki`, `bootstrap`, `bundled_definitions` |
//! | handlers | `filters`, `endpoints` (a file for each verb), `watch`, `reviews`, `streams`, `join`, `heartbeats` |
//! | kinds | `strategy` (built-in kinds), `extensions` (CRDs), `aggregation` (APIServices), `certificates` |
//! | shared state | `api` |
//! | parts of that state | `admission`, `backends`, `egress`, `options`, `server` (TLS and HTTP) |
//! | identity and permission | `authentication`, `authorization`, `audit`, `flow_control`, `authority` (the CA) |
//! | foundation | `request`, `response`, `decoding`, `selection`, `storage`, `watch_cache` |
//!
//! Nothing below `api` names `Api`, so admission gets a `Context` with only the parts that it uses. The add-on's
//! controllers call the server's handler with a token of the leader's term. They get the same filters and RBAC as any
//! client, without the cost of TLS and a socket.
//!
//! What a node reports about itself is checked when the node writes it, so that all readers see the same result.
//!
//! Two shortcuts keep writes cheap. In a create or a merge patch, `managedFields` stay unparsed text unless a webhook
//! or policy may see them. A patch of only `metadata` and `status` skips the pruning and defaults of the `spec`.

// The nested futures of the whole server exceed the default limit of 128.
#![recursion_limit = "256"]

pub mod admission;
pub mod aggregation;
pub mod api;
pub mod audit;
pub mod authentication;
mod authority;
pub mod authorization;
mod backends;
mod backups;
pub mod bootstrap;
mod bundled_definitions;
mod certificates;
mod coalescing;
mod decoding;
mod egress;
pub mod endpoints;
mod events;
mod extensions;
pub mod filters;
pub mod flow_control;
mod full_disk;
pub mod health;
mod heartbeats;
pub mod join;
pub mod kubeconfig;
mod leader;
pub mod metrics;
pub mod monitoring;
mod node_index;
mod node_keys;
mod node_stats;
mod object_meta;
pub mod options;
pub mod pki;
pub mod request;
mod resource_metrics;
pub mod response;
pub mod reviews;
pub mod revocation;
mod routes;
pub mod run;
mod scheduler;
mod selection;
pub mod server;
pub mod servers;
pub mod service_account;
mod storage;
pub mod strategy;
pub mod streams;
pub mod version;
pub mod watch;
mod watch_cache;

pub use api::registry;
