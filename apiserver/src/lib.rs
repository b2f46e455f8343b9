//! The API server: serves the Kubernetes API from the replicated store in one process. It does not touch the kernel's
//! network, and does not contain the suite's controllers.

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
