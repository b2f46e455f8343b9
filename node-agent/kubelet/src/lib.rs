//! The kubelet's role: runs the pods that are bound to a node.

pub mod config;
pub mod images;
pub mod objects;
mod options;
pub mod streams;
pub mod volumes;

pub use options::{Options, RuntimeOption};
