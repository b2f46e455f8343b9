//! A VipAddress that several Services may use. Its specification names one of them. When that one goes, the controller
//! replaces the object, and the VIP stays on its node meanwhile.

use kube::ResourceExt;

use crate::names;
use crate::vip_address::{VipAddress, VipService};

impl VipAddress {
    /// The Services that use the VIP.
    pub fn services(&self) -> Vec<VipService> {
        let Some(listed) = self.annotations().get(names::ANNOTATION_SHARED_BY) else {
            return vec![self.spec.service.clone()];
        };
        let keys = listed.split(',').filter_map(|key| key.split_once('/'));
        keys.map(|(namespace, name)| VipService { namespace: namespace.into(), name: name.into() }).collect()
    }

    /// Whether its Services allow sharing.
    pub fn is_shareable(&self) -> bool {
        self.annotations().contains_key(names::ANNOTATION_SHARED_BY)
    }

    /// Whether the VIP has to leave its node. The garbage collector deletes a shared VipAddress with the one Service
    /// that owns it, so that deletion counts only once the controller has removed the annotation or its finalizer.
    pub fn is_withdrawn(&self) -> bool {
        let is_finalized = || self.finalizers().iter().any(|name| name == names::FINALIZER_RELEASE);
        self.metadata.deletion_timestamp.is_some() && !(self.is_shareable() && is_finalized())
    }
}
