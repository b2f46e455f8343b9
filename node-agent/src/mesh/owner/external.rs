//! The owner's steps for the MeshPeers of this node. They change nothing in the kernel.

use litek8s_crds::names;
use litek8s_plan::mesh::{ExternalFilter, Navigator};
use tokio::time::Instant;

use super::Owner;

impl Owner<'_> {
    /// Has the filter planned again after a change of the VIPs, if this node is the relay of any MeshPeer.
    pub(super) fn follow_vips(&mut self) {
        if self.nodes.get(&self.means.node).is_some_and(|own| !own.external_peers.is_empty()) {
            self.navigator.iter_mut().for_each(Navigator::again);
        }
    }

    /// Publishes which MeshPeers the device has. A node that never had any reports nothing.
    pub(super) async fn report_sessions(&mut self, own: &ExternalFilter) {
        let name = names::ANNOTATION_WIREGUARD_EXTERNAL_SESSIONS;
        let stored = self
            .nodes
            .get(&self.means.node)
            .and_then(|own| own.said.metadata.annotations.as_ref()?.get(name));
        let last = self.says.borrow().annotations.get(name).or(stored).cloned();
        if own.peers().is_empty() && last.as_ref().is_none_or(|last| last == "{}") {
            return;
        }
        let Some(device) = self.ground.observe().await else { return };
        self.metrics.external(&self.externals.present(own, &device).collect::<Vec<_>>());
        let text = self.externals.observe(own, &device, Instant::now().into_std()).to_string();
        self.says.send_if_modified(|says| says.annotations.insert(name, text.clone()) != Some(text));
    }
}
