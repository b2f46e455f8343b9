//! The pure planning half of the node agent: derives from API objects the kernel state that a node should have, and the
//! changes that lead there. No clock, file, socket or randomness: the same facts always give the same bytes.
//!
//! [`compile`] turns `Facts` into `Desired`, and [`diff`] turns `Desired` and `Observed` into a list of `Op`s. Their
//! order keeps the node in a safe state after every single op.

mod facts;
mod family;
mod filters;
mod gateway;
mod networks;
mod tunnel;

pub mod mesh;
pub mod nft;
pub mod pods;

mod desired;
mod observed;

mod claims;

mod compile;
mod diff;
mod op;
mod overlap;

pub use claims::{Claims, left};
pub use compile::{GatewayStanding, Plan, Problem, Refusal, compile, mac_text};
pub use desired::{Address, AddressKey, Desired, Hop, Route, RouteKey, Rule};
pub use diff::{diff, parting, recheck};
pub use facts::{Contest, Facts, IPVS_INTERFACE, Interface, Mac, Vip};
pub use family::Family;
pub use filters::{Filters, PORTS_TABLE, VipPorts};
pub use gateway::{Gateway, GatewayPod, NextHop, NoNextHop, free_mark};
pub use networks::{MarkNetworks, VipNetworks, merged, normalise, subtract};
pub use observed::{ForeignRule, Observed};
pub use op::{Flow, Op};
pub use overlap::{Overlap, overlaps};
pub use tunnel::{AllowedIp, InvalidKey, Peer, PeerKey, Tunnel};

/// The routing protocol number (`rtm_protocol`) of every route and rule that the agent owns.
pub const PROTOCOL: u8 = 110;

/// The prefix of the labels of all IPv4 addresses that the agent owns. IPv6 addresses have no labels and carry
/// [`PROTOCOL`] instead, as their protocol and as their metric.
pub const LABEL_PREFIX: &str = "vip:";

/// The lifetime of a VIP's address in seconds. The kernel removes the address unless an agent renews it in time.
pub const LIFETIME: u32 = litek8s_crds::vip_lifetime::RUNNING;

/// The metric of the "unreachable" route at the end of each of our tables. Without it, a packet that finds no route
/// there would fall through to the main table.
pub const FALLBACK_METRIC: u32 = u32::MAX;
