//! Applies the mesh's plan to the WireGuard device and to the addresses, routes and filter in the kernel.

use litek8s_kernel::{Conntrack, HostNetwork, KernelError, Netns, Overlay};
use litek8s_plan::mesh::{
    DEVICE, Device, ExternalFilter, LinkOp, Mesh, MeshOp, MeshRoute, Missing, ObservedDevice, OverlayFilter,
    diff, link_diff,
};
use litek8s_tunnel::{DataPlane, KeyPair};

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;

use super::precedence::Precedence;
use super::state::OpenedDevice;
use super::trusted_lan::TrustedLan;

/// The device with its addresses, routes and filter.
pub(super) struct Ground {
    pub(super) plane: Box<dyn DataPlane>,
    pub(super) overlay: Overlay,
    /// `None` beside a kubelet, where another program connects the pods.
    pub(super) lan: Option<TrustedLan>,
    pub(super) precedence: Precedence,
    pub(super) key: KeyPair,
    /// The device settings and routes that were last applied successfully.
    laid: Option<(Device, BTreeMap<IpNet, MeshRoute>)>,
    /// The filter that was last applied successfully.
    filter: Option<(OverlayFilter, ExternalFilter)>,
    /// The device with the peers of an earlier agent, until the Nodes are listed. It may be newer than the saved ones.
    pub(super) inherited: Option<ObservedDevice>,
}

impl Ground {
    pub(super) async fn open(
        plane: Box<dyn DataPlane>,
        overlay: Overlay,
        lan: Option<TrustedLan>,
        key: KeyPair,
        port: u16,
    ) -> anyhow::Result<Self> {
        let device = plane.observe().await?;
        // An agent that has removed its last peer leaves the port and the filter. A new device may have that port by chance.
        let is_configured =
            !device.peers.is_empty() || device.port == port && overlay.relayed().await?.is_some();
        let inherited = is_configured.then_some(device);
        let precedence = Precedence::open()?;
        Ok(Self { plane, overlay, lan, precedence, key, laid: None, filter: None, inherited })
    }

    pub(super) fn opened(&self) -> OpenedDevice {
        OpenedDevice {
            key: self.key.public(),
            carrier: self.plane.carrier(),
            inherited: self.inherited.clone(),
        }
    }

    /// Makes the next pass compare addresses and routes again, even if the plan has not changed. `links` are the addresses
    /// of the node's other links.
    pub(super) fn doubt(&mut self, links: &[(IpNet, u32)]) {
        self.laid = None;
        self.precedence.doubt();
        self.lan.iter_mut().for_each(|lan| lan.doubt(links));
    }

    /// Applies the plan to device, addresses, routes and filter. A failed change does not stop the others.
    /// With the node's `own` pod networks, nothing is added for a network that the machine uses otherwise.
    ///
    /// # Errors
    /// The first change that was refused.
    pub(super) async fn settle(
        &mut self,
        mesh: &mut Mesh,
        external: &ExternalFilter,
        own: Option<&[IpNet]>,
    ) -> Result<(), String> {
        // The filter comes first: a peer that gets an endpoint sends its handshake at once, and the next one only five
        // seconds later, so the port of a punched hole has to be in place.
        let filtered = self.settle_filter(mesh, external).await;
        if filtered.is_err() {
            // Nothing would confine them.
            mesh.peers.retain(|key, _| !external.peers().contains_key(key));
        }
        let mut done = filtered.and(self.settle_peers(mesh).await);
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

    async fn settle_filter(&mut self, mesh: &Mesh, external: &ExternalFilter) -> Result<(), String> {
        let mut inherited = self.inherited.iter().flat_map(|device| device.peers.keys());
        let has_unsaved_peer = self.filter.is_none() && inherited.any(|key| !mesh.peers.contains_key(key));
        let stays = mesh.missing == Missing::Nodes
            && (external.peers().is_empty() || has_unsaved_peer)
            && matches!(self.overlay.relayed().await, Ok(Some(_)));
        if stays || self.filter.as_ref().is_some_and(|last| last.0 == mesh.filter && last.1 == *external) {
            return Ok(());
        }
        if self.filter.as_ref().is_none_or(|(_, last)| last.peers() != external.peers()) {
            let revoked = self.revoke(mesh, external).await;
            self.report("failed to remove former peers", revoked)?;
        }
        let filtered = self.write_filter(&mesh.filter, external).await;
        self.filter = filtered.is_ok().then(|| (mesh.filter.clone(), external.clone()));
        self.report("failed to write the filter", filtered)
    }

    /// Recent kernels forbid rewriting ports in a user namespace. The rest of the filter must apply all the same: a path
    /// that needs the rewriting then carries nothing, like any other path that a NAT has closed.
    async fn write_filter(
        &self,
        filter: &OverlayFilter,
        external: &ExternalFilter,
    ) -> Result<(), KernelError> {
        match self.overlay.sync_table(external.table(filter)).await {
            Err(KernelError::Refused { source, .. })
                if source.kind() == std::io::ErrorKind::PermissionDenied && !filter.rewritten.is_empty() =>
            {
                let mut plain = filter.clone();
                plain.rewritten.clear();
                self.overlay.sync_table(external.table(&plain)).await
            }
            result => result,
        }
    }

    /// Removes the peers that the next filter would not confine. Their connections go too, so that the next holder of an
    /// address receives nothing of them.
    async fn revoke(&self, mesh: &Mesh, external: &ExternalFilter) -> anyhow::Result<()> {
        let mut addresses: Vec<IpAddr> = Vec::new();
        for (key, found) in self.plane.observe().await?.peers {
            let stays = mesh.peers.get(&key).is_some_and(|wanted| {
                !external.peers().contains_key(&key) || found.allowed_ips.is_subset(&wanted.allowed_ips)
            });
            if !stays {
                self.plane.apply(&MeshOp::RemovePeer(key)).await?;
                addresses.extend(found.allowed_ips.iter().map(IpNet::addr));
            }
        }
        if !addresses.is_empty() {
            let namespace = Netns::current()?;
            tokio::task::spawn_blocking(move || Conntrack::default().forget(&namespace, &addresses))
                .await??;
        }
        Ok(())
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
            tracing::warn!(%error, device = DEVICE, retry = true, "{what}, retrying");
            format!("{what}: {error}")
        })
    }

    /// Undoes what another program did to the filter. If that fails, the next pass writes it.
    pub(super) async fn repair_filter(&mut self) {
        let Some((filter, external)) = &self.filter else { return };
        let repaired = self.write_filter(filter, external).await;
        if self.report("failed to repair the filter", repaired).is_err() {
            self.filter = None;
        }
    }

    /// Restores the peers of the previous device on a new one.
    pub(super) async fn restore(&self, last: &ObservedDevice) {
        for op in litek8s_tunnel::replay(last) {
            self.change(&op).await;
        }
    }

    /// Makes one change to the device. A failure is only logged, because the device is read again afterwards.
    pub(super) async fn change(&self, op: &MeshOp) {
        tracing::debug!("{op}");
        let _ = self.report(&op.to_string(), self.plane.apply(op).await);
    }

    pub(super) async fn observe(&self) -> Option<ObservedDevice> {
        match self.plane.observe().await {
            Ok(observed) => Some(observed),
            Err(error) => {
                tracing::warn!(%error, retry = true, "failed to read the WireGuard device, retrying");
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
