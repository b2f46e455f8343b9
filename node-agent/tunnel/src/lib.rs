//! The node's WireGuard device behind one trait, [`DataPlane`]: the kernel's WireGuard where there is one, otherwise a
//! userspace process on a TUN device. Both accept the same changes and report the same state. The device's addresses,
//! routes and packet filter belong to the kernel in both cases, and are not handled here.
//!
//! [`open`] chooses the implementation. The device outlives the process that opened it, until [`end`] is called or the
//! interface is deleted.
//!
//! The userspace process runs `gotatun` through its typed API, on a TUN device of our own with TCP offloads.
//! `boringtun` was rejected because it crashes when a peer is changed.

mod kernel;
mod key;
mod userspace;

use std::fmt;
use std::path::PathBuf;

use futures::future::BoxFuture;
use litek8s_kernel::{KernelError, Netns};
use litek8s_plan::mesh::{MeshOp, ObservedDevice};

pub use key::{KeyError, KeyPair};
pub use userspace::{Options, run};

/// The implementation that carries the packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Carrier {
    /// The kernel's WireGuard.
    Kernel,
    /// The userspace process.
    Userspace,
}

/// An operation on the device failed.
#[derive(Debug, thiserror::Error)]
pub enum TunnelError {
    /// The kernel refused the operation.
    #[error(transparent)]
    Kernel(#[from] KernelError),
    /// The userspace process refused the operation, with this reason.
    #[error("{0}")]
    Refused(String),
    /// The userspace process is not running or does not answer.
    #[error("the tunnel's process: {0}")]
    Process(#[from] std::io::Error),
    /// The kernel has no WireGuard, and the userspace process could not be started either.
    #[error("the kernel has no WireGuard, and the userspace implementation could not be started")]
    Nobody(#[source] Box<TunnelError>),
}

/// A WireGuard device.
pub trait DataPlane: Send + Sync {
    /// The implementation behind the device.
    fn carrier(&self) -> Carrier;

    /// Reads the device's port, MTU and peers.
    fn observe(&self) -> BoxFuture<'_, Result<ObservedDevice, TunnelError>>;

    /// Applies one change, without disturbing the sessions of other peers.
    fn apply<'a>(&'a self, op: &'a MeshOp) -> BoxFuture<'a, Result<(), TunnelError>>;
}

/// What is needed to open the device.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The name of the interface.
    pub device: String,
    /// The file with the device's private key.
    pub key_file: PathBuf,
    /// The Unix socket on which the userspace process receives its instructions.
    pub socket: PathBuf,
    /// The `litek8s` binary, which is started as the userspace process.
    pub program: PathBuf,
}

/// Opens the existing device or creates it. Uses the kernel's WireGuard if the kernel has it, unless `carrier` says
/// otherwise. Needs a tokio runtime.
///
/// # Errors
/// When no implementation can provide the device.
pub async fn open(
    namespace: Netns,
    settings: &Settings,
    key: &KeyPair,
    carrier: Option<Carrier>,
) -> Result<Box<dyn DataPlane>, TunnelError> {
    if carrier != Some(Carrier::Userspace) {
        match kernel::KernelPlane::open(&namespace, &settings.device, key).await {
            Ok(plane) => return Ok(Box::new(plane)),
            Err(error) if carrier.is_some() || !kernel::is_missing(&error) => return Err(error.into()),
            Err(_) => {}
        }
    }
    match userspace::Client::open(namespace, settings, key).await {
        Ok(client) => Ok(Box::new(client)),
        Err(error) if carrier.is_some() => Err(error),
        Err(error) => Err(TunnelError::Nobody(Box::new(error))),
    }
}

/// The changes that restore the peers of a previous device on a new one. Each peer is first tried at its last endpoint.
pub fn replay(last: &ObservedDevice) -> Vec<MeshOp> {
    let mut ops = vec![MeshOp::Port(last.port), MeshOp::Mtu(last.mtu)];
    for (&key, peer) in &last.peers {
        ops.push(MeshOp::AddPeer { key, endpoint: peer.endpoint });
        ops.extend(peer.allowed_ips.iter().map(|&network| MeshOp::Allow { key, network }));
    }
    ops
}

/// Ends the userspace process, if there is one. The interface stays.
///
/// # Errors
/// When the process does not answer.
pub async fn end(settings: &Settings) -> Result<(), TunnelError> {
    userspace::end(&settings.socket).await
}

impl fmt::Display for Carrier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kernel => "kernel",
            Self::Userspace => "userspace",
        })
    }
}
