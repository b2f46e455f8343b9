//! Userspace WireGuard on a TUN device, in a separate process: `litek8s tunnel`. The process keeps running while agents
//! are restarted, and follows the agent that is connected to its socket.
//!
//! It stores nothing. When a client finds no process, or one of another binary, it starts a new one and replays the
//! last known peers to it. The interface keeps its addresses and routes meanwhile.

mod client;
mod device;
mod offload;
mod process;
mod protocol;
mod sources;
mod tun;
mod udp;

use std::os::unix::fs::MetadataExt;

pub(crate) use client::{Client, end};
pub use process::{Options, run};

/// The release of this binary, and which file it is: two builds of one version differ too.
fn release() -> String {
    let file = std::fs::metadata("/proc/self/exe").map(|file| format!("+{}.{}", file.ino(), file.mtime()));
    format!("{}{}", env!("CARGO_PKG_VERSION"), file.unwrap_or_default())
}
