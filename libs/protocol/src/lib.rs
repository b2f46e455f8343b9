//! What our servers, agents and commands send each other: Events, and what the Kubernetes API has no object for. Pure.
//!
//! It has the agents' additions to lists and watches ([`watch`]), the jobs of a [`backup`], the tickets between agents
//! ([`peer`]), the annotations of [`local_path`] volumes, and what all sides must read alike when a node fails
//! ([`reachability`], [`failover`], [`fence`]). Two releases exchange these during an upgrade, so a change must stay
//! readable by the latest release.

pub mod backup;
pub mod event;
pub mod failover;
pub mod fence;
pub mod local_path;
pub mod peer;
pub mod reachability;
pub mod watch;
