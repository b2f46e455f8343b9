//! The image store as its users see it. Needs root: each test has mount and network namespaces of its own, and a small
//! file system in memory.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests and their fixtures")]

mod archives;
mod node;
mod registry;

mod collect;
mod copy;
mod distribution;
mod formats;
mod fuzz;
mod import;
mod pipeline;
mod power;
mod pull;
mod unpack;
