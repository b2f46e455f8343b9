//! A BGP speaker (RFC 4271) that only advertises host routes. It never listens, and it neither parses nor stores the
//! routes that it receives.
//!
//! ```text
//! speaker (connects, retries) ─► session (pure: bytes and times in, bytes out) ─► message, update
//! ```
//!
//! A session carries the address family of its connection, whose local address is the next hop.

mod config;
mod failure;
mod message;
mod session;
mod socket;
mod speaker;
mod update;

pub use config::{Attributes, Community, Password, Peer, Routes};
pub use failure::Failure;
pub use session::Established;
pub use speaker::{Speaker, Status, withdraw};
