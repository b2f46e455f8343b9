//! The one set-up of HTTP clients for other people's servers: registries, receivers of notifications, issuers of tokens
//! and releases. Callers add what differs, such as whom to trust and whether to follow redirects.
//!
//! People carry their proxy settings over from k3s, containerd and kubectl, so the variables mean what they mean to a Go
//! program. The API client has its own connections, and shares only that rule.

mod client;
mod proxy;
mod response;

pub use client::{builder, root_cause};
pub use proxy::{Proxies, is_loopback};
pub use response::{BodyError, read_body, retry_after};
