//! The compiler against the model, and against an API server and nodes in memory.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

#[path = "compiler/properties.rs"]
mod properties;
#[path = "compiler/scenarios.rs"]
mod scenarios;
#[path = "compiler/wire.rs"]
mod wire;
#[path = "compiler/world.rs"]
mod world;
