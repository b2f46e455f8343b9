//! The node's part of the WireGuard mesh: the device and its peers, the routes to them, and the annotations and
//! conditions that the Node object carries about them.
//!
//! ```text
//! Nodes ─► members ─┐                               ┌─► ground: device, routes, filters
//! answers to probes ┼─► State, with the Navigator ──┼─► probes, scout, TLS connection
//! the device ───────┘                               └─► annotations ─► writer
//! ```
//!
//! The state is pure, and a single task, the owner, feeds it. When the agent exits, everything stays in place: pods keep communicating, and the
//! kernel keeps answering the probes of other nodes.

mod component;
mod external;
mod ground;
mod last;
mod mapping;
mod members;
mod metrics;
mod owner;
mod precedence;
mod probes;
mod reading;
mod reflexive;
mod resolver;
mod say;
mod scout;
mod sight;
mod state;
mod tls;
mod trusted_lan;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use ipnet::IpNet;
use litek8s_crds::Endpoint;
use litek8s_kernel::{Netns, Overlay};
use litek8s_plan::VipPorts;
use litek8s_plan::mesh::{DEVICE, MeshGateways};
use litek8s_tunnel::{KeyPair, Settings};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::component::report_all;
use crate::probe_results::MeshProbes;
pub(crate) use component::Mesh;
use members::Heard;
use metrics::MeshMetrics;
use say::Says;

/// The pause after the mesh could not be started.
const RETRY: Duration = Duration::from_secs(30);

/// The settings and inputs of the mesh on this node.
#[derive(Debug, Clone)]
pub(crate) struct Means {
    pub(crate) node: String,
    /// The node's own addresses that other nodes can reach, at most one of each family.
    pub(crate) addresses: watch::Receiver<Vec<IpAddr>>,
    /// Public addresses of this node that the administrator configured.
    pub(crate) external: Vec<IpAddr>,
    /// The addresses at which the API server is reached.
    pub(crate) dialled: watch::Receiver<BTreeSet<IpAddr>>,
    /// The gateways that concern the mesh; `None` until they are known.
    pub(crate) gateways: watch::Receiver<Option<MeshGateways>>,
    /// The VIPs that this node may hold, which its MeshPeers reach.
    pub(crate) vips: watch::Receiver<BTreeMap<IpNet, VipPorts>>,
    /// Further endpoints of this node that the administrator configured.
    pub(crate) names: Vec<Endpoint>,
    /// The UDP port of the WireGuard device.
    pub(crate) port: u16,
    /// Whether to ask the node's router for a port mapping.
    pub(crate) maps: bool,
    /// Whether the agent connects the pods, so that no other program's link has an address in a pod network.
    pub(crate) connects_pods: bool,
    pub(crate) state_dir: PathBuf,
    /// Gets what the probes show about each peer.
    pub(crate) results: watch::Sender<MeshProbes>,
    /// Gets the servers that only TLS would reach, and has the connections to them.
    pub(crate) tls_wanted: watch::Sender<tls::Wanted>,
    pub(crate) tls_links: watch::Receiver<tls::Links>,
}

/// Keeps the node in the mesh until `shutdown`. Failures are reported in the Node object, and the start is repeated. A
/// machine that never belonged to a cluster is left unchanged until the API has listed the Nodes.
async fn run(
    means: Means,
    mut heard: mpsc::Receiver<Heard>,
    says: watch::Sender<Says>,
    metrics: MeshMetrics,
    shutdown: CancellationToken,
) {
    let mut nodes = members::Nodes::default();
    if !last::LastKnown::is_at(&means.state_dir) {
        let Some(Some(change)) = shutdown.run_until_cancelled(heard.recv()).await else { return };
        nodes.hear(change);
    }
    loop {
        let began = begin(&means).await;
        let error = match began {
            Ok(opened) => {
                let owner = owner::Owner::new(&means, opened, nodes, &says, &metrics);
                owner.run(&mut heard, &shutdown).await;
                return;
            }
            Err(error) => format!("{error:#}"),
        };
        tracing::warn!(error, retry = true, "failed to join the mesh, retrying");
        says.send_modify(|says| says.broken(&error));
        let again = tokio::time::sleep(RETRY);
        tokio::pin!(again);
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = &mut again => break,
                change = heard.recv() => match change {
                    Some(change) => nodes.hear(change),
                    None => return,
                },
            }
        }
    }
}

async fn begin(means: &Means) -> anyhow::Result<(ground::Ground, scout::Scout)> {
    let settings = settings(&means.state_dir)?;
    let key = KeyPair::at(&settings.key_file)?;
    let plane = litek8s_tunnel::open(Netns::current()?, &settings, &key, None).await;
    let plane = plane.with_context(|| format!("the device {DEVICE}"))?;
    let overlay = Overlay::open(&Netns::current()?)?;
    overlay.allow_forwarding().await?;
    tracing::info!(key = %key.public(), carrier = %plane.carrier(), "in the mesh");
    let scout = scout::Scout::open(&key, means.port)?;
    let lan = means.connects_pods.then(trusted_lan::TrustedLan::open).transpose()?;
    Ok((ground::Ground::open(plane, overlay, lan, key, means.port).await?, scout))
}

fn settings(state_dir: &Path) -> anyhow::Result<Settings> {
    // The tunnel's process has another working directory.
    let state_dir = std::path::absolute(state_dir)?;
    Ok(Settings {
        device: DEVICE.to_owned(),
        key_file: state_dir.join("wireguard.key"),
        socket: state_dir.join("tunnel.sock"),
        program: program()?,
    })
}

/// The path of this program. It also works after an upgrade replaced the file on disk.
fn program() -> anyhow::Result<PathBuf> {
    let own = std::env::current_exe()?;
    Ok(if own.exists() { own } else { PathBuf::from("/proc/self/exe") })
}

/// Removes everything of the mesh from this node except its private key. Parts that do not exist are no error.
async fn remove(state_dir: &Path) -> anyhow::Result<()> {
    let tunnel = async { anyhow::Ok(litek8s_tunnel::end(&settings(state_dir)?).await?) };
    let overlay = async { anyhow::Ok(Overlay::open(&Netns::current()?)?.remove().await?) };
    let lan = async { anyhow::Ok(trusted_lan::TrustedLan::open()?.remove().await?) };
    let rules = async { anyhow::Ok(precedence::Precedence::open()?.remove().await?) };
    report_all([tunnel.await, overlay.await, lan.await, rules.await, mapping::cleanup(state_dir).await])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tunnel_finds_a_relative_state_directory() {
        let directory = std::env::current_dir().unwrap().join("state");
        let settings = settings(Path::new("state")).unwrap();
        assert_eq!(settings.key_file, directory.join("wireguard.key"));
        assert_eq!(settings.socket, directory.join("tunnel.sock"));
    }
}
