//! The agent's side of the CNI socket: it handles one request after another, and stores the address assignments.

mod kubelet;
mod policy;

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use ipnet::IpNet;
use litek8s_daemon::{files, journal};
use litek8s_kernel::{KernelError, Netns};
use litek8s_plan::mesh;
use litek8s_policy::Gate;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::SOCKET;
use super::book::Book;
use super::cables::Cables;
use super::host_ports::{self, HostPort};
use super::protocol::{Answer, Attachment, Failure, Key, LONGEST, Question};
use crate::boot;
pub(crate) use kubelet::KubeletNetwork;

const FILE: &str = "pods.json";
/// How long a plugin may take to send its request.
const PATIENCE: Duration = Duration::from_secs(10);
/// The MTU of Ethernet in bytes.
const ETHERNET: u32 = 1500;
/// How soon a failed repair of the pods' nftables tables is tried again.
const RETRY: Duration = Duration::from_secs(5);
/// How many plugins may be connected at the same time.
const MOST: usize = 64;

/// The contents of the state file: the address assignments, and the pod networks, which are needed while the API is
/// away.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Stored {
    /// The ID of the boot in which the file was written.
    boot: String,
    networks: Vec<IpNet>,
    book: Book,
}

/// The pods of this node.
struct Pods {
    cables: Cables,
    file: PathBuf,
    networks: watch::Receiver<Option<Vec<IpNet>>>,
    stored: Stored,
    /// The pod networks as this run has last synced them to the disk.
    synced: Option<Vec<IpNet>>,
    policy: Gate,
}

/// Handles the requests of plugins and of `kubelet` until `shutdown`. Pods stay connected after that.
pub(crate) async fn serve(
    state_dir: PathBuf,
    networks: watch::Receiver<Option<Vec<IpNet>>>,
    kubelet: KubeletNetwork,
    policy: Gate,
    shutdown: CancellationToken,
) {
    match open(&state_dir, networks, policy.clone()).await {
        Ok((listener, pods)) => {
            let pods = Arc::new(Mutex::new(pods));
            kubelet.open(Ok(pods.clone()));
            answer_all(&listener, pods, &shutdown).await;
        }
        Err(error) => {
            let error = format!("{error:#}");
            tracing::error!(error, "failed to set up the pod network; no pod can be connected");
            kubelet.open(Err(error));
            policy.set_attachments(Vec::new());
        }
    }
}

async fn open(
    state_dir: &Path,
    networks: watch::Receiver<Option<Vec<IpNet>>>,
    policy: Gate,
) -> anyhow::Result<(UnixListener, Pods)> {
    files::private_directory(state_dir)?;
    let file = state_dir.join(FILE);
    let cables = Cables::open(Netns::current()?)?;
    let mut pods = Pods { cables, stored: load(&file)?, synced: None, file, networks, policy };
    pods.begin().await.context("pods of an earlier run")?;
    let socket = state_dir.join(SOCKET);
    // A socket of an earlier run. A state directory belongs to a single agent.
    let _ = std::fs::remove_file(&socket);
    let listener = UnixListener::bind(&socket).with_context(|| socket.display().to_string())?;
    std::fs::set_permissions(&socket, PermissionsExt::from_mode(files::PRIVATE_FILE))?;
    Ok((listener, pods))
}

/// Reads the assignments of an earlier run. An unreadable file is an error, because pods may use the addresses in it.
fn load(file: &Path) -> anyhow::Result<Stored> {
    let Some(last) = journal::read_last(file)? else { return Ok(Stored::default()) };
    serde_json::from_slice(&last)
        .with_context(|| format!("{} does not read; remove it when no pod runs on this node", file.display()))
}

async fn answer_all(listener: &UnixListener, pods: Arc<Mutex<Pods>>, shutdown: &CancellationToken) {
    let mut tasks = JoinSet::new();
    let [mut masquerading, mut host_ports] = pods.lock().await.cables.tables.watches();
    // The tables may have been changed while no agent ran.
    let mut repair = Some(Instant::now());
    loop {
        tokio::select! {
            () = shutdown.cancelled() => break,
            () = masquerading.changed() => repair = Some(Instant::now()),
            () = host_ports.changed() => repair = Some(Instant::now()),
            () = tokio::time::sleep_until(repair.unwrap_or_else(Instant::now)), if repair.is_some() => {
                repair = pods.lock().await.repair_tables().err().map(|error| {
                    tracing::warn!(%error, "failed to repair the pods' nftables tables, retrying");
                    Instant::now() + RETRY
                });
            }
            Some(_) = tasks.join_next() => {}
            accepted = listener.accept(), if tasks.len() < MOST => match accepted {
                Ok((stream, _)) => {
                    tasks.spawn(converse(stream, pods.clone()));
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a CNI connection, retrying");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            },
        }
    }
    // Requests in progress are completed, so that no pod is left half connected.
    while tasks.join_next().await.is_some() {}
}

async fn converse(stream: UnixStream, pods: Arc<Mutex<Pods>>) {
    let (read, mut write) = stream.into_split();
    let mut line = String::new();
    let reading = async { BufReader::new(read.take(LONGEST)).read_line(&mut line).await };
    if !matches!(tokio::time::timeout(PATIENCE, reading).await, Ok(Ok(length)) if length > 0) {
        return;
    }
    let answer = match serde_json::from_str(&line) {
        Ok(question) => answer(&pods, question).await,
        Err(error) => {
            Err(Failure::new(Failure::UNREADABLE, "the agent cannot read the question").because(error))
        }
    };
    if let Err(failure) = &answer {
        tracing::warn!(%failure, "failed to serve a CNI request, returning the error to the runtime");
    }
    let sending = async {
        let mut text = serde_json::to_vec(&answer)?;
        text.push(b'\n');
        write.write_all(&text).await
    };
    // A plugin that is gone will be called again.
    let _ = tokio::time::timeout(PATIENCE, sending).await;
}

async fn answer(pods: &Mutex<Pods>, question: Question) -> Answer {
    pods.lock().await.follow_networks();
    let done = match question {
        Question::Add(attachment) => return policy::add(pods, attachment).await,
        Question::Del(attachment) => pods.lock().await.remove(&attachment.key).await,
        Question::Check(attachment, addresses) => pods.lock().await.check(&attachment, &addresses).await,
        Question::Gc(valid) => pods.lock().await.collect(&valid).await,
        Question::Status => pods.lock().await.status(),
    };
    done.map(|()| None)
}

impl Pods {
    /// Continues with the existing pods. After a reboot there are none, and veth pairs without a pod are removed.
    async fn begin(&mut self) -> anyhow::Result<()> {
        let boot = boot::id();
        if !boot::is_same(&self.stored.boot, &boot) {
            self.stored.book = Book::default();
            self.stored.boot = boot;
        }
        self.cables.remove_strays(self.stored.book.pods()).await?;
        self.tidy().await?;
        self.tell_policy();
        Ok(())
    }

    fn follow_networks(&mut self) {
        if let Some(known) = self.networks.borrow_and_update().clone() {
            self.stored.networks = known;
        }
    }

    async fn add(&mut self, attachment: Attachment, ports: Vec<HostPort>, uid: Option<String>) -> Answer {
        let Attachment { key, netns, .. } = attachment;
        let netns = netns.ok_or_else(|| Failure::new(Failure::ENVIRONMENT, "CNI_NETNS is needed"))?;
        if self.stored.book.find(&key).is_some() {
            let msg = format!("{} of container {} is connected already", key.interface, key.container);
            return Err(Failure::new(Failure::ENVIRONMENT, msg));
        }
        self.status()?;
        let pod = self.stored.book.give(key.clone(), &self.stored.networks, ports, uid);
        let pod = pod.ok_or_else(|| Failure::new(Failure::LATER, "every pod address is taken"))?;
        self.tell_policy();
        let connected = async {
            self.save()?;
            let mtu = self.mtu().await?;
            let bridge =
                self.cables.keep_bridge(self.stored.book.gateways(&self.stored.networks), mtu).await?;
            let connected = self.cables.plug(&pod, &netns, &bridge).await?;
            self.map_ports(&self.stored.book, &pod.ports)?;
            Ok(connected)
        };
        match connected.await {
            Ok(connected) => Ok(Some(connected)),
            Err(failure) => {
                if let Err(left) = self.remove(&key).await {
                    tracing::warn!(container = %key.container, error = %left, "failed to roll back a pod's network setup, continuing");
                }
                Err(failure)
            }
        }
    }

    /// Disconnects a pod. An unknown pod is already disconnected, and no error.
    async fn remove(&mut self, key: &Key) -> Result<(), Failure> {
        let Some(pod) = self.stored.book.find(key) else { return Ok(()) };
        self.cables.unplug(pod).await?;
        // The book changes only when the kernel has, so that a repeated call finishes the job.
        let mut book = self.stored.book.clone();
        book.free(key);
        self.map_ports(&book, &pod.ports)?;
        self.stored.book = book;
        self.tell_policy();
        self.save()?;
        self.tidy().await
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
        let gone: Vec<Key> = keys.filter(|key| !valid.contains(key) && kubelet::uid(key).is_none()).collect();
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
                format!("{other} was never given to {}", key.container),
            ));
        }
        let netns =
            netns.as_ref().ok_or_else(|| Failure::new(Failure::ENVIRONMENT, "CNI_NETNS is needed"))?;
        self.cables.check(pod, netns).await
    }

    fn status(&self) -> Result<(), Failure> {
        if self.stored.networks.is_empty() {
            let why = "its Node has no spec.podCIDRs: is it registered, and do the controllers run?";
            return Err(Failure::new(Failure::UNAVAILABLE, "this node has no pod network yet").because(why));
        }
        if !self.stored.book.has_room(&self.stored.networks) {
            return Err(Failure::new(Failure::UNAVAILABLE, "every pod address is taken"));
        }
        Ok(())
    }

    /// Undoes what other programs did to the pods' nftables tables.
    fn repair_tables(&self) -> Result<(), KernelError> {
        if self.stored.book.pods().is_empty() {
            return Ok(());
        }
        let masquerading = self.cables.masquerade(self.stored.book.gateways(&self.stored.networks));
        masquerading.and(self.cables.map_ports(&host_ports::mappings(self.stored.book.pods()), &[]))
    }

    /// Removes the bridge when no pod is left.
    async fn tidy(&self) -> Result<(), Failure> {
        if self.stored.book.pods().is_empty() {
            self.cables.remove_bridge().await?;
        }
        Ok(())
    }

    /// Only the networks have to outlast a power cut, so pods do not wait for the disk one after another.
    fn save(&mut self) -> io::Result<()> {
        let encoded = serde_json::to_vec(&self.stored)?;
        if self.synced.as_ref() == Some(&self.stored.networks) {
            return journal::append(&self.file, &encoded);
        }
        files::write_private(&self.file, &encoded)?;
        self.synced = Some(self.stored.networks.clone());
        Ok(())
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
    let cables = Cables::open(Netns::current()?)?;
    cables.remove_strays(&[]).await?;
    cables.remove_bridge().await?;
    for file in [FILE, SOCKET] {
        match std::fs::remove_file(state_dir.join(file)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_assignments_of_releases_are_read() {
        let releases = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../compat/releases")).unwrap();
        let all = releases.map(|release| release.unwrap().path().join("pod"));
        let directories: Vec<_> = all.filter(|directory| directory.is_dir()).collect();
        assert!(!directories.is_empty());
        for directory in directories {
            let stored = load(&directory.join(FILE)).unwrap();
            let pod = stored.book.pods().iter().find(|pod| !pod.ports.is_empty()).unwrap();
            assert!(pod.routed && !pod.given.is_empty(), "{pod:?}");
            assert_eq!(pod.given.len(), stored.networks.len());
        }
    }
}
