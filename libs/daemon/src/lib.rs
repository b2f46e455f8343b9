//! What all daemons share: logs, shutdown, metrics, health, files and PKI. Nothing here knows Kubernetes objects.
//!
//! All TLS uses rustls with one provider, aws-lc-rs. Metrics use `prometheus-client`, because the crate `prometheus`
//! had gone without a release for 20 months when we chose.

pub mod accept;
pub mod backoff;
pub mod checkpoint;
pub mod connections;
pub mod console;
pub mod duration;
pub mod files;
pub mod gitignore;
pub mod health;
pub mod host_name;
pub mod join_token;
pub mod journal;
pub mod lock;
pub mod logging;
pub mod message;
pub mod metrics;
pub mod mountinfo;
pub mod mounts;
pub mod open_files;
pub mod pki;
pub mod platform;
pub mod serve;
pub mod servers;
pub mod shutdown;
pub mod socket;
pub mod streams;
pub mod text;
pub mod tls;
pub mod user_namespace;
pub mod yaml;
