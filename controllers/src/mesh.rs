//! The mesh controller: decides for each pair of nodes whether traffic goes directly or over relays, and gives nodes
//! their pod networks and MeshPeers their addresses.
//!
//! [`decide`] is pure and sees nothing but Nodes, so every process comes to the same routes from the same objects.

mod facts;

mod conflict;
mod links;
mod relay;

mod decide;
mod peers;
mod pod_cidrs;

mod control;
mod execute;
pub(crate) mod gather;
mod metrics;

pub use conflict::Conflict;
pub(crate) use control::MeshController;
pub use decide::{Decision, decide};
pub use facts::{NodeFact, PathReports};
pub use gather::facts;
pub(crate) use metrics::MeshMetrics;
pub use pod_cidrs::PodNetworks;
