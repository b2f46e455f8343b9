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

pub mod internal;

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

pub use options::Options;
pub use run::run;
