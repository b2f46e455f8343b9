//! Applies the mesh's plan to the WireGuard device and to the addresses, routes and filter in the kernel.

use litek8s_kernel::{HostNetwork, KernelError, Netns, Overlay};
use litek8s_plan::mesh::{
    DEVICE, Device, LinkOp, Mesh, MeshRoute, Missing, ObservedDevice, OverlayFilter, diff, link_diff,
};
use litek8s_tunnel::{DataPlane, KeyPair};

use std::collections::BTreeMap;

use ipnet::IpNet;

/// The device with its addresses, routes and filter.
pub(super) struct Ground {
    pub(super) plane: Box<dyn DataPlane>,
    pub(super) overlay: Overlay,
    pub(super) key: KeyPair,
    /// The device settings and routes that were last applied successfully.
    laid: Option<(Device, BTreeMap<IpNet, MeshRoute>)>,
    /// The filter that was last applied successfully.
    filter: Option<OverlayFilter>,
}

impl Ground {
    pub(super) fn new(plane: Box<dyn DataPlane>, overlay: Overlay, key: KeyPair) -> Self {
        Self { plane, overlay, key, laid: None, filter: None }
    }

    /// Makes the next pass compare addresses and routes again, even if the plan has not changed.
    pub(super) fn doubt(&mut self) {
        self.laid = None;
    }

    /// Applies the plan to device, addresses, routes and filter. A failed change does not stop the others.
    /// With the node's `own` pod networks, nothing is added for a network that the machine uses otherwise.
    ///
    /// # Errors
    /// The first change that was refused.
    pub(super) async fn settle(&mut self, mesh: &Mesh, own: Option<&[IpNet]>) -> Result<(), String> {
        // The filter comes first: a peer that gets an endpoint sends its handshake at once, and the next one only five
        // seconds later, so the port of a punched hole has to be in place.
        let mut done = self.settle_filter(mesh).await.and(self.settle_peers(mesh).await);
        if self.laid.as_ref().is_none_or(|(device, routes)| *device != mesh.device || *routes != mesh.routes)
        {
            let link = self.settle_link(mesh, own).await;
            let laid = link.is_ok();
            // While not all Nodes are known, outdated state is kept, so it has to be compared again later.
            let whole = laid && mesh.missing != Missing::Nodes;
            self.laid = whole.then(|| (mesh.device.clone(), mesh.routes.clone()));
            done = done.and(link);
        }
        done
    }

    async fn settle_filter(&mut self, mesh: &Mesh) -> Result<(), String> {
        let stays = mesh.missing == Missing::Nodes && matches!(self.overlay.relayed().await, Ok(Some(_)));
        if stays || self.filter.as_ref() == Some(&mesh.filter) {
            return Ok(());
        }
        let filtered = self.overlay.filter(&mesh.filter).await;
        self.filter = filtered.is_ok().then(|| mesh.filter.clone());
        self.report("failed to write the filter", filtered)
    }

    async fn settle_peers(&self, mesh: &Mesh) -> Result<(), String> {
        let observed = match self.plane.observe().await {
            Ok(observed) => observed,
            error => return self.report("failed to read the device", error.map(drop)),
        };
        let mut done = Ok(());
        for op in diff(mesh, &observed) {
            tracing::debug!("{op}");
            let applied = self.plane.apply(&op).await;
            done = done.and(self.report(&op.to_string(), applied));
        }
        done
    }

    async fn settle_link(&self, mesh: &Mesh, own: Option<&[IpNet]>) -> Result<(), String> {
        let observed = match self.overlay.observe().await {
            Ok(observed) => observed,
            error => return self.report("failed to read addresses and routes", error.map(drop)),
        };
        let (ops, mut done) = (link_diff(mesh, &observed), Ok(()));
        let used = match own.filter(|_| !ops.is_empty()) {
            Some(_) => host_networks().await.map_err(|error| error.to_string())?,
            None => Vec::new(),
        };
        for op in ops {
            if let Err(error) = check_free(&op, own.unwrap_or_default(), &used) {
                done = done.and(self.report(&op.to_string(), Err(error)));
                continue;
            }
            tracing::debug!("{op}");
            let applied = self.overlay.apply(&op).await;
            done = done.and(self.report(&op.to_string(), applied));
        }
        done
    }

    /// Logs a failure and returns it as text.
    fn report<E: std::fmt::Display>(&self, what: &str, result: Result<(), E>) -> Result<(), String> {
        result.map_err(|error| {
            tracing::warn!(%error, device = DEVICE, "{what}, retrying");
            format!("{what}: {error}")
        })
    }

    /// Undoes what another program did to the filter. If that fails, the next pass writes it.
    pub(super) async fn repair_filter(&mut self) {
        let Some(filter) = &self.filter else { return };
        let repaired = self.overlay.filter(filter).await;
        if self.report("failed to repair the filter", repaired).is_err() {
            self.filter = None;
        }
    }

    /// Restores the peers of the previous device on a new one.
    pub(super) async fn restore(&self, last: &ObservedDevice) {
        for op in litek8s_tunnel::replay(last) {
            let applied = self.plane.apply(&op).await;
            // The failure is logged; the next pass tries the same change again.
            let _ = self.report(&op.to_string(), applied);
        }
    }

    pub(super) async fn observe(&self) -> Option<ObservedDevice> {
        match self.plane.observe().await {
            Ok(observed) => Some(observed),
            Err(error) => {
                tracing::warn!(%error, "failed to read the WireGuard device, retrying");
                None
            }
        }
    }
}

async fn host_networks() -> Result<Vec<HostNetwork>, KernelError> {
    HostNetwork::list(&Netns::current()?).await
}

fn check_free(op: &LinkOp, own: &[IpNet], used: &[HostNetwork]) -> Result<(), KernelError> {
    let network = match op {
        LinkOp::AddAddress(address) => own.iter().find(|network| network.contains(address)),
        LinkOp::Route(network, _) => Some(network),
        LinkOp::RemoveAddress(_) | LinkOp::Unroute(_) => None,
    };
    network.map_or(Ok(()), |network| HostNetwork::check_free(used, *network))
}
