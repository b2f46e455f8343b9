//! Runs the stock `restic`, 0.14 or later, and backs up directories that are in use. Everything here blocks.
//!
//! Credentials reach restic through its environment and through files in memory: never through a command line or a disk.

mod access;
mod check;
mod command;
mod connect;
mod consistent;
mod copy;
mod diagnosis;
mod known_folder;
mod memory_file;
mod operations;
mod process;
mod repair;
mod restic;
mod restore;
mod ssh;
mod upload;

pub use access::Route;
pub use command::Command;
pub use connect::{ConnectError, Connection, Obstacle, WAKE_TIMEOUT, connect, is_proxied};
pub use consistent::{Parents, Source, WhileFrozen, Workload};
pub use known_folder::KnownFolder;
pub use restic::Restic;
pub use restore::Selection;
