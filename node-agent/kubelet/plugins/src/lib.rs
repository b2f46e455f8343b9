//! A node's plugins: programs, mostly in pods, that serve gRPC on Unix sockets. This crate finds them, registers them and
//! carries calls to and from them. It knows no kind of plugin and never talks to the API.
//!
//! ```text
//! sockets (inotify on plugins_registry) ─► registration (one task a socket) ─► Handler
//! ```

pub mod csi;
pub mod devices;
mod grpc;
mod registration;
mod server;
mod sockets;
#[cfg(test)]
mod tests;

pub use grpc::{CallError, Endpoint, Responses};
pub use registration::{Handler, Plugin, run};
pub use server::{Server, serve};
pub use tonic::Code;
