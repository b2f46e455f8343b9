//! Plans the node's part of the WireGuard mesh: the desired device, routes and filter, and the monitoring and hole
//! punching of the path to each peer. It is as pure as the rest of the crate: time is an argument, and packets to send
//! are returned as effects.
//!
//! [`compile`] turns [`MeshFacts`] into [`Mesh`], and [`diff`] turns [`Mesh`] and [`ObservedDevice`] into [`MeshOp`]s,
//! peer by peer. A [`Path`] turns probes and their answers into what the node reports about a peer. A [`Puncher`] opens
//! a path between two NATs. The [`Navigator`] combines them, and keeps looking for a better kind of path: see
//! [`PathTask`].

mod addresses;
mod candidates;
mod facts;

mod compile;
mod desired;
mod external;
mod filter;
mod routed;

mod diff;
mod link;

mod cost;
mod delivery;
mod fallback;
mod fit;
mod lane;
mod large;
mod path;
mod pulse;
mod punch;
mod timeout;
mod traffic;
mod upgrade;

mod navigator;

pub use addresses::{lane_source, pod_side, probe_address};
pub use candidates::{Locality, Surroundings, aims, is_private};
pub use compile::{Rejected, compile};
pub use desired::{Device, Mesh, MeshPeer, MeshRoute, Missing};
pub use diff::{MeshOp, ObservedDevice, ObservedPeer, diff};
pub use external::{External, ExternalFilter};
pub use facts::{MeshFacts, MeshNode, Own};
pub use filter::{FILTER_TABLE, OverlayChain, OverlayFilter, OverlayHook, OverlayRule};
pub use lane::{FirewallDrops, Lane, MeshGateways};
pub use link::{LinkOp, ObservedLink, link_diff};
pub use navigator::{Member, MeshTask, Navigator, PathFacts, PathTask, PeerPath, PeerReach, Rewritten};
pub use path::{Path, PathEffect, PathEvent, ProbeWay, idle_interval};
pub use punch::{PunchEffect, PunchFacts, Puncher};
pub use routed::{
    Crossing, LANE_TUNNEL_MARK, OFF_LANE_MARK, ROUTED_MARK, ROUTED_PROTOCOL, ROUTED_TABLE, RoutedFilter,
    TUNNEL_PORTS,
};

/// The routing protocol number (`rtm_protocol`) of the mesh's routes.
pub const MESH_PROTOCOL: u8 = 111;
/// The routing protocol number of the rules that keep the pod network ahead of other programs' rules.
pub const PRECEDENCE_PROTOCOL: u8 = 120;
/// The bit of the packet mark of the datagrams with which a node finds its public address and punches holes.
pub const SCOUT_MARK: u32 = 0x100;
/// The metric of the mesh's routes. Another program's route to the same network in the main table is a separate route
/// that takes precedence and is never replaced.
pub const MESH_METRIC: u32 = 2000;
/// How the name of every link of the cluster begins: those of pods, the bridge, the mesh, the tunnels and the DNS server.
pub const LINK_PREFIX: &str = "litek8s";
/// The name of the WireGuard device.
pub const DEVICE: &str = "litek8s-wg";
/// The default UDP port of the device.
pub const DEFAULT_PORT: u16 = 51820;
/// Seconds between keepalives: less than the 30 s after which Linux forgets an unreplied UDP flow.
pub const KEEPALIVE: u16 = 25;
/// The bytes that WireGuard adds to a packet: the outer IPv6 header (40), UDP (8), and its own header and
/// authentication tag (32).
pub const OVERHEAD: u32 = 80;
/// The smallest MTU in bytes that a link with IPv6 may have (RFC 8200, section 5).
pub const LEAST_MTU: u32 = 1280;
/// The largest packet that fits into the tunnel where the path outside has [`LEAST_MTU`]. Only IPv4 adapts to it.
pub const LEAST_IPV4_MTU: u32 = LEAST_MTU - OVERHEAD;
