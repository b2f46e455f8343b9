//! The replicated state of the API server: Raft (by openraft, which only this crate uses) below the store. This crate
//! does not interpret the objects that it replicates.
//!
//! [`Replica`] is the interface for the API server. Below it, `log` and `snapshot` keep files of our own formats on a
//! [`disk::Disk`], and adapters implement openraft's storage and network traits.
//!
//! It needs openraft 0.10, because 0.9 has no pre-vote, leader transfer or appends that do not block. openraft's types
//! are never written to the disk, so upgrading that library cannot change a stored format.
#![allow(unexpected_cfgs, reason = "`make fuzz` sets `fuzzing`")]

mod config;
pub mod disk;
mod error;
mod followers;
#[cfg(fuzzing)]
pub mod fuzzing;
mod identity;
mod latency;
mod log;
mod machine;
mod membership;
mod message;
mod network;
mod paths;
mod peer;
mod pipeline;
mod prefixes;
mod proposer;
mod recover;
mod replica;
mod restore;
mod runtime;
mod signal;
mod snapshot;
mod space;
mod status;
mod storage;
mod types;
mod uptime;

pub use config::{Clock, Config, Flushing, MonotonicClock, Timers};
pub use error::{ExportError, OpenError, ProposeError, ReadError};
pub use log::{LogError, release_reserve_file, release_reserved_space};
pub use peer::{Peer, Start, Transport, leads_home};
pub use recover::Remains;
pub use replica::Replica;
pub use restore::{Summary, read, restore, verify};
pub use runtime::Pause;
pub use signal::{Listener, Signal};
pub use snapshot::{Opened, SnapshotError, check};
pub use status::{DiskStatus, Leadership, Quorum, ReplicaStatus};
