//! Connects and disconnects pods, one request after another, and keeps the address book in line with that.

mod cluster;
mod firewall;
mod flows;
mod kubelet;
mod policy;
mod probe;
mod repair;
mod socket;
mod stored;

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use futures::future::join5;
use ipnet::IpNet;
use litek8s_client::Client;
use litek8s_client::diagnostics::{Entry, Kind, Slot};
use litek8s_kernel::Netns;
use litek8s_plan::mesh;
use litek8s_policy::Gate;
use tokio::sync::{Mutex, watch};
use tokio_util::sync::CancellationToken;

use super::SOCKET;
use super::book::{Book, Pod};
use super::bridge_rules::BridgeNeed;
use super::cables::Cables;
use super::host_ports::{self, HostPort};
use super::protocol::{Answer, Attachment, Failure, Key};
use crate::boot;
use crate::client_gateways::ClientGate;
use crate::firewall_watch::FirewallWatch;
pub(crate) use kubelet::KubeletNetwork;
use stored::{StateFile, Stored};
pub(crate) use stored::{is_saved_by_earlier_release, saved_networks};

/// The MTU of Ethernet in bytes.
const ETHERNET: u32 = 1500;

/// The addresses in the node's pod networks that are connected now, each with the UID of its Pod, which is empty if a
/// container runtime has named none. `None` while they are unknown.
type OwnPods = Option<BTreeMap<IpAddr, String>>;

/// The pods of this node.
struct Pods {
    cables: Cables,
    file: StateFile,
    networks: watch::Receiver<Option<Vec<IpNet>>>,
    stored: Stored,
    /// Whether pods are connected and the file that had them is lost. Nothing is changed until the API has named them.
    has_unknown_pods: bool,
    bridge_need: BridgeNeed,
    policy: Gate,
    clients: ClientGate,
    own_pods: watch::Sender<OwnPods>,
    diagnostics: Slot,
}

/// Handles the requests of plugins and of `kubelet` until `shutdown`. Pods stay connected after that.
pub(super) async fn serve(
    (cables, firewall_watch): (Cables, FirewallWatch),
    state_dir: PathBuf,
    client: Client,
    networks: watch::Receiver<Option<Vec<IpNet>>>,
    kubelet: KubeletNetwork,
    policy: Gate,
    shutdown: CancellationToken,
) {
    let file = StateFile::new(&state_dir);
    let mut pods = Pods {
        cables,
        file: file.clone(),
        networks,
        stored: Stored::default(),
        has_unknown_pods: false,
        bridge_need: firewall::read().await,
        policy,
        clients: kubelet.clients.clone(),
        own_pods: kubelet.own_pods.clone(),
        diagnostics: client.diagnostics().slot(),
    };
    pods.begin().await;
    let pods = Arc::new(Mutex::new(pods));
    kubelet.open(pods.clone());
    let background = join5(
        cluster::follow(&client, &pods, &kubelet.listed),
        firewall::follow(&client, &pods, firewall_watch),
        repair::run(&pods),
        flows::limit(&pods),
        file.sync_changes(),
    );
    tokio::select! {
        () = socket::serve(&state_dir, pods.clone(), &shutdown) => {}
        _ = background => {}
    }
}

impl Pods {
    /// Continues with the pods of the file. After a boot none is connected, and their addresses are reserved.
    async fn begin(&mut self) {
        let saved = self.file.load().unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to load the pods' addresses; no pod is connected until a server answers");
            self.diagnostics.set([Entry::failed(Kind::Checkpoint, self.file.checkpoint.path().display(), error)]);
            None
        });
        self.has_unknown_pods =
            saved.is_none() && !self.cables.connected().await.is_ok_and(|pods| pods.is_empty());
        self.stored = Stored { version: stored::VERSION, ..saved.unwrap_or_default() };
        let boot = boot::id();
        if !boot::is_same(&self.stored.boot, &boot) {
            self.stored.book.disconnect_all(Instant::now());
            self.stored.boot = boot;
        }
        let keys = self.stored.book.pods().iter().map(|pod| pod.key.clone());
        let probes: Vec<Key> = keys.filter(Key::is_of_probe).collect();
        probes.iter().for_each(|key| self.stored.book.free(key, Instant::now()));
        if !self.has_unknown_pods
            && let Err(error) = self.remove_strays().await
        {
            tracing::warn!(
                %error,
                retry = true,
                "failed to remove the links of former pods, retrying when a server answers"
            );
        }
    }

    /// Removes the veth pairs without a pod.
    async fn remove_strays(&mut self) -> Result<(), Failure> {
        self.cables.adopt(self.stored.book.pods()).await?;
        self.publish();
        self.reconcile_empty_bridge().await
    }

    fn follow_networks(&mut self) {
        let known = self.networks.borrow_and_update().clone();
        if let Some(known) = known.filter(|known| *known != self.stored.networks && !self.has_unknown_pods) {
            self.stored.networks = known;
            self.publish();
        }
    }

    /// Reports the connected pods to the other components.
    fn publish(&self) {
        self.policy.set_attachments(policy::attachments(&self.stored.book, &self.cables));
        let pods = self.stored.book.pods().iter().filter(|pod| !pod.is_outside(&self.stored.networks));
        let addresses = pods.flat_map(|pod| {
            pod.given.iter().map(|given| (given.address.addr(), pod.owner().unwrap_or_default().to_owned()))
        });
        self.own_pods.send_if_modified(|known| known.replace(addresses.collect()) != *known);
    }

    async fn add(&mut self, attachment: Attachment, ports: Vec<HostPort>, uid: Option<String>) -> Answer {
        let Attachment { key, netns, .. } = attachment;
        let netns = netns.ok_or_else(|| Failure::new(Failure::ENVIRONMENT, "CNI_NETNS is needed"))?;
        if self.stored.book.find(&key).is_some() {
            let msg = format!("{} of container {} is already connected", key.interface, key.container);
            return Err(Failure::new(Failure::ENVIRONMENT, msg));
        }
        self.check_networks()?;
        let is_reserved = uid.as_ref().is_some_and(|uid| self.stored.book.is_reserved(uid));
        let pod = self.stored.book.give(key.clone(), &self.stored.networks, ports, uid);
        let pod = pod.ok_or_else(|| Failure::new(Failure::UNAVAILABLE, "every pod address is taken"))?;
        let connected = async {
            self.save()?;
            let mtu = self.mtu().await?;
            let bridge =
                self.cables.keep_bridge(self.stored.book.gateways(&self.stored.networks), mtu).await?;
            // A pod that has its neighbours on-link would not find one outside the bridge.
            let is_bridged =
                self.bridge_need != BridgeNeed::None || !self.stored.book.pods().iter().all(Pod::is_routed);
            let connected = self.cables.plug(&pod, &netns, &bridge, is_bridged).await?;
            self.publish();
            self.map_ports(&self.stored.book, &pod.ports)?;
            if !pod.ports.is_empty() {
                self.cables.allow_loopback(&pod)?;
            }
            Ok(connected)
        };
        match connected.await {
            Ok(connected) => Ok(Some(connected)),
            Err(failure) => {
                let undo = if is_reserved { Book::disconnect } else { Book::free };
                if let Err(left) = self.unplug(&key, undo).await {
                    tracing::warn!(container = %key.container, error = %left, "failed to roll back a pod's network setup, continuing");
                }
                Err(failure)
            }
        }
    }

    /// Disconnects a pod and releases its addresses.
    async fn remove(&mut self, key: &Key) -> Result<(), Failure> {
        self.unplug(key, Book::free).await
    }

    /// Disconnects a pod, and has `record` note that in the book. An unknown pod is already disconnected, and no error.
    async fn unplug(&mut self, key: &Key, record: fn(&mut Book, &Key, Instant)) -> Result<(), Failure> {
        let Some(pod) = self.stored.book.find(key) else { return Ok(()) };
        self.cables.unplug(pod).await?;
        // The book changes only when the kernel has, so that a repeated call finishes the job.
        let mut book = self.stored.book.clone();
        record(&mut book, key, Instant::now());
        self.map_ports(&book, &pod.ports)?;
        if pod.is_outside(&self.stored.networks) {
            // The bridge must not keep the route to a network that another node may get.
            let mtu = self.mtu().await?;
            self.cables.keep_bridge(book.gateways(&self.stored.networks), mtu).await?;
        }
        self.stored.book = book;
        self.publish();
        self.save()?;
        self.reconcile_empty_bridge().await
    }

    /// Brings the host ports in line with the book, after those of one pod have come or gone.
    fn map_ports(&self, book: &Book, changed: &[HostPort]) -> Result<(), Failure> {
        if !changed.is_empty() {
            self.cables.map_ports(&host_ports::mappings(book.pods()), &host_ports::udp(changed))?;
        }
        Ok(())
    }

    async fn collect(&mut self, valid: &[Key]) -> Result<(), Failure> {
        let keys = self.stored.book.pods().iter().map(|pod| pod.key.clone());
        let gone: Vec<Key> = keys.filter(|key| !valid.contains(key) && key.kubelet_uid().is_none()).collect();
        let mut failed = None;
        for key in gone {
            failed = self.remove(&key).await.err().or(failed);
        }
        failed.map_or(Ok(()), Err)
    }

    async fn check(&self, attachment: &Attachment, addresses: &[IpNet]) -> Result<(), Failure> {
        let Attachment { key, netns, .. } = attachment;
        let unknown = || {
            let msg = format!("{} of container {} is not connected", key.interface, key.container);
            Failure::new(Failure::UNKNOWN_CONTAINER, msg)
        };
        let pod = self.stored.book.find(key).ok_or_else(unknown)?;
        if let Some(other) = addresses.iter().find(|one| pod.given.iter().all(|given| given.address != **one))
        {
            return Err(Failure::new(
                Failure::BROKEN,
                format!("{other} was never assigned to {}", key.container),
            ));
        }
        let netns =
            netns.as_ref().ok_or_else(|| Failure::new(Failure::ENVIRONMENT, "CNI_NETNS is needed"))?;
        self.cables.check(pod, netns).await
    }

    fn check_networks(&self) -> Result<(), Failure> {
        if self.stored.networks.is_empty() {
            let why =
                "its Node has no spec.podCIDRs: is the Node registered, and are the controllers running?";
            return Err(Failure::new(Failure::UNAVAILABLE, "this node has no pod network yet").because(why));
        }
        Ok(())
    }

    fn status(&self) -> Result<(), Failure> {
        self.check_networks()?;
        if !self.stored.book.has_room(&self.stored.networks) {
            return Err(Failure::new(Failure::UNAVAILABLE, "every pod address is taken"));
        }
        Ok(())
    }

    /// While no pod is connected, gives the bridge the node's current networks, or removes it if there are none. Without
    /// its route, packets for a pod that has ended would leave by the default route, and their senders get no error.
    async fn reconcile_empty_bridge(&mut self) -> Result<(), Failure> {
        if self.has_unknown_pods || !self.stored.book.pods().is_empty() {
            return Ok(());
        }
        if self.stored.book.was_used() && !self.stored.networks.is_empty() {
            let (addresses, mtu) = (self.stored.book.gateways(&self.stored.networks), self.mtu().await?);
            let Err(error) = self.cables.keep_empty_bridge(&addresses, mtu).await else { return Ok(()) };
            tracing::warn!(%error, "failed to configure the pods' bridge, removing it until a pod starts");
        }
        Ok(self.cables.remove_bridge().await?)
    }

    fn save(&self) -> io::Result<()> {
        self.file.append(&self.stored).inspect(|()| self.diagnostics.set([]))
    }

    /// The MTU for pods: that of the mesh's device, so that their packets fit into the tunnel.
    async fn mtu(&self) -> Result<u32, Failure> {
        Ok(self.cables.mesh_mtu(&self.stored.networks).await?.unwrap_or(ETHERNET - mesh::OVERHEAD))
    }
}

/// Removes the bridge and the stored assignments. Running pods lose their network.
///
/// # Errors
/// When something could not be removed.
pub(crate) async fn remove(state_dir: &Path) -> anyhow::Result<()> {
    let mut cables = Cables::open(Netns::current()?)?;
    cables.adopt(&[]).await?;
    cables.remove_bridge().await?;
    StateFile::new(state_dir).checkpoint.remove()?;
    match std::fs::remove_file(state_dir.join(SOCKET)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}
