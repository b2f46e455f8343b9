//! A VipAddress as a decision sees it, with what its node reports about the VIP. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;

use kube::ResourceExt;
use litek8s_crds::{VipAddress, VipAddressSpec, VipEndpoint, VipService, VipSuccessor, WantedMove, names};

use super::objects::{is_deleting, is_managed};
use crate::cidr;
use crate::runtime::outage::Outage;

/// Identifies one address of one Service.
pub(crate) type AddressKey = (VipService, IpAddr);

/// A VipAddress.
#[derive(Debug, Clone, PartialEq)]
pub struct Address {
    pub(crate) namespace: String,
    pub(crate) name: String,
    /// Its UID.
    pub uid: String,
    /// Whether it is being deleted.
    pub(crate) deleting: bool,
    /// Its finalizers. With [`FINALIZER_RELEASE`](litek8s_crds::names::FINALIZER_RELEASE) its deletion waits for its
    /// node.
    pub(crate) finalizers: Vec<String>,
    /// Whether its node reports that everything that belongs to it was removed.
    pub(crate) released: bool,
    /// Whether it belongs to this controller.
    pub managed: bool,
    /// Its specification.
    pub spec: VipAddressSpec,
    /// The pods mapped to it.
    pub(crate) endpoints: Vec<VipEndpoint>,
    /// Whether its node reports it as in place.
    pub(crate) ready: bool,
    /// Which other machine uses the address, as its node reports.
    pub(crate) conflict: Option<String>,
    /// Why the kernel of its node refuses it.
    pub(crate) refused: Option<String>,
    /// The move for balance that its status records as wanted.
    pub(crate) wanted: Option<WantedMove>,
    /// The UIDs of its owners.
    pub(crate) owners: BTreeSet<String>,
    /// Why the VIP came to its node, if that was recorded.
    pub(crate) reason: Option<String>,
    /// Its route epoch, if it is annotated as shared.
    pub(crate) shared_epoch: Option<u32>,
    /// Whether it is shared and somebody else has deleted it. It stays in force until it is replaced.
    pub(crate) is_deleted_in_use: bool,
    pub(crate) successors: Vec<VipSuccessor>,
    /// The outage that the controller has written in place of the node's `Ready: True`.
    pub(crate) recorded_outage: Option<Outage>,
}

impl Address {
    pub(super) fn read(address: &VipAddress, manager: &str) -> Self {
        let status = address.status.as_ref();
        let conditions = status.map(|status| status.conditions.as_slice()).unwrap_or_default();
        let condition = |kind: &str| conditions.iter().find(|condition| condition.type_ == kind);
        let ready = condition(names::CONDITION_READY);
        let conflict = condition(names::CONDITION_ADDRESS_CONFLICT).filter(|found| found.status == "True");
        let unprogrammed = condition(names::CONDITION_PROGRAMMED).filter(|found| found.status == "False");
        let refused = unprogrammed.filter(|found| found.reason == names::REASON_KERNEL_REFUSED);
        Self {
            namespace: address.namespace().unwrap_or_default(),
            name: address.name_any(),
            uid: address.uid().unwrap_or_default(),
            deleting: address.is_withdrawn(),
            finalizers: address.finalizers().to_vec(),
            released: unprogrammed.is_some_and(|found| found.reason == names::REASON_RELEASED),
            managed: is_managed(address, manager),
            spec: address.spec.clone(),
            endpoints: status.map(|status| status.endpoints.clone()).unwrap_or_default(),
            ready: ready.is_some_and(|ready| ready.status == "True"),
            conflict: conflict.map(|found| found.message.clone()),
            refused: refused.map(|found| found.message.clone()),
            wanted: status.and_then(|status| status.wanted_move.clone()),
            owners: address.owner_references().iter().map(|owner| owner.uid.clone()).collect(),
            reason: address.annotations().get(names::ANNOTATION_PLACEMENT).cloned(),
            shared_epoch: address.is_shareable().then(|| address.route_epoch()),
            is_deleted_in_use: address.is_shareable() && is_deleting(address),
            successors: address.successors().to_vec(),
            recorded_outage: ready.and_then(|ready| Outage::from_reason(&ready.reason)),
        }
    }

    /// Whether its node's last report was that the VIP is in place.
    pub(crate) fn was_ready(&self) -> bool {
        self.ready || self.recorded_outage.is_some()
    }

    /// Whether it is being deleted and waits for its node to release it.
    pub(crate) fn waits(&self) -> bool {
        self.managed && self.deleting && self.held()
    }

    /// Whether its deletion would wait for its node.
    pub(crate) fn held(&self) -> bool {
        self.finalizers.iter().any(|name| name == names::FINALIZER_RELEASE)
    }

    /// The VIP, if `virtualCidr` can be parsed.
    pub fn ip(&self) -> Option<IpAddr> {
        cidr::network(&self.spec.virtual_cidr).map(|net| net.addr())
    }
}

/// Whether a VipAddress that is being deleted was released by its node, so that its VIP can move to another node.
pub(super) fn is_released(address: &VipAddress) -> bool {
    let address = Address::read(address, "");
    address.deleting && address.released && address.held()
}

/// Whether a change of a VipAddress is one that the controller makes for a new VIP, and that no further write waits for:
/// its creation, after which its node reports, or its first successors. Egress pods and BGP routes do wait.
pub(super) fn is_routine(old: Option<&VipAddress>, new: &VipAddress) -> bool {
    let is_on_link =
        cidr::network(&new.spec.virtual_cidr).is_some_and(|net| net.prefix_len() < net.max_prefix_len());
    if new.spec.egress_enabled || !is_on_link {
        return false;
    }
    let Some(old) = old else { return new.status.is_none() && !is_deleting(new) };
    let named = Address { successors: new.successors().to_vec(), ..Address::read(old, "") };
    old.successors().is_empty()
        && !new.successors().is_empty()
        && (old.labels(), old.annotations()) == (new.labels(), new.annotations())
        && named == Address::read(new, "")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::vip::fixture;

    #[test]
    fn only_the_creation_and_the_first_successors_of_a_plain_vip_can_wait() {
        let with = |status: Value| VipAddress {
            status: from_value(status).unwrap(),
            ..VipAddress::new("web-1", fixture::address("web", 1, "203.0.113.10", "a").spec)
        };
        let status = |is_ready: &str, nodes: &[&str]| {
            let ready = json!({
                "type": "Ready", "status": is_ready, "reason": "", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z",
            });
            let successors =
                Vec::from_iter(nodes.iter().map(|node| VipSuccessor::new(node, "eth1", 1, 20_001, 20_001)));
            with(json!({"conditions": [ready], "successors": successors}))
        };
        let (mut new, ready) = (with(Value::Null), status("True", &[]));
        assert!(is_routine(None, &new) && is_routine(Some(&ready), &status("True", &["b"])));
        assert!(!is_routine(Some(&new), &ready), "the node's report");
        assert!(!is_routine(Some(&ready), &status("False", &["b"])), "a failure beside the successors");
        assert!(
            !is_routine(Some(&status("True", &["b"])), &status("True", &["c"])),
            "a move may wait for this"
        );
        new.spec.egress_enabled = true;
        assert!(!is_routine(None, &new));
    }
}
