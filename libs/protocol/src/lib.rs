//! What our servers, agents and commands send each other, beyond the objects of the Kubernetes API. Pure.

pub mod backup;
pub mod failover;
pub mod fence;
pub mod local_path;
pub mod peer;
pub mod reachability;
pub mod watch;
