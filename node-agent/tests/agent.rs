//! Tests the whole agent in its own network namespace, against a minimal API server. They need root.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking; clippy knows only functions marked as tests"
)]

#[path = "agent/api.rs"]
mod api;
#[path = "agent/coexistence.rs"]
mod coexistence;
#[path = "agent/join.rs"]
mod join;
#[path = "agent/node.rs"]
mod node;
#[path = "agent/vips.rs"]
mod vips;
