//! Logs, exec, attach and port forwarding. The server and its types are in [`litek8s_kubelet::streams`].

mod component;
mod probes;

pub(crate) use component::StreamServer;
pub use component::run;
pub use litek8s_kubelet::streams::*;
