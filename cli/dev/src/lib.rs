//! The command line of `litek8s dev`, and dev clusters for users who are not root on Linux. This crate builds on every
//! system.
//!
//! Such a cluster is one privileged container of Docker or Podman, in which `litek8s-lab` runs as it does for root. This
//! side creates the container and passes subcommands into it. It calls the user's own `docker` or `podman` program,
//! which knows how to reach the engine.
//!
//! ```text
//! litek8s dev …  ── docker exec ───────────────► litek8s dev … (the lab)
//! kubectl        ── a published port ──────────► the API server
//! a browser ──► the forwarder ── another one ──► the relay ──► a Service
//! ```
//!
//! With a single container, pods still use our runtime, proxy and policies. All Services share one published port,
//! because an engine cannot publish further ports of a running container.

mod layout;
mod member;
mod name;
mod options;
mod runtime;
mod words;

mod container;
mod engine;
mod image;
mod record;

mod forwarder;
mod ports;
mod relay;

mod call;
mod inputs;
mod list;
mod load;
mod progress;
mod run;
mod up;

pub use call::CALL_VARIABLE;
pub use container::ENGINE_HOST;
pub use layout::{Choice, Home, Layout, MOST_HOMES, MOST_NODES, MOST_SERVERS, Nat, Part};
pub use list::{Summary, in_containers, table};
pub use load::{Export, is_image, open_archive};
pub use member::Member;
pub use name::ClusterName;
pub use options::{
    Between, Cluster, Command, Direction, Naming, Options, PodCommand, PodOptions, Reach, Setup, UpOptions,
    WIREGUARD,
};
pub use progress::Progress;
pub use relay::{Forwarded, Handover, Published, RELAY_PORT, serve_relay};
pub use run::{Place, command, place, run};
pub use runtime::Runtime;
