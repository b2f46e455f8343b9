//! What the nodes have detected for the VipNetworks that leave out their interface, network or router. Pure.

use std::fmt;

use litek8s_command::output::printable;
use litek8s_controllers::vip::{Inputs, NetworkReport};
use litek8s_crds::detection::{DetectedLink, DetectedNode};
use serde::Serialize;

/// One such VipNetwork.
#[derive(Debug, Serialize)]
pub(crate) struct Link {
    name: String,
    /// Why it is not ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
    detected: DetectedLink,
}

pub(super) fn all(inputs: &Inputs, reports: &[NetworkReport]) -> Vec<Link> {
    let links = reports.iter().filter_map(|NetworkReport { name, ready, .. }| {
        let detected = inputs.networks.iter().find(|network| network.name == *name)?.detected()?.clone();
        let problem = (!ready.good).then(|| format!("{}, {}", ready.reason, ready.message));
        Some(Link { name: name.clone(), problem, detected })
    });
    links.collect()
}

fn describe(node: &DetectedNode) -> String {
    let route = node.interface.as_ref().map(|interface| {
        let [network, gateway] =
            [&node.network_cidr, &node.gateway_ip].map(|text| text.as_deref().unwrap_or_default());
        format!(
            "{interface}, {network} via {gateway} ({})",
            node.router_mac.as_deref().unwrap_or("no answer")
        )
    });
    Vec::from_iter(route.into_iter().chain(node.message.clone())).join("; ")
}

impl fmt::Display for Link {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let DetectedLink { network_cidr, gateway_ip, nodes, .. } = &self.detected;
        let [network, gateway] = [network_cidr, gateway_ip].map(|text| text.as_deref().unwrap_or_default());
        let state = self.problem.clone().unwrap_or_else(|| format!("detected {network} via {gateway}"));
        writeln!(formatter, "VipNetwork {}: {}", self.name, printable(&state))?;
        nodes
            .iter()
            .try_for_each(|node| writeln!(formatter, "  {}  {}", node.node_name, printable(&describe(node))))
    }
}
