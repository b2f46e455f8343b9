//! Applies plain routing on a trusted LAN, and the filter that keeps all other links from sending as a pod.
//!
//! A failure here does not take the node out of the mesh: its lanes get no routes, and its pods use WireGuard.

mod firewall;
mod routing;

use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use litek8s_kernel::{HostNetwork, KernelError, ManagedTable, Netns, Overlay, PolicyRouting, Routing};
use litek8s_plan::mesh::{
    Crossing, FirewallDrops, Lane, MeshGateways, ROUTED_PROTOCOL, ROUTED_TABLE, RoutedFilter,
};
use tokio::time::Instant;

use super::precedence::{Host, NO_LINK};
use crate::firewall_watch::{FirewallWatch, has_firewall};
use firewall::FirewallCheck;

/// How often the machine's own routes are read again while there are no lanes.
const REFRESH: Duration = Duration::from_secs(60);

/// What the filter and the routes follow from, besides the machine's own networks.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Inputs {
    /// The pod networks of this node, and of all nodes.
    pub(super) own: Vec<IpNet>,
    pub(super) pods: Vec<IpNet>,
    pub(super) lanes: Vec<Lane>,
    pub(super) gateways: MeshGateways,
    pub(super) host: Host,
}

pub(super) struct TrustedLan {
    table: ManagedTable,
    routing: PolicyRouting,
    /// What was applied last, and when.
    applied: Option<(Inputs, Instant)>,
    /// The addresses of the node's links in the last full pass.
    links: Vec<(IpNet, u32)>,
    filter: RoutedFilter,
    firewall: FirewallCheck,
    firewall_watch: FirewallWatch,
    /// Whether another program filters packets; `None` if that has to be looked up. It stays true through reloads.
    has_firewall: Option<bool>,
    error: Option<String>,
}

impl TrustedLan {
    pub(super) fn open() -> Result<Self, KernelError> {
        let netns = Netns::current()?;
        Ok(Self {
            table: ManagedTable::open(&netns, ROUTED_TABLE)?,
            routing: PolicyRouting::open(&netns, ROUTED_PROTOCOL, NO_LINK)?,
            applied: None,
            links: Vec::new(),
            filter: RoutedFilter::default(),
            firewall: FirewallCheck::default(),
            firewall_watch: FirewallWatch::open(&netns)?,
            has_firewall: None,
            error: None,
        })
    }

    /// Returns when another program has changed the table, or may have started a firewall. Cancel-safe.
    pub(super) async fn changed(&mut self) {
        tokio::select! {
            () = self.table.changed() => {}
            () = self.firewall_watch.changed(), if self.has_firewall == Some(false) => self.has_firewall = None,
        }
        self.applied = None;
    }

    /// Has the next [`sync`](Self::sync) look at the kernel again, if that is worth it. `links` are the node's addresses.
    pub(super) fn doubt(&mut self, links: &[(IpNet, u32)]) {
        let is_settled = self.links == links && self.error.is_none();
        self.applied
            .take_if(|(inputs, at)| !is_settled || !inputs.lanes.is_empty() || at.elapsed() > REFRESH);
        links.clone_into(&mut self.links);
    }

    /// The interface of the lanes to this neighbour.
    pub(super) fn link_to(&self, via: IpAddr) -> Option<&str> {
        let mut links = self.filter.lanes.iter();
        links.find(|(_, lanes)| lanes.iter().any(|lane| lane.via == via)).map(|(link, _)| link.as_str())
    }

    pub(super) async fn sync(&mut self, inputs: Inputs, overlay: &Overlay) {
        if self.applied.as_ref().is_some_and(|(applied, _)| *applied == inputs) {
            return;
        }
        let error =
            self.apply(&inputs, overlay).await.err().map(|error| format!("{:#}", anyhow::Error::from(error)));
        if let Some(error) = error.as_ref().filter(|_| error != self.error) {
            tracing::warn!(
                error,
                retry = true,
                "failed to write the filter and routes for the LAN, retrying"
            );
        }
        (self.applied, self.error) = (Some((inputs, Instant::now())), error);
    }

    async fn apply(&mut self, inputs: &Inputs, overlay: &Overlay) -> Result<(), KernelError> {
        let written = async {
            let netns = Netns::current()?;
            let mut filter = routing::filter(inputs, &HostNetwork::list(&netns).await?);
            filter.has_firewall =
                !filter.lanes.is_empty() && *self.has_firewall.get_or_insert_with(|| has_firewall(&netns));
            if filter != self.filter {
                self.firewall.forget_readings();
                // Some connections stay in WireGuard while the route back to their source is a lane.
                if !filter.lanes.is_empty() {
                    overlay.loosen_source_check().await?;
                }
            }
            self.table.write(Some(filter.table())).await.map(|_| filter)
        };
        let written = written.await;
        // Without the table, the pods' packets would be masqueraded.
        self.filter = written.as_ref().cloned().unwrap_or_default();
        self.routing.sync(&routing::routing(&self.filter)).await.and(written.map(drop))
    }

    /// What the host's firewall has dropped of the unencrypted packets. Removing the node's label, so that it
    /// is no longer `is_trusted`, starts the check over.
    pub(super) async fn firewall_drops(&mut self, is_trusted: bool) -> FirewallDrops {
        let now = Instant::now();
        if !is_trusted {
            self.firewall = FirewallCheck::default();
        }
        if self.filter.has_firewall
            && self.firewall.is_due(now)
            && let Ok(counters) = self.table.counters().await
        {
            for crossing in Crossing::ALL {
                let [reached, passed] =
                    crossing.counters().map(|chain| counters.get(&chain).map_or(0, |one| one.packets));
                self.firewall.observe(crossing, (reached, passed), now);
            }
        }
        self.firewall.drops(now)
    }

    /// Removes the rules, routes and table. What is missing is no error.
    pub(super) async fn remove(mut self) -> Result<(), KernelError> {
        self.routing.sync(&Routing::default()).await?;
        self.table.write(None).await.map(drop)
    }
}
