//! The node agent: it watches the API objects that concern its node, and keeps the kernel's state in line with them.
//!
//! ```text
//! watches ─► Event ─► owner (index → plan → diff → kernel) ─► status patches ─► writer
//! kernel  ─► Event ─┘
//! ```
//!
//! A single task, the owner, holds all state. When the agent exits, traffic keeps flowing; only [`cleanup`] removes
//! everything for good.

mod diff;
mod options;
mod run;

mod company;
mod connection;
mod contest;
mod credentials;
mod detect;
mod servers;
mod session;

pub mod streams;

mod gateways;
mod index;
mod vips;

mod boot;
mod departure;
mod ledger;
mod owner;
mod standing;
mod state;

mod mesh;

mod fitness;
mod metrics;
mod neighbours;

mod pods;

pub use diff::diff;
pub use litek8s_kubelet::RuntimeOption;
pub use litek8s_kubelet::images::ImageCommand;
pub use litek8s_tunnel as tunnel;
pub use options::{DiffOptions, Options};
pub use pods::{PLUGIN, plugin};
pub use run::{cleanup, run};
