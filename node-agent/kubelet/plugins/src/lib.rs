//! A node's plugins: programs, mostly in pods, that serve gRPC on Unix sockets. [`csi`] has CSI drivers mount volumes,
//! and [`devices`] gives containers the devices of device plugins. The other modules know neither kind: they find
//! plugins, register them, and carry calls to and from them.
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
pub use registration::{Handler, Plugin, RegisterError, run};
pub use server::{Server, serve};
pub use tonic::Code;
