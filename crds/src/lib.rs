//! The Rust types of all custom resources, and the names of annotations and labels. This crate has no behaviour.
//!
//! The CustomResourceDefinitions in `crds/manifests/` are generated from these types:
//! `cargo run -p litek8s-crds --example manifests` rewrites them, and a test compares them.
//!
//! Addresses and networks are strings, which the schema validates. An object that is invalid all the same, because it
//! was written under an older definition, is reported by its reader. With a parsed type, it would end every watch of
//! its kind.

#![allow(clippy::duplicated_attributes, reason = "every printer column has a type and a priority of its own")]

mod definitions;
mod finding;
mod schema;

pub mod attachment;
pub mod backup;
pub mod detection;
pub mod load_balancer;
pub mod names;
pub mod node_claims;
pub mod node_ports;
pub mod notification;
pub mod openings;
pub mod other_load_balancer;
pub mod policy;
pub mod service_annotations;
pub mod source_ranges;
pub mod vip_lifetime;

pub mod client_address;

mod bgp_advertisement;
mod bgp_peer;
mod detected_link;
mod gateway_on_node;
mod host_ports;
mod mesh;
#[allow(unreachable_pub, reason = "the schema derive repeats the type inside a function")]
mod mesh_peer;
mod probe;
mod selector;
mod service_ports;
mod shared_address;
mod successors;
#[allow(unreachable_pub, reason = "the schema derive repeats the type inside a function")]
mod vip_address;
#[allow(unreachable_pub, reason = "the schema derive repeats the type inside a function")]
mod vip_config;
#[allow(unreachable_pub, reason = "the schema derive repeats the type inside a function")]
mod vip_gateway;
#[allow(unreachable_pub, reason = "the schema derive repeats the type inside a function")]
mod vip_guard;
#[allow(unreachable_pub, reason = "the schema derive repeats the type inside a function")]
mod vip_network;
#[allow(unreachable_pub, reason = "the schema derive repeats the type inside a function")]
mod vip_route;

pub use bgp_advertisement::{AdvertiseFrom, BgpAdvertisement, NodeGateway};
pub use bgp_peer::{BgpPeer, BgpPeerSpec, BgpPeerStatus, BgpSession};
pub use definitions::definitions;
pub use finding::Finding;
pub use gateway_on_node::{ClientsOnNode, GatewayOnNode};
pub use host_ports::{Port, PortProtocol, PortReport, PortReports, PortState};
pub use mesh::{
    Candidate, CandidateKind, Candidates, DEFAULT_PEER, Endpoint, ExternalPeer, ExternalPeers,
    ExternalSessions, InvalidEndpoint, InvalidRoute, MAX_TEXT, MappedPort, NatClass, PathDetail, PathKind,
    PathReport, PathState, PeerReport, PeerReports, Punch, PunchStep, Punches, Route, Routes, Unreadable,
    Unrouted, relays, trusts_lan,
};
pub use mesh_peer::{MeshPeer, MeshPeerSpec, MeshPeerStatus};
pub use probe::{PROBES_PATH, Probe, ProbeFailure, ProbeKind};
pub use selector::{Operator, Requirement, Selector};
pub use service_ports::ServicePorts;
pub use successors::Takeovers;
pub use vip_address::{
    VipAddress, VipAddressSpec, VipAddressStatus, VipEndpoint, VipService, VipSuccessor, WantedMove,
};
pub use vip_config::{
    RebalanceSpec, VipConfig, VipConfigSpec, VipConfigStatus, default_stabilization_seconds,
    default_withdraw_delay_seconds,
};
pub use vip_gateway::{GatewayClients, PodSelector, VipGateway, VipGatewaySpec, VipGatewayStatus};
pub use vip_guard::{VipGuard, VipGuardSpec};
pub use vip_network::{Allocation, NodeInterface, PoolProbe, VipNetwork, VipNetworkSpec, VipNetworkStatus};
pub use vip_route::{VipRoute, VipRoutePod, VipRouteSpec};
