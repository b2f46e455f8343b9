//! The pod network of a node. Each pod gets a veth pair with its own route, and an address from each of the node's
//! pod networks.
//!
//! ```text
//! container runtime ─► litek8s-cni (plugin) ── socket ──► service ─► book: who has which address
//!                      CNI by environment and JSON                 └► cables: veth pairs, addresses, routes
//! ```
//! The plugin process runs for one request. The service handles one request at a time, so a pod's network is either
//! complete or absent. The book is a file, so a pod keeps its addresses over a boot. Network policy is told of every
//! change, and admits a pod before the plugin answers.
//!
//! On a node with a kubelet, the container runtime connects the pods with plugins of the CNI project; `runtime` writes
//! their configuration.

mod book;
mod bridge_rules;
mod cables;
mod component;
mod flow_share;
mod host_ports;
mod networks;
mod plugin;
mod protocol;
mod reserved_ports;
mod reuse;
mod runtime;
mod service;

pub(crate) use component::Cni;
pub use plugin::{PLUGIN, plugin};
pub(crate) use reserved_ports::ReservedPorts;
pub(crate) use service::{KubeletNetwork, is_saved_by_earlier_release, saved_networks};

/// The bridge that has the pods' gateway addresses.
const BRIDGE: &str = "litek8s0";
/// The socket in the agent's state directory.
const SOCKET: &str = "cni.sock";
