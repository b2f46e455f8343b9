//! The API client that the components of an agent share. It knows none of them.
//!
//! ```text
//! Source ─► session (one server, one certificate) ─► transport (HTTP/2, keepalive, proxy)
//!              ▲            ▲              ▲
//!        shared watches   Node status    events
//!              ▼          and Lease
//!        subscriptions
//! ```
//!
//! A [`Client`] outlives its sessions: after a server failover or a certificate renewal its watches list again, and its
//! requests go to the new server. Controllers that have their own caches use only [`transport`], [`watcher`] and
//! [`Recorder`].

mod client;
mod first_contact;
mod session;

mod credentials;
mod probes;
mod servers;
mod source;
pub mod transport;

pub mod diagnostics;
mod events;
pub mod local_volumes;
mod node_status;
mod watch;

pub use client::{Client, Driver};
pub use credentials::{Credentials, accepts_certificate, erase_token_file, get_with_token};
pub use events::Recorder;
pub use litek8s_daemon::backoff::Retry as Backoff;
pub use litek8s_protocol::event::EventType;
pub use node_status::{Condition, ConditionStatus, NodeStatusPart, NodeStatusWriter, Registration};
pub use session::Session;
pub use source::Source;
pub use watch::{Change, Object, Selector, Subscription, Unreadable, list, try_watcher, watcher};

/// The field manager of everything an agent writes.
pub const FIELD_MANAGER: &str = "litek8s-agent";

/// The `kubeletVersion` of an agent's Node. It compares as the Kubernetes version that the servers report, and has the
/// release of litek8s as build metadata. Servers of all releases know an agent by its end.
pub const KUBELET_VERSION: &str = concat!("v1.37.0+", env!("CARGO_PKG_VERSION"), "-litek8s");
