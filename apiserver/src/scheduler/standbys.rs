//! Starts the controller of standby copies when the first object asks for one, so that other clusters do not pay for it.

use litek8s_crds::names::{AGENT_LEASE_NAMESPACE, AGENT_LEASE_PREFIX};
use litek8s_protocol::fence::LEASE_NAMESPACE;
use litek8s_scheduler::{Change, LocalPath, Standbys};
use litek8s_store::{GroupResource, Object, View};

use super::read::read_all;

pub(super) struct LazyStandbys {
    pub(super) controller: Option<Standbys>,
    local_path: LocalPath,
    is_needed: bool,
    leases: GroupResource,
}

impl LazyStandbys {
    pub(super) fn new(local_path: LocalPath) -> Self {
        let leases = GroupResource::new("coordination.k8s.io", "leases");
        Self { controller: None, local_path, is_needed: false, leases }
    }

    pub(super) fn apply(&mut self, change: &Change) {
        match &mut self.controller {
            Some(controller) => controller.apply(change),
            None => {
                self.is_needed |= self.local_path == LocalPath::BuiltIn && Standbys::is_needed_for(change)
            }
        }
    }

    /// Ignores any object but the Leases of nodes and agents.
    pub(super) fn apply_lease(&mut self, object: &Object, exists: bool) {
        let Some(controller) = self.controller.as_mut().filter(|_| object.key.resource == self.leases) else {
            return;
        };
        let json: Option<&[u8]> = exists.then_some(&*object.json);
        match (&*object.key.namespace, object.key.name.strip_prefix(AGENT_LEASE_PREFIX)) {
            (LEASE_NAMESPACE, _) => controller.apply_node_lease(&object.key.name, json),
            (AGENT_LEASE_NAMESPACE, Some(node)) => controller.apply_agent_lease(node, json),
            _ => {}
        }
    }

    /// `view` must have no change that has not been applied.
    pub(super) fn start_if_needed(&mut self, view: &View) {
        if !self.is_needed || self.controller.is_some() {
            return;
        }
        let controller = self.controller.insert(Standbys::default());
        read_all(view, &mut |change| controller.apply(change));
        let leases = self.leases.clone();
        for lease in view.list(&leases, None) {
            self.apply_lease(lease, true);
        }
    }
}
