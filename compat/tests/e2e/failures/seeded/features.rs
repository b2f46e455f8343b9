//! The optional features that run beside the applications. Each starts its objects and counterparts, and adds clients.

#[path = "features/api_vip.rs"]
pub(super) mod api_vip;
#[path = "features/bgp.rs"]
mod bgp;
#[path = "features/client_address.rs"]
mod client_address;
#[path = "features/default_route.rs"]
mod default_route;
#[path = "features/peers.rs"]
mod peers;
#[path = "features/sharing.rs"]
mod sharing;

use anyhow::Result;
use litek8s_compat::Cluster;
use litek8s_lab::Member;

use super::applications::Probe;
use super::model::{Model, Replica};
use super::monitor::Monitor;

/// A client with its own way to an application. It owns the processes that it needs, and never uses the API to find
/// anything.
pub(super) trait FeatureClient: std::fmt::Debug + Sync {
    /// Sends one request. An error means that the client is not served.
    fn request(&self, monitor: &Monitor<'_>, target: &str) -> Result<String>;

    /// Fails for a response that no fault excuses.
    fn verify(&self, response: &str) -> Result<()>;

    /// Whether it has to be served, while these replicas of its application run.
    fn is_due(&self, model: &Model, replicas: &[&Replica]) -> bool;
}

/// A cluster whose applications run.
pub(super) struct Deployed<'a> {
    pub(super) cluster: &'a Cluster,
    /// A machine in the first home.
    pub(super) laptop: &'a Member,
    pub(super) runtime: &'a tokio::runtime::Runtime,
}

/// Starts all features, before the first fault.
pub(super) fn deploy(deployed: &Deployed<'_>) -> Result<Vec<Probe>> {
    let mut probes = Vec::new();
    probes.extend(api_vip::deploy(deployed)?);
    probes.extend(bgp::deploy(deployed)?);
    probes.extend(client_address::deploy(deployed)?);
    probes.extend(default_route::deploy(deployed)?);
    probes.extend(peers::deploy(deployed)?);
    probes.extend(sharing::deploy(deployed)?);
    Ok(probes)
}
