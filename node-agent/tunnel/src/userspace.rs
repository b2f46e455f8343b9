//! Userspace WireGuard on a TUN device, in a separate process: `litek8s tunnel`. The process keeps running while agents
//! are restarted, and follows the agent that is connected to its socket.
//!
//! It stores nothing. When a client finds no process, or one of another release, it starts a new one and replays the
//! last known peers to it. The interface keeps its addresses and routes meanwhile.

mod client;
mod device;
mod offload;
mod process;
mod protocol;
mod tun;
mod udp;

pub(crate) use client::{Client, end};
pub use process::{Options, run};

/// The release of this binary.
fn release() -> String {
    env!("CARGO_PKG_VERSION").to_owned()
}
