//! Makes and removes the tunnel. Its table is written before the link opens its socket, and removed after the link.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, bail};
use ipnet::IpNet;
use litek8s_kernel::{
    HostAddresses, KernelError, Links, Monitor, Netns, Notice, Overlay, PolicyRouting, Review, Routing,
    TableWatch, TableWriter, review_connections,
};
use litek8s_nft::protocol;
use litek8s_plan::mesh::{DEVICE, LEAST_MTU};
use tokio::task::spawn_blocking;

use super::names::{LINK, PORT, PRESERVE, PROTOCOL, REMOTE_NODE, TABLE};
use super::peers::Peers;
use super::reports::Reports;
use super::routing::{MeshMtu, routing};
use super::table::table;
use crate::topology::Topology;

/// The sockets, which are open only while a Service needs the tunnel.
pub(super) struct Kernel {
    writer: Arc<Mutex<TableWriter>>,
    routing: PolicyRouting,
    links: Links,
    mesh: Overlay,
    addresses: HostAddresses,
    table_watch: TableWatch,
    /// `None` after it has failed.
    monitor: Option<Monitor>,
}

impl Kernel {
    pub(super) fn open() -> Result<Self, KernelError> {
        let netns = Netns::current()?;
        let writer = TableWriter::open(&netns, TABLE)?;
        Ok(Self {
            table_watch: writer.watch(),
            writer: Arc::new(Mutex::new(writer)),
            routing: PolicyRouting::open(&netns, PROTOCOL, LINK)?,
            links: Links::open(&netns)?,
            mesh: Overlay::open(&netns)?,
            addresses: HostAddresses::open(&netns)?,
            monitor: None,
        })
    }

    /// Waits for a change of what [`Self::sync`] reads or writes, and returns whether it is one of the table. Cancel-safe.
    pub(super) async fn changed(&mut self) -> bool {
        let notice = async {
            let Some(monitor) = &mut self.monitor else { return std::future::pending().await };
            while let Some(notice) = monitor.next().await {
                if !matches!(notice, Notice::Nft | Notice::Route | Notice::PodRoute) {
                    return;
                }
            }
            self.monitor = None;
        };
        tokio::select! {
            () = self.table_watch.changed() => true,
            () = notice => false,
        }
    }

    /// Makes the tunnel, and returns the machine's own addresses. What is right already is not touched.
    pub(super) async fn sync(
        &mut self,
        topology: &Topology,
        reports: &Reports,
    ) -> anyhow::Result<Vec<IpAddr>> {
        if self.monitor.is_none() {
            self.monitor = Some(Monitor::open(&Netns::current()?)?);
        }
        match self.conflict().await?.map_or_else(|| Peers::of(topology), Err) {
            Err(problem) => {
                self.remove().await?;
                bail!(problem);
            }
            Ok(peers) if peers.others.is_empty() => self.remove().await?,
            Ok(peers) => {
                let (table, routing) = (table(&peers, reports), routing(&peers, &self.mesh_mtu().await?));
                self.write(move |writer| writer.sync(&table).map(drop)).await?;
                self.routing
                    .sync(&routing)
                    .await
                    .context("it needs a kernel with vxlan and CONFIG_LWTUNNEL")?;
            }
        }
        let all = self.addresses.list().await?;
        let own = all.iter().filter(|one| one.vip.is_none() && !one.interface.starts_with("litek8s"));
        Ok(own.map(|one| one.address.addr()).collect::<BTreeSet<_>>().into_iter().collect())
    }

    /// What of the host the tunnel would disturb.
    async fn conflict(&self) -> Result<Option<String>, KernelError> {
        let marks = self.routing.foreign_marks().await? & REMOTE_NODE;
        if marks != 0 {
            return Ok(Some(format!(
                "another `ip rule` uses the mark bits {marks:#x}; keep other programs and the VipConfig's \
                 firewallMarkMask out of {REMOTE_NODE:#x}"
            )));
        }
        let is_bound =
            |ip: IpAddr| UdpSocket::bind((ip, PORT)).is_err_and(|error| error.kind() == ErrorKind::AddrInUse);
        let is_up = match self.links.get(LINK).await {
            Err(KernelError::NoLink(_)) => false,
            found => found?.up,
        };
        let is_taken =
            !is_up && (is_bound(Ipv4Addr::UNSPECIFIED.into()) || is_bound(Ipv6Addr::UNSPECIFIED.into()));
        Ok(is_taken
            .then(|| format!("another program uses UDP port {PORT}; move that program to another port")))
    }

    async fn mesh_mtu(&self) -> Result<MeshMtu, KernelError> {
        let device = match self.links.get(DEVICE).await {
            // At a boot the mesh may come later.
            Err(KernelError::NoLink(_)) => return Ok(MeshMtu { device: LEAST_MTU, paths: BTreeMap::new() }),
            found => found?.mtu,
        };
        let routes = self.mesh.observe().await?.routes.into_iter();
        Ok(MeshMtu {
            device,
            paths: routes.filter_map(|(network, route)| Some((network, route?.mtu?))).collect(),
        })
    }

    async fn remove(&self) -> anyhow::Result<()> {
        let had_link = self.links.get(LINK).await.is_ok();
        self.routing.sync(&Routing::default()).await?;
        self.write(|writer| if writer.read()?.is_some() { writer.remove() } else { Ok(()) }).await?;
        if had_link {
            forget_flows(Vec::new()).await?;
        }
        Ok(())
    }

    async fn write(
        &self,
        change: impl FnOnce(&mut TableWriter) -> Result<(), KernelError> + Send + 'static,
    ) -> anyhow::Result<()> {
        let writer = self.writer.clone();
        Ok(spawn_blocking(move || change(&mut writer.lock().unwrap_or_else(PoisonError::into_inner)))
            .await??)
    }
}

/// Removes the link, its rules and its table. What is missing is no error.
pub(crate) async fn remove() -> anyhow::Result<()> {
    let kernel = Kernel::open()?;
    let removed = kernel.remove().await;
    // Closing a netfilter socket blocks.
    spawn_blocking(move || drop(kernel));
    removed
}

/// A UDP flow into a tunnel that is gone would stay as long as its client sends. Its next packet now finds a new way,
/// unless its pod is in one of the `kept` networks.
pub(super) async fn forget_flows(kept: Vec<IpNet>) -> anyhow::Result<()> {
    let review = move || {
        review_connections(&Netns::current()?, |flow| {
            let is_stale = flow.protocol == protocol::UDP
                && flow.mark & PRESERVE != 0
                && !kept.iter().any(|network| network.contains(&flow.server.ip()));
            if is_stale { Review::Delete } else { Review::Keep }
        })
    };
    Ok(spawn_blocking(review).await?.map(drop)?)
}
