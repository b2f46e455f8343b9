//! Brings a plan into the kernel, and notices when another program has changed it.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use ipnet::IpNet;
use litek8s_dns::{Clients, DnsOptions, Relay};
use litek8s_kernel::{
    Connection, Conntrack, ManagedTable, Monitor, Netns, PolicyRouting, Review, Routing, TableWriter,
};
use litek8s_nft::protocol::TCP;
use litek8s_plan::Family;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use super::plan::{DNS_PORT, Failures, LINK, Observed, Plan, contains, relay_address};
use super::{revision, routes, ruleset};
use crate::client_gateways::{ClientGateways, THROUGH};

/// Marks the rules and routes as ours.
const PROTOCOL: u8 = 114;
/// The kernel's notices come in bursts, and one comparison serves them all.
const DEBOUNCE: Duration = Duration::from_millis(50);

pub(super) struct Dataplane {
    namespace: Netns,
    table: ManagedTable,
    routing: PolicyRouting,
    monitor: Monitor,
    dns: (DnsOptions, watch::Receiver<Clients>),
    /// By the address of the Service.
    relays: BTreeMap<IpAddr, Relay>,
    conntrack: Arc<Conntrack>,
    /// The clients, each with a destination, whose older flows are deleted.
    reviewed: BTreeSet<(IpAddr, IpNet)>,
    logged: Failures,
}

impl Dataplane {
    pub(super) fn open(options: DnsOptions, clients: watch::Receiver<Clients>) -> anyhow::Result<Self> {
        let namespace = Netns::current()?;
        Ok(Self {
            table: ManagedTable::open(&namespace, ruleset::TABLE)?,
            routing: PolicyRouting::open(&namespace, PROTOCOL, LINK)?,
            monitor: Monitor::open(&namespace)?,
            namespace,
            dns: (options, clients),
            relays: BTreeMap::new(),
            conntrack: Arc::default(),
            reviewed: BTreeSet::new(),
            logged: Failures::default(),
        })
    }

    pub(super) async fn observe(&mut self, known: &ClientGateways, node: &str) -> anyhow::Result<Observed> {
        let pods = known.gateways.iter().flat_map(|gateway| &gateway.pods);
        let own = pods.filter(|(at, _)| at == node).map(|(_, address)| *address).collect();
        let hops = self.routing.next_hops(&own).await?;
        let neighbours = hops.values().flatten().map(|hop| (hop.gateway, hop.interface.clone())).collect();
        let hardware = self.routing.hardware_addresses(&neighbours).await?;
        let of = |link| rp_filter(&self.namespace, link);
        Ok(Observed { hops, hardware, has_cilium: of("cilium_host").is_some() })
    }

    /// That of the kernel's table. `None` without one, and for that of an earlier release.
    pub(super) async fn revision(&self) -> anyhow::Result<Option<u32>> {
        Ok(self.table.revision().await?)
    }

    /// What forbids comes first.
    pub(super) async fn apply(&mut self, plan: &Plan<'_>) -> Failures {
        let desired = ruleset::table(plan).with_revision(revision::of(plan.known, plan.local));
        let written = self.table.write(Some(desired)).await.map_err(anyhow::Error::from);
        let routed = self.routing.sync(&routes::routing(plan)).await.map_err(anyhow::Error::from);
        let mut other = routed.and(self.sync_relays(plan).await);
        if written.is_ok() {
            other = other.and(self.delete_older_flows(plan).await);
        }
        let text = |error: anyhow::Error| format!("{error:#}").chars().take(240).collect::<String>();
        let failures = Failures { ruleset: written.err().map(text), other: other.err().map(text) };
        if failures.any() && failures != self.logged {
            tracing::warn!(?failures, retry = true, "failed to apply the gateways' clients, retrying");
        }
        self.logged.clone_from(&failures);
        failures
    }

    /// The translated UDP flows of a new or former client are refused, and would be for as long as it sends. Other entries
    /// stay: the next packet from outside would begin a connection to which the client may reply.
    async fn delete_older_flows(&mut self, plan: &Plan<'_>) -> anyhow::Result<()> {
        let mut all = BTreeSet::new();
        for placed in &plan.gateways {
            all.extend(placed.clients.iter().map(|client| (*client, placed.gateway.destination)));
        }
        let new: Vec<(IpAddr, IpNet)> = all.difference(&self.reviewed).copied().collect();
        let former: Vec<(IpAddr, IpNet)> = self.reviewed.difference(&all).copied().collect();
        if all != self.reviewed {
            let (conntrack, cluster, namespace) =
                (self.conntrack.clone(), plan.cluster.clone(), Netns::current()?);
            let review = move |flow: &Connection| {
                let server = flow.server.ip();
                let (is_refused, clients) = match (flow.mark & THROUGH != 0, contains(&cluster, server)) {
                    (true, _) => (true, &former),
                    (false, true) => (flow.destination.port() == DNS_PORT, &new),
                    (false, false) => (flow.source_translated, &new),
                };
                let is_theirs =
                    || clients.iter().any(|(client, to)| *client == flow.client && to.contains(&server));
                if flow.protocol != TCP && is_refused && is_theirs() { Review::Delete } else { Review::Keep }
            };
            spawn_blocking(move || conntrack.review(&namespace, review)).await??;
        }
        self.reviewed = all;
        Ok(())
    }

    async fn sync_relays(&mut self, plan: &Plan<'_>) -> anyhow::Result<()> {
        let (services, (options, clients)) = (plan.relayed(), &self.dns);
        self.relays.retain(|service, _| services.contains(service));
        for service in services {
            if let Entry::Vacant(entry) = self.relays.entry(service) {
                entry.insert(
                    Relay::open(relay_address(Family::of(service)), service, options, clients.clone())
                        .await?,
                );
            }
        }
        Ok(())
    }

    /// Returns when the kernel may differ from the last plan. After a cancellation, the caller has to assume that.
    pub(super) async fn changed(&mut self) -> anyhow::Result<()> {
        tokio::select! {
            () = self.table.changed() => {}
            notice = self.monitor.next() => {
                notice.context("the kernel's notifications have ended")?;
                let _ = tokio::time::timeout(DEBOUNCE, async { while self.monitor.next().await.is_some() {} }).await;
            }
        }
        Ok(())
    }
}

/// `None` if there is no such link.
fn rp_filter(namespace: &Netns, link: &str) -> Option<u8> {
    namespace.read_sysctl(&format!("net/ipv4/conf/{link}/rp_filter")).ok()?.trim().parse().ok()
}

/// Whether the kernel has the link.
pub(super) fn exists() -> bool {
    Netns::current().is_ok_and(|namespace| rp_filter(&namespace, LINK).is_some())
}

/// The table goes last, because it filters the link's port.
pub(super) async fn remove() -> anyhow::Result<()> {
    let (namespace, was_used) = (Netns::current()?, exists());
    PolicyRouting::open(&namespace, PROTOCOL, LINK)?.sync(&Routing::default()).await?;
    spawn_blocking(move || {
        TableWriter::open(&namespace, ruleset::TABLE)?.remove()?;
        if was_used {
            // These would keep their translations, and never be answered.
            Conntrack::default().review(&namespace, |flow| {
                let is_relayed = flow.server == relay_address(Family::of(flow.client));
                if is_relayed || flow.mark & THROUGH != 0 { Review::Delete } else { Review::Keep }
            })?;
        }
        anyhow::Ok(())
    })
    .await?
}
