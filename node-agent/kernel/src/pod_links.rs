//! The veth pair of a pod, in few requests: each one notifies every monitor on the host, and each lookup by name is
//! answered with all statistics of the link.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use rtnetlink::packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::packet_route::link::{
    AfSpecInet, AfSpecUnspec, InetDevConfRequest, InfoData, InfoKind, InfoVeth, LinkAttribute, LinkInfo,
};
use rtnetlink::packet_route::route::{RouteAttribute, RouteMessage, RouteProtocol, RouteScope};
use rtnetlink::{LinkUnspec, LinkVeth, RouteMessageBuilder};

use crate::error::tolerate;
use crate::links::{hairpin_mode, link_at};
use crate::{KernelError, Link, Links, Netns};

pub(crate) const LOOPBACK_INDEX: u32 = 1;
/// The routing protocol number of the node's routes to its pods.
pub(crate) const POD_PROTOCOL: u8 = 121;

/// How a node reaches a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wiring {
    /// By a route to the node's end of the veth pair.
    Routed {
        /// The interface index of that end.
        index: u32,
    },
    /// The node's end is about to become a port of the bridge, so it is guarded in both ways.
    Joining {
        /// The interface index of that end.
        index: u32,
    },
    /// The node's end is a port of the bridge.
    Bridged,
}

impl Wiring {
    /// The wiring of a pod, from the node's end of its veth pair.
    pub fn of(link: &Link) -> Self {
        if link.master.is_some() { Self::Bridged } else { Self::Routed { index: link.index } }
    }
}

/// The end of a veth pair that is in a pod.
#[derive(Debug, Clone, Copy)]
pub struct PodEnd<'a> {
    /// The pod's network namespace.
    pub namespace: &'a Netns,
    /// The name of the interface there.
    pub name: &'a str,
    /// Its hardware address; `None` for a random one.
    pub mac: Option<[u8; 6]>,
}

impl Links {
    /// Creates a veth pair with the MTU of `bridge`. Both ends stay down. The node's end, `name`, becomes a port of the
    /// bridge if `is_bridged`, and otherwise gets the bridge's hardware address.
    ///
    /// # Errors
    /// When either name is taken, or the bridge is gone or full.
    pub async fn add_pod_link(
        &self,
        name: &str,
        bridge: &Link,
        is_bridged: bool,
        end: PodEnd<'_>,
    ) -> Result<(), KernelError> {
        let mut peer =
            LinkUnspec::new_with_name(end.name).setns_by_fd(end.namespace.raw_fd()).mtu(bridge.mtu);
        if let Some(mac) = end.mac {
            peer = peer.address(mac.to_vec());
        }
        let peer = InfoData::Veth(vec![InfoVeth::Peer(peer.build())]);
        let mut port = LinkVeth::new(name, end.name).set_info_data(peer).mtu(bridge.mtu);
        if is_bridged {
            port = port.controller(bridge.index);
        } else if let Some(mac) = bridge.mac {
            port = port.address(mac.to_vec());
        }
        let what = || format!("link add {name} type veth peer {} netns {}", end.name, end.namespace.name());
        self.rtnl.change(RouteNetlinkMessage::NewLink(port.build()), NLM_F_CREATE | NLM_F_EXCL, what).await
    }

    /// Sets the node's end of a routed pod's veth pair up, and routes each of the pod's addresses to it, with the pod's
    /// gateway as the node's source address.
    ///
    /// The link itself gets no address, so the watchers of the node's addresses do not see pods come and go. Without one
    /// it may not answer for the gateway, so both ends need [permanent neighbours](Self::pin_neighbour).
    ///
    /// # Errors
    /// When the link is gone, or a gateway is no address of the node.
    pub async fn route_to_pod(&self, link: &Link, addresses: &[(IpNet, IpAddr)]) -> Result<(), KernelError> {
        let forwarding = AfSpecInet::DevConfRequest(vec![InetDevConfRequest::Forwarding(1)]);
        let settings = LinkAttribute::AfSpecUnspec(vec![AfSpecUnspec::Inet(vec![forwarding])]);
        let up = LinkUnspec::new_with_ifindex(link.index).up().append_attribute(settings).build();
        self.set(up, || format!("link set {} up", link.name)).await?;
        for &(address, gateway) in addresses {
            let mut route = pod_route(link, address.addr());
            route.attributes.push(RouteAttribute::PrefSource(gateway.into()));
            let what = || format!("route replace {} dev {} src {gateway}", address.addr(), link.name);
            self.rtnl
                .change(RouteNetlinkMessage::NewRoute(route), NLM_F_CREATE | NLM_F_REPLACE, what)
                .await?;
        }
        Ok(())
    }

    /// Deletes the routes to a pod, and so notifies those whose own routes lead through it. The kernel would delete
    /// IPv4 routes silently with their link. A missing route is no error.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub async fn delete_pod_routes(&self, link: &Link, addresses: &[IpAddr]) -> Result<(), KernelError> {
        for &address in addresses {
            let request = RouteNetlinkMessage::DelRoute(pod_route(link, address));
            let what = || format!("route del {address} dev {}", link.name);
            tolerate(self.rtnl.change(request, 0, what).await, libc::ESRCH)?;
        }
        Ok(())
    }

    /// Makes the node's end of a pod's veth pair a port of the bridge.
    ///
    /// # Errors
    /// When either link is gone, or the bridge is full.
    pub async fn add_pod_port(&self, link: &Link, bridge: &Link) -> Result<(), KernelError> {
        let port = LinkUnspec::new_with_ifindex(link.index).controller(bridge.index).build();
        self.set(port, || format!("link set {} master {}", link.name, bridge.name)).await
    }

    /// Sets a port of a bridge up, in hairpin mode: the bridge may send a packet back out of the port it came from. A
    /// pod that connects to a Service needs that when it is itself the chosen endpoint.
    ///
    /// # Errors
    /// When the link is gone, or is not a port of a bridge.
    pub async fn set_pod_port_up(&self, port: &Link) -> Result<(), KernelError> {
        let message = LinkUnspec::new_with_ifindex(port.index).up().append_attribute(hairpin_mode());
        let what = || format!("link set {} up type bridge_slave hairpin on", port.name);
        self.rtnl.change(RouteNetlinkMessage::NewLink(message.build()), 0, what).await
    }

    /// In a pod: the interface of the `node` that `link` is built on, if `link` is a macvlan or ipvlan interface. These
    /// kinds pass no packet to or from their parent.
    ///
    /// # Errors
    /// When the link is gone.
    pub async fn isolating_parent(&self, link: &Link, node: &Self) -> Result<Option<Link>, KernelError> {
        let request = RouteNetlinkMessage::GetLink(LinkUnspec::new_with_ifindex(link.index).build());
        let answer = self.rtnl.ask(request, || format!("link show {}", link.name)).await?;
        let RouteNetlinkMessage::NewLink(message) = answer else {
            return Err(KernelError::Malformed("a link"));
        };
        let isolates = |info: &LinkInfo| matches!(info, LinkInfo::Kind(InfoKind::MacVlan | InfoKind::IpVlan));
        let all = &message.attributes;
        let is_isolated =
            all.iter().any(|one| matches!(one, LinkAttribute::LinkInfo(infos) if infos.iter().any(isolates)));
        // Without this attribute, the parent is in the pod too.
        let is_outside = all.iter().any(|one| matches!(one, LinkAttribute::LinkNetNsId(_)));
        let parent =
            all.iter().find_map(|one| if let LinkAttribute::Link(index) = one { Some(*index) } else { None });
        match parent.filter(|_| is_isolated && is_outside) {
            Some(index) => link_at(&node.rtnl, index).await,
            None => Ok(None),
        }
    }

    /// In a pod: deletes the main table's IPv4 default routes through `link`.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub async fn delete_default_routes(&self, link: &Link) -> Result<(), KernelError> {
        let mut route = RouteMessageBuilder::<Ipv4Addr>::new_static().output_interface(link.index).build();
        // These match any.
        (route.header.protocol, route.header.scope) = (RouteProtocol::Unspec, RouteScope::Nowhere);
        loop {
            let what = || format!("route del default dev {}", link.name);
            match self.rtnl.change(RouteNetlinkMessage::DelRoute(route.clone()), 0, what).await {
                Err(error) if error.raw_os_error() == Some(libc::ESRCH) => return Ok(()),
                other => other?,
            }
        }
    }

    /// In a pod: sets `lo` and `link` up, and gives `link` these addresses, each with its default gateway.
    ///
    /// Only the gateway is on-link. An answer that was bridged from pod to pod would pass by conntrack, and so keep the
    /// address to which a Service had translated the request.
    ///
    /// # Errors
    /// When the link is gone, or has one of the addresses already.
    pub async fn set_pod_end_up(
        &self,
        link: &Link,
        addresses: &[(IpNet, IpAddr)],
    ) -> Result<(), KernelError> {
        for (index, name) in [(LOOPBACK_INDEX, "lo"), (link.index, &link.name)] {
            self.set(LinkUnspec::new_with_ifindex(index).up().build(), || format!("link set {name} up"))
                .await?;
        }
        for &(address, gateway) in addresses {
            let default =
                if gateway.is_ipv4() { Ipv4Net::default().into() } else { Ipv6Net::default().into() };
            self.add_unrouted_address(link, address).await?;
            self.replace_route(gateway.into(), None, link).await?;
            self.replace_route(default, Some(gateway), link).await?;
        }
        Ok(())
    }
}

fn pod_route(link: &Link, address: IpAddr) -> RouteMessage {
    let route = RouteMessageBuilder::<IpAddr>::new_static().output_interface(link.index);
    let mut route =
        route.destination_prefix(address, IpNet::from(address).prefix_len()).scope(RouteScope::Link).build();
    route.header.protocol = RouteProtocol::Other(POD_PROTOCOL);
    route
}
