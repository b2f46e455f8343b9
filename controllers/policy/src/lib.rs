//! The meaning of network policies, and their incremental compiler, as pure code.
//!
//! [`model`] says what a set of objects means for one connection, in the most direct way. [`Compiler`] turns the same
//! objects into what each node enforces. They share only how an object is read (`check`, `objects`), and tests hold the
//! compiler and the kernel to the model.

pub mod api_service;
mod check;
mod cluster;
mod compiler;
mod domain_names;
pub mod model;
mod objects;
pub mod random;

pub use check::Problem;
pub use cluster::Cluster;
pub use compiler::{Compiler, PolicyStatus, Write};
pub use objects::{dns_addresses, named_ports, node_addresses, pod_addresses};
