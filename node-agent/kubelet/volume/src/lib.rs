//! The volumes of pods on a node's disk. Blocking system calls only: this crate knows no Kubernetes object and never
//! talks to the API.
//!
//! A container can change its writable volumes while the agent works in them as root. So everything below a volume's
//! root is reached through descriptors, no link is followed out of it, and no walk crosses a mount point. That needs
//! `openat2(2)`, Linux 5.6. No mode depends on the umask.

mod error;
mod walk;

pub mod archive;
pub mod atomic;
pub mod changes;
pub mod directory;
pub mod fs_group;
pub mod host_path;
pub mod local;
pub mod mirror;
pub mod mount;
pub mod mount_table;
pub mod quota;
pub mod remove;
pub mod replica;
pub mod sub_path;
pub mod tree;
pub mod usage;

pub use error::DiskError;
