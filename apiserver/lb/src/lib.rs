//! A TCP load balancer for API servers: it gives them one address, checks each server, and passes every connection to a
//! ready one.
//!
//! The connections are never decrypted. Clients verify the server themselves, so that the load balancer can neither
//! read nor change their traffic. It accepts a list of further servers only from a server whose certificate the
//! cluster's CA signed.

mod choose;
mod metrics;
mod options;
mod pass;
mod path;
mod probe;
mod run;
mod trust;
mod watch;

pub use options::{Options, https_check_flag};
pub use run::run;
