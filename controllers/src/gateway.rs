//! The gateway controller: routes the destination network of a VipGateway through pods. It writes one VipRoute for each
//! selected pod, which the agents of all nodes turn into routes.
//!
//! `inputs` reads the objects in the `caches` into one value. `decide` is pure: from that value it derives the VipRoutes to
//! create and to delete, the new statuses and the Events. `execute` writes the result.

mod caches;
mod failover;
mod inputs;

mod clients;
mod decide;
mod decision;
mod names;

mod execute;
mod metrics;
mod status;

mod control;

pub(crate) use control::GatewayController;
pub(crate) use metrics::GatewayMetrics;
