//! Checks a machine, and installs, upgrades and removes the systemd units. It knows the daemons only by
//! their command lines, which the binary hands in as a [`Program`].
//!
//! ```text
//! the installed unit's flags ─┬► plan ─► preflight ─► binary, files, units ─► restart ─► wait ─► next commands
//! the given flags ────────────┘  └─ changes nothing ─┘
//! ```
//!
//! A unit's `ExecStart` is the only record of its flags, so a unit written by hand is upgraded like one of ours.

mod binary;
mod directories;
mod flags;
mod install;
mod installed;
mod machine;
mod network_manager;
mod next_steps;
mod notify;
mod options;
mod plan;
mod preflight;
mod program;
mod rollback;
mod service;
mod systemd;
#[cfg(test)]
mod testing;
mod uninstall;
mod unit;

pub use notify::report_readiness;
pub use options::{Install, Uninstall};
pub use plan::{EMPTY_CONFIG, NEW_NODE_FLAGS, NEW_SERVER_FLAGS};
pub use program::Program;
pub use unit::invocation::Invocation;
