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
