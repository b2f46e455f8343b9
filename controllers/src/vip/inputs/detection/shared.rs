//! A further pool in the subnet of a detected VipNetwork joins that network's LAN. Pure.
//!
//! It could not be in force anywhere else. On its own, it would take a second home with the same addresses for its LAN
//! while the nodes of the first are off.

use kube::ResourceExt;
use litek8s_crds::{VipNetwork, names};

use super::{Candidate, DETECTING, Problem};
use crate::vip::inputs::objects::{Objects, is_deleting};

/// The router of a VipNetwork that has no link yet. `None` if no ready VipNetwork has the subnet that the nodes have found,
/// or if the owner chooses the site with a `nodeSelector`.
pub(super) fn router(
    network: &VipNetwork,
    objects: &Objects,
    nodes: &[Candidate<'_>],
    may_wait: bool,
) -> Option<Result<Option<String>, Problem>> {
    if network.spec.node_selector.is_some() {
        return None;
    }
    let others = objects.networks.iter().filter(|other| other.metadata.name != network.metadata.name);
    let on_subnet = others.filter(|other| is_ready(other)).filter_map(|other| {
        let link = other.detected()?;
        let (subnet, _) = link.in_use(&network.spec)?;
        let is_found = nodes.iter().filter_map(Candidate::link).any(|report| report.network == Some(subnet));
        is_found.then_some((other.name_any(), link.router_mac.as_ref()?))
    });
    let (name, router) = on_subnet.min()?;
    if nodes.iter().any(|node| node.router().as_ref() == Some(router)) {
        return Some(Ok(Some(router.clone())));
    }
    let message = format!(
        "waiting for a node on the LAN of VipNetwork {name}, which has the same subnet and the router {router}"
    );
    Some(Err((if may_wait { DETECTING } else { "NoLink" }, message)))
}

fn is_ready(network: &VipNetwork) -> bool {
    let mut conditions = network.status.iter().flat_map(|status| &status.conditions);
    !is_deleting(network) && conditions.any(|one| one.type_ == names::CONDITION_READY && one.status == "True")
}
