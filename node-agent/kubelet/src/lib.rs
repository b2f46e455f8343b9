//! The kubelet's role: runs the pods that are bound to a node.

mod options;

pub use options::{Options, RuntimeOption};
