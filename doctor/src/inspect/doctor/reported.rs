//! Findings from the conditions that controllers and agents write. Their messages name the cause. Pure.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use litek8s_crds::{BgpPeer, MeshPeer, VipAddress, VipGateway, VipNetwork, client_address, names};

use super::cures::cure;
use crate::inspect::finding::{Area, Finding, Severity};
use crate::inspect::node_state::NodeStates;
use crate::inspect::objects::{placed_title, title};
use crate::inspect::snapshot::Snapshot;

/// An object whose status says what is wrong with it.
pub trait Reported {
    /// What it says, the worst first.
    fn findings(&self) -> Vec<Finding>;
}

fn of_conditions<'a>(
    area: Area,
    object: &str,
    conditions: impl Iterator<Item = &'a Condition>,
) -> Vec<Finding> {
    let finding = |Condition { type_, status, reason, message, .. }: &Condition| {
        let severity = match (type_.as_str(), status == "True", reason.as_str()) {
            (names::CONDITION_DEGRADED, true, "NodesCannotServe") => Severity::Error,
            (names::CONDITION_ENFORCED, false, "Pending")
            | (names::CONDITION_READY, false, "Unused")
            | (names::CONDITION_DEGRADED, true, _)
            | (client_address::CONDITION_PRESERVED, false, _) => Severity::Warning,
            (names::CONDITION_READY | names::CONDITION_ENFORCED, false, _) => Severity::Error,
            _ => return None,
        };
        Some(Finding::new(severity, area, object, reason, message).with_cure(cure(reason)))
    };
    let mut found = Vec::from_iter(conditions.filter_map(finding));
    found.sort_by_key(|finding| finding.severity);
    found.dedup_by(|a, b| a.reason == b.reason);
    found
}

fn unjudged(area: Area, object: &str, part: &str) -> Finding {
    let message = format!(
        "no controller has processed the current spec; check that the controllers are running with \
             {part} enabled"
    );
    Finding::new(Severity::Error, area, object, "NoController", message)
}

impl Reported for VipNetwork {
    fn findings(&self) -> Vec<Finding> {
        let Some(status) = &self.status else { return vec![unjudged(Area::Vips, &title(self), "VIPs")] };
        of_conditions(Area::Vips, &title(self), status.conditions.iter())
    }
}

impl Reported for VipAddress {
    fn findings(&self) -> Vec<Finding> {
        let object = placed_title(self);
        of_conditions(Area::Vips, &object, self.status.iter().flat_map(|status| &status.conditions))
    }
}

impl NodeStates {
    /// What is wrong with a VIP on its node, the worst first. With only warnings it answers.
    pub fn vip_problems(&self, address: &VipAddress) -> Vec<(Severity, String)> {
        let conditions = address.status.iter().flat_map(|status| &status.conditions);
        if let Some(node) = self.failed(&address.spec.node) {
            vec![(node.severity_for_vip(), node.effect_on_vip())]
        } else if address.is_withdrawn() {
            vec![(Severity::Unchecked, "the VIP is being removed from the node".to_owned())]
        } else if conditions.clone().all(|condition| condition.type_ != names::CONDITION_READY) {
            vec![(Severity::Unchecked, "the node has not reported this VIP yet".to_owned())]
        } else {
            of_conditions(Area::Vips, &title(address), conditions).iter().map(Finding::brief).collect()
        }
    }
}

impl Reported for VipGateway {
    fn findings(&self) -> Vec<Finding> {
        match self.status.as_ref().filter(|status| status.observed_generation == self.metadata.generation) {
            Some(status) => of_conditions(Area::Vips, &title(self), status.conditions.iter()),
            None => vec![unjudged(Area::Vips, &title(self), "gateways")],
        }
    }
}

impl Snapshot {
    /// No controller watches BgpPeers until a VipNetwork uses BGP, so their status says nothing before that.
    pub(crate) fn bgp_findings(&self, peer: &BgpPeer) -> Vec<Finding> {
        if self.networks.complete().is_err() || self.networks.iter().any(|network| network.spec.bgp.is_some())
        {
            return peer.findings();
        }
        let finding = Finding::new(
            Severity::Warning,
            Area::Vips,
            title(peer),
            "Unused",
            "no VipNetwork uses BGP, so no node connects to this router",
        );
        vec![finding.with_cure("set spec.bgp in a VipNetwork")]
    }
}

impl Reported for BgpPeer {
    fn findings(&self) -> Vec<Finding> {
        match self.status.as_ref().filter(|status| status.observed_generation == self.metadata.generation) {
            Some(status) => of_conditions(Area::Vips, &title(self), status.conditions.iter()),
            None => vec![unjudged(Area::Vips, &title(self), "VIPs")],
        }
    }
}

/// A device that is not connected is well.
impl Reported for MeshPeer {
    fn findings(&self) -> Vec<Finding> {
        let Some(status) = &self.status else { return vec![unjudged(Area::Mesh, &title(self), "the mesh")] };
        let blame = |found: Finding| {
            if found.reason == "RelayNotReady" { found.caused_by(&status.relay) } else { found }
        };
        of_conditions(Area::Mesh, &title(self), status.conditions.iter()).into_iter().map(blame).collect()
    }
}

/// Whether its pods see the clients' addresses, if it asks for that.
impl Reported for Service {
    fn findings(&self) -> Vec<Finding> {
        let mut conditions = self.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let preserved = conditions.find(|condition| condition.type_ == client_address::CONDITION_PRESERVED);
        if preserved.is_none() && client_address::is_requested(self) {
            let message =
                "the Service asks to preserve the client's source IP, but no server has confirmed that";
            let finding =
                Finding::new(Severity::Warning, Area::Services, title(self), "NoController", message);
            return vec![finding.with_cure(
                "this feature needs up-to-date litek8s servers; on other clusters, set \
                 externalTrafficPolicy: Local",
            )];
        }
        of_conditions(Area::Services, &title(self), preserved.into_iter())
    }
}
