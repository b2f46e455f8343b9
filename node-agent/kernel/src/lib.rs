//! The kernel interface of the node agent: netlink, nftables and raw sockets. It is the only library crate that may
//! lift the `unsafe` lint.
//!
//! The crate executes operations and reports the kernel's state. It never decides what a node should look like:
//! `litek8s-plan` computes the desired state and the difference.
//!
//! WireGuard is configured with `genetlink` and `netlink-packet-wireguard`, because `wireguard-control` is under the
//! LGPL and refuses peers with many allowed IPs. The nftables code is our own, because `rustables` is under the GPL.

mod error;

mod netns;
mod rtnl;
mod socket_buffer;
mod wire;

mod dns_link;
mod forwarding;
mod host_addresses;
mod host_networks;
mod links;
mod master;
mod neighbour;
mod pod_links;
mod policy_routing;
mod resolve;
mod route_lookup;
mod routing;
mod untagged;
mod uplinks;
mod wireguard;

mod announce;
mod arp;
mod broadcast;
mod conntrack;
mod datagrams;
mod echo;
mod ndp;
mod nflog;
mod nft;
mod packet;

mod api_vip;
mod bypass;
mod kernel;
mod monitor;
mod observe;
mod overlay;
mod probe;
mod prober;
mod segments;
mod tun;

pub use api_vip::{API_VIP_TABLE, ApiVip, ApiVipLink, ApiVipLocation};
pub use broadcast::{Broadcast, BroadcastSocket};
pub use bypass::{BypassProbe, PodPath};
pub use conntrack::{
    Connection, Conntrack, InboundConnection, OpenConnection, Review, UdpFlow, forget_udp_flows,
    forget_udp_flows_where, review_connections, sample_clients,
};
pub use datagrams::{Datagram, Datagrams, Mark};
pub use dns_link::{DNS_DEVICE, DnsLink};
pub use echo::Echo;
pub use error::KernelError;
pub use forwarding::enable_forwarding;
pub use host_addresses::{HostAddress, HostAddresses};
pub use host_networks::HostNetwork;
pub use kernel::{Applied, Kernel};
pub use links::{Link, LinkKind, Links, pod_link, pod_link_number};
pub use litek8s_plan::pods::PortMapping;
pub use master::Master;
pub use monitor::{Monitor, Notice};
pub use netns::Netns;
pub use nflog::{LoggedPacket, PacketLog};
pub use nft::{
    ArpFilter, BaseChain, BridgeExemption, CLAMP_MSS_CHAIN, CachedTable, Counters, ElementChanges,
    FrameForwarder, LOG_CHAIN_PREFIX, LinkMention, ManagedTable, ONLY_SYN_CHAIN, PAST_SYN_CHAIN, PodPort,
    PodTables, PortGuard, TableWatch, TableWriter, base_chains, link_mentions, register_readable,
};
pub use overlay::Overlay;
pub use pod_links::{PodEnd, Wiring};
pub use policy_routing::{
    HostRule, PolicyAction, PolicyRoute, PolicyRouting, PolicyRule, Routing, UdpPorts, Vxlan,
};
pub use probe::{KernelGap, MissingFeature, NodeDuties, kernel_gaps, probe};
pub use prober::{Asker, Claim, Prober};
pub use route_lookup::TakenRoute;
pub use routing::{COEXISTENCE_PROTOCOL, DRAIN_PROTOCOL};
pub use segments::{Segment, SegmentSender, SegmentTap, Tapped};
pub use tun::Tun;
pub use uplinks::{AdvertisedPrefix, NextRouter, Uplinks};
pub use wireguard::{PrivateKey, WireguardDevice};
