//! The gateway controller: routes the destination network of a VipGateway through pods. It writes one VipRoute for each
//! selected pod, which the agents of all nodes turn into routes.
//!
//! [`decide`] is pure: it takes the facts and the previous statuses, and returns the VipRoutes to create and to delete,
//! the new statuses and the Events. `gather` collects the facts from the `caches`, `execute` writes the result.

mod facts;
mod failover;
mod names;

mod clients;
mod decide;
mod verdict;

mod caches;
mod control;
mod execute;
mod gather;
mod metrics;
mod status;

pub(crate) use control::GatewayController;
pub use decide::decide;
pub use facts::{AgentFact, Facts, GatewayFact, PodFact, RouteFact};
pub(crate) use metrics::GatewayMetrics;
pub use verdict::{Action, Decision, GatewayReport};
