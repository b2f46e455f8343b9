//! The kubelet's role: runs the pods that are bound to a node.

pub mod images;
mod options;
pub mod streams;

pub use options::{Options, RuntimeOption};
