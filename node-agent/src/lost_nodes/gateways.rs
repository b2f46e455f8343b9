//! Remembers which gateways have had a pod on which node. The controller deletes the VipRoute of a dead node's pod before
//! the node is given up. Pure: times are arguments.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use kube::ResourceExt;
use litek8s_crds::{VipGateway, VipRoute};
use tokio::time::Instant;

/// For how long a deleted VipRoute counts. It outlasts every delay after which a node is given up.
const MEMORY: Duration = Duration::from_secs(90);

/// What a gateway carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Gateway {
    pub(super) destination: IpNet,
    /// Whether it carries only the connections of selected pods.
    pub(super) has_clients: bool,
}

/// By node and gateway: when the last VipRoute was deleted, unless one exists.
#[derive(Debug, Default)]
pub(super) struct GatewayNodes(BTreeMap<(String, String), Option<Instant>>);

impl GatewayNodes {
    /// Takes all VipRoutes.
    pub(super) fn update(&mut self, routes: &[Arc<VipRoute>], now: Instant) {
        self.0.retain(|_, deleted| now < *deleted.get_or_insert(now) + MEMORY);
        self.0
            .extend(routes.iter().map(|route| ((route.spec.node.clone(), route.spec.gateway.clone()), None)));
    }

    /// The gateways among `all` that have or had a pod on the node.
    pub(super) fn of(&self, node: &str, all: &[Arc<VipGateway>]) -> Vec<Gateway> {
        let there = all.iter().filter(|gateway| self.0.contains_key(&(node.to_owned(), gateway.name_any())));
        let read = |gateway: &Arc<VipGateway>| {
            let destination = gateway.spec.destination_cidr.parse().ok()?;
            Some(Gateway { destination, has_clients: gateway.spec.clients.is_some() })
        };
        there.filter_map(read).collect()
    }
}
