//! Links, their addresses and the main table's routes in one network namespace: what it takes to build a network.
//!
//! Every error names the operation that failed. VIPs never use these functions: their changes are computed by the plan
//! and applied by `Kernel`.

#![allow(
    clippy::wildcard_enum_match_arm,
    reason = "the kernel's attributes are an open set: those we do not use are passed over"
)]

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use rtnetlink::packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use rtnetlink::packet_route::address::{AddressAttribute, AddressFlags, AddressMessage, AddressScope};
use rtnetlink::packet_route::link::{
    AfSpecInet, AfSpecUnspec, InetDevConfRequest, InfoBridgePort, InfoData, InfoKind, InfoPortData,
    InfoPortKind, InfoVeth, LinkAttribute, LinkFlags, LinkInfo, LinkMessage,
};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage};
use rtnetlink::{
    AddressMessageBuilder, LinkBridge, LinkMessageBuilder, LinkUnspec, LinkVeth, RouteMessageBuilder,
};

use crate::rtnl::Rtnl;
use crate::{KernelError, Netns};

pub(crate) const POD_LINK: &str = "litek8s-";

/// A network interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    /// The interface index in this namespace (`ifindex`).
    pub index: u32,
    /// Its name.
    pub name: String,
    /// Whether it is administratively up.
    pub up: bool,
    /// Whether it has a carrier.
    pub carrier: bool,
    /// How often the link gained its carrier (`IFLA_CARRIER_UP_COUNT`).
    pub carrier_ups: u32,
    /// Whether the link is an interface of the kernel's WireGuard.
    pub wireguard: bool,
    /// The hardware address, if the link has one of six bytes.
    pub mac: Option<[u8; 6]>,
    /// The MTU in bytes.
    pub mtu: u32,
    /// What it leads to.
    pub kind: LinkKind,
    /// The index of the bridge or bond whose port it is.
    pub master: Option<u32>,
}

/// What a link leads to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkKind {
    /// A network card, or a VLAN, bond, macvlan or ipvlan on top of one.
    Cable,
    /// One end of a veth pair.
    Veth,
    /// A bridge.
    Bridge,
    /// Loopback, a tunnel, or anything else.
    Other,
}

/// The links of one namespace.
#[derive(Debug)]
pub struct Links {
    pub(crate) rtnl: Rtnl,
}

impl Links {
    /// Connects inside `namespace`. Needs a tokio runtime.
    ///
    /// # Errors
    /// When the namespace cannot be entered or has no netlink.
    pub fn open(namespace: &Netns) -> Result<Self, KernelError> {
        Ok(Self { rtnl: Rtnl::open(namespace)? })
    }

    /// All links, by index.
    ///
    /// # Errors
    /// When the kernel cannot be read.
    pub async fn list(&self) -> Result<Vec<Link>, KernelError> {
        list_links(&self.rtnl).await
    }

    /// The link of that name.
    ///
    /// # Errors
    /// [`KernelError::NoLink`] when there is none.
    pub async fn get(&self, name: &str) -> Result<Link, KernelError> {
        link_named(&self.rtnl, name).await
    }

    /// Creates a veth pair: `name` in this namespace, `peer` in `peer_namespace`. Both ends stay down.
    ///
    /// # Errors
    /// When either name is taken.
    pub async fn add_veth(&self, name: &str, peer: &str, peer_namespace: &Netns) -> Result<(), KernelError> {
        let far =
            LinkMessageBuilder::<LinkUnspec>::new().name(peer).setns_by_fd(peer_namespace.raw_fd()).build();
        let message =
            LinkVeth::new(name, peer).set_info_data(InfoData::Veth(vec![InfoVeth::Peer(far)])).build();
        self.rtnl
            .change(RouteNetlinkMessage::NewLink(message), NLM_F_CREATE | NLM_F_EXCL, || {
                format!("link add {name} type veth peer {peer} netns {}", peer_namespace.name())
            })
            .await
    }

    /// Creates a bridge without spanning tree protocol, and sets it up.
    ///
    /// # Errors
    /// When the name is taken.
    pub async fn add_bridge(&self, name: &str) -> Result<(), KernelError> {
        let message = LinkBridge::new(name).up().build();
        self.rtnl
            .change(RouteNetlinkMessage::NewLink(message), NLM_F_CREATE | NLM_F_EXCL, || {
                format!("link add {name} type bridge")
            })
            .await
    }

    /// Sets a link's hardware address.
    ///
    /// # Errors
    /// When there is no such link, or the link does not accept the address.
    pub async fn set_mac(&self, name: &str, mac: [u8; 6]) -> Result<(), KernelError> {
        let index = self.get(name).await?.index;
        let message = LinkUnspec::new_with_ifindex(index).address(mac.to_vec()).build();
        self.set(message, || format!("link set {name} address {mac:02x?}")).await
    }

    /// Makes `port` a port of `bridge` and sets the port up.
    ///
    /// # Errors
    /// When one of them does not exist, or the link cannot be a bridge port.
    pub async fn attach(&self, port: &str, bridge: &str) -> Result<(), KernelError> {
        let bridge_index = self.get(bridge).await?.index;
        let index = self.get(port).await?.index;
        let message = LinkUnspec::new_with_ifindex(index).controller(bridge_index).up().build();
        self.set(message, || format!("link set {port} master {bridge} up")).await
    }

    /// Sets a link up.
    ///
    /// # Errors
    /// When there is no such link.
    pub async fn set_up(&self, name: &str) -> Result<(), KernelError> {
        let index = self.get(name).await?.index;
        self.set(LinkUnspec::new_with_ifindex(index).up().build(), || format!("link set {name} up")).await
    }

    /// Sets a link's MTU, in bytes.
    ///
    /// # Errors
    /// When there is no such link, or it does not support that MTU.
    pub async fn set_mtu(&self, name: &str, mtu: u32) -> Result<(), KernelError> {
        let index = self.get(name).await?.index;
        let message = LinkUnspec::new_with_ifindex(index).mtu(mtu).build();
        self.set(message, || format!("link set {name} mtu {mtu}")).await
    }

    /// Sets a link down.
    ///
    /// # Errors
    /// When there is no such link.
    pub async fn set_down(&self, name: &str) -> Result<(), KernelError> {
        let index = self.get(name).await?.index;
        self.set(LinkUnspec::new_with_ifindex(index).down().build(), || format!("link set {name} down")).await
    }

    /// Deletes a link; deleting one end of a veth pair deletes the other as well.
    ///
    /// # Errors
    /// When there is no such link.
    pub async fn delete(&self, name: &str) -> Result<(), KernelError> {
        delete_link(&self.rtnl, name).await
    }

    /// Adds an address (`192.0.2.1/24`) together with its prefix route. IPv6 addresses skip duplicate address detection
    /// and are usable at once.
    ///
    /// # Errors
    /// When the address exists already, or the link does not.
    pub async fn add_address(&self, name: &str, address: IpNet) -> Result<(), KernelError> {
        let message = address_message(self.get(name).await?.index, address);
        self.rtnl
            .change(RouteNetlinkMessage::NewAddress(message), NLM_F_CREATE | NLM_F_EXCL, || {
                format!("addr add {address} dev {name}")
            })
            .await
    }

    /// Like [`Links::add_address`], but without the prefix route (`IFA_F_NOPREFIXROUTE`): no other address of the
    /// network counts as on-link.
    pub(crate) async fn add_unrouted_address(&self, link: &Link, address: IpNet) -> Result<(), KernelError> {
        let mut message = address_message(link.index, address);
        message.attributes.retain(|attribute| !matches!(attribute, AddressAttribute::Flags(_)));
        message.attributes.push(AddressAttribute::Flags(AddressFlags::NoDad | AddressFlags::NoPrefixRoute));
        self.rtnl
            .change(RouteNetlinkMessage::NewAddress(message), NLM_F_CREATE | NLM_F_EXCL, || {
                format!("addr add {address} dev {} noprefixroute", link.name)
            })
            .await
    }

    /// Deletes an address.
    ///
    /// # Errors
    /// When it is not there.
    pub async fn delete_address(&self, name: &str, address: IpNet) -> Result<(), KernelError> {
        let message = address_message(self.get(name).await?.index, address);
        self.rtnl
            .change(RouteNetlinkMessage::DelAddress(message), 0, || format!("addr del {address} dev {name}"))
            .await
    }

    /// The addresses of a link that other hosts can reach: IPv4 first, then IPv6, each in the kernel's order.
    ///
    /// # Errors
    /// When the kernel's state cannot be read, or the link does not exist.
    pub async fn addresses(&self, name: &str) -> Result<Vec<IpNet>, KernelError> {
        let index = self.get(name).await?.index;
        let mut request = AddressMessage::default();
        request.header.family = AddressFamily::Unspec;
        // With strict checking, the kernel then does not visit the links of all pods.
        request.header.index = index;
        let all = self.rtnl.dump(RouteNetlinkMessage::GetAddress(request), "addresses").await?;
        let mut found = Vec::new();
        for message in all {
            let RouteNetlinkMessage::NewAddress(message) = message else { continue };
            if message.header.index != index || message.header.scope != AddressScope::Universe {
                continue;
            }
            for attribute in &message.attributes {
                // For IPv6, `IFA_LOCAL` is present only on a point-to-point address; `IFA_ADDRESS` is the peer's then.
                let local = match attribute {
                    AddressAttribute::Local(address) => Some(address),
                    AddressAttribute::Address(address @ IpAddr::V6(_)) => Some(address),
                    _ => None,
                };
                if let Some(address) = local
                    && let Ok(net) = IpNet::new(*address, message.header.prefix_len)
                {
                    found.push(net);
                }
            }
        }
        Ok(found)
    }

    /// Adds or replaces a route in the main table. Without a gateway the destination is on-link.
    ///
    /// # Errors
    /// When the gateway is not reachable over the link, or the address families differ.
    pub async fn add_route(
        &self,
        destination: IpNet,
        gateway: Option<IpAddr>,
        name: &str,
    ) -> Result<(), KernelError> {
        self.replace_route(destination, gateway, &self.get(name).await?).await
    }

    pub(crate) async fn replace_route(
        &self,
        destination: IpNet,
        gateway: Option<IpAddr>,
        link: &Link,
    ) -> Result<(), KernelError> {
        let name = &link.name;
        let what = || match gateway {
            Some(gateway) => format!("route replace {destination} via {gateway} dev {name}"),
            None => format!("route replace {destination} dev {name}"),
        };
        let mut builder = RouteMessageBuilder::<IpAddr>::new_static()
            .destination_prefix(destination.network(), destination.prefix_len())
            .output_interface(link.index);
        builder = match gateway {
            Some(gateway) => builder.gateway(gateway),
            None => builder.scope(rtnetlink::packet_route::route::RouteScope::Link),
        };
        self.rtnl
            .change(RouteNetlinkMessage::NewRoute(builder.build()), NLM_F_CREATE | NLM_F_REPLACE, what)
            .await
    }

    pub(crate) async fn set(
        &self,
        message: LinkMessage,
        what: impl FnOnce() -> String,
    ) -> Result<(), KernelError> {
        self.rtnl.change(RouteNetlinkMessage::SetLink(message), 0, what).await
    }
}

/// For `RTM_NEWLINK`. `RTM_SETLINK` reports success but ignores the settings of a bridge port.
pub(crate) fn hairpin_mode() -> LinkAttribute {
    let hairpin = InfoPortData::BridgePort(vec![InfoBridgePort::HairpinMode(true)]);
    LinkAttribute::LinkInfo(vec![LinkInfo::PortKind(InfoPortKind::Bridge), LinkInfo::PortData(hairpin)])
}

/// Enables `promote_secondaries`: when a subnet's primary address is deleted, a secondary one takes its place instead
/// of being deleted too.
pub(crate) async fn promote_secondaries(rtnl: &Rtnl, name: &str) -> Result<(), KernelError> {
    switch_on(rtnl, name, "promote_secondaries", vec![InetDevConfRequest::PromoteSecondaries(1)]).await
}

/// Enables IPv4 forwarding of packets that arrive on the link.
pub(crate) async fn allow_forwarding(rtnl: &Rtnl, name: &str) -> Result<(), KernelError> {
    switch_on(rtnl, name, "forwarding", vec![InetDevConfRequest::Forwarding(1)]).await
}

/// Sets a link's IPv4 sysctl by netlink (`IFLA_INET_CONF`), because `/proc/sys` is read-only in a container.
pub(crate) async fn switch_on(
    rtnl: &Rtnl,
    name: &str,
    key: &str,
    settings: Vec<InetDevConfRequest>,
) -> Result<(), KernelError> {
    let link = link_named(rtnl, name).await?;
    let mut message = LinkMessage::default();
    message.header.index = link.index;
    let inet = AfSpecUnspec::Inet(vec![AfSpecInet::DevConfRequest(settings)]);
    message.attributes.push(LinkAttribute::AfSpecUnspec(vec![inet]));
    let what = || format!("sysctl net.ipv4.conf.{name}.{key}=1");
    rtnl.change(RouteNetlinkMessage::SetLink(message), 0, what).await
}

/// Deletes a link. A veth pair may be gone by itself meanwhile, with the namespace of its other end.
pub(crate) async fn delete_link(rtnl: &Rtnl, name: &str) -> Result<(), KernelError> {
    let index = link_named(rtnl, name).await?.index;
    let message = LinkUnspec::new_with_ifindex(index).build();
    rtnl.change(RouteNetlinkMessage::DelLink(message), 0, || format!("link delete {name}"))
        .await
        .map_err(|error| no_link(error, name))
}

pub(crate) async fn list_links(rtnl: &Rtnl) -> Result<Vec<Link>, KernelError> {
    let all = rtnl.dump(RouteNetlinkMessage::GetLink(LinkMessage::default()), "links").await?;
    let mut links: Vec<Link> = all
        .into_iter()
        .filter_map(|message| match message {
            RouteNetlinkMessage::NewLink(message) => link_of(&message),
            _ => None,
        })
        .collect();
    links.sort_by_key(|link| link.index);
    Ok(links)
}

/// The link of that name.
pub(crate) async fn link_named(rtnl: &Rtnl, name: &str) -> Result<Link, KernelError> {
    let missing = || KernelError::NoLink(name.to_owned());
    if name.is_empty() || name.len() >= libc::IFNAMSIZ {
        return Err(missing());
    }
    let mut request = LinkMessage::default();
    request.attributes.push(LinkAttribute::IfName(name.to_owned()));
    let answer = rtnl.ask(RouteNetlinkMessage::GetLink(request), || format!("link show {name}")).await;
    match answer.map_err(|error| no_link(error, name))? {
        // The kernel also finds a link by an alternative name.
        RouteNetlinkMessage::NewLink(message) => {
            link_of(&message).filter(|link| link.name == name).ok_or_else(missing)
        }
        _ => Err(missing()),
    }
}

/// The link with that index; `None` if it is gone.
pub(crate) async fn link_at(rtnl: &Rtnl, index: u32) -> Result<Option<Link>, KernelError> {
    let mut request = LinkMessage::default();
    request.header.index = index;
    match rtnl.ask(RouteNetlinkMessage::GetLink(request), || format!("link show ifindex {index}")).await {
        Ok(RouteNetlinkMessage::NewLink(message)) => Ok(link_of(&message)),
        Err(error) if error.raw_os_error() != Some(libc::ENODEV) => Err(error),
        _ => Ok(None),
    }
}

/// [`KernelError::NoLink`] in place of the kernel's `ENODEV`.
fn no_link(error: KernelError, name: &str) -> KernelError {
    match error {
        KernelError::Refused { source, .. } if source.raw_os_error() == Some(libc::ENODEV) => {
            KernelError::NoLink(name.to_owned())
        }
        other => other,
    }
}

/// The name of the node's end of the veth pair of the pod with this number.
pub fn pod_link(number: u32) -> String {
    format!("{POD_LINK}{number}")
}

/// The number in a name that [`pod_link`] has made.
pub fn pod_link_number(name: &str) -> Option<u32> {
    name.strip_prefix(POD_LINK)?.parse().ok()
}

/// The link-local IPv6 address of a link, unless it is still tentative.
pub(crate) async fn link_local(rtnl: &Rtnl, index: u32) -> Result<Option<Ipv6Addr>, KernelError> {
    let mut request = AddressMessage::default();
    request.header.family = AddressFamily::Inet6;
    let all = rtnl.dump(RouteNetlinkMessage::GetAddress(request), "addresses").await?;
    let usable = |message: &AddressMessage| {
        let flags = message.attributes.iter().find_map(|attribute| match attribute {
            AddressAttribute::Flags(flags) => Some(*flags),
            _ => None,
        });
        message.header.index == index && !flags.is_some_and(|flags| flags.contains(AddressFlags::Tentative))
    };
    Ok(all.iter().find_map(|message| match message {
        RouteNetlinkMessage::NewAddress(message) if usable(message) => {
            message.attributes.iter().find_map(|attribute| match attribute {
                AddressAttribute::Address(IpAddr::V6(address)) if address.is_unicast_link_local() => {
                    Some(*address)
                }
                _ => None,
            })
        }
        _ => None,
    }))
}

pub(crate) fn link_of(message: &LinkMessage) -> Option<Link> {
    let name = message.attributes.iter().find_map(|attribute| match attribute {
        LinkAttribute::IfName(name) => Some(name.clone()),
        _ => None,
    })?;
    let mac = message.attributes.iter().find_map(|attribute| match attribute {
        LinkAttribute::Address(bytes) => <[u8; 6]>::try_from(bytes.as_slice()).ok(),
        _ => None,
    });
    let carrier_ups = message.attributes.iter().find_map(|attribute| match attribute {
        LinkAttribute::CarrierUpCount(count) => Some(*count),
        _ => None,
    });
    let carrier_ups = carrier_ups.unwrap_or_default();
    let mtu = message.attributes.iter().find_map(|attribute| match attribute {
        LinkAttribute::Mtu(mtu) => Some(*mtu),
        _ => None,
    });
    let kind = message.attributes.iter().find_map(|attribute| match attribute {
        LinkAttribute::LinkInfo(infos) => infos.iter().find_map(|info| match info {
            LinkInfo::Kind(kind) => Some(kind),
            _ => None,
        }),
        _ => None,
    });
    Some(Link {
        index: message.header.index,
        name,
        up: message.header.flags.contains(LinkFlags::Up),
        carrier: message.header.flags.contains(LinkFlags::LowerUp),
        carrier_ups,
        wireguard: kind == Some(&InfoKind::Wireguard),
        mac,
        mtu: mtu.unwrap_or_default(),
        kind: match kind {
            None if message.header.flags.contains(LinkFlags::Loopback) => LinkKind::Other,
            None | Some(InfoKind::Vlan | InfoKind::Bond | InfoKind::MacVlan | InfoKind::IpVlan) => {
                LinkKind::Cable
            }
            Some(InfoKind::Dsa | InfoKind::Team) => LinkKind::Cable,
            Some(InfoKind::Veth) => LinkKind::Veth,
            Some(InfoKind::Bridge) => LinkKind::Bridge,
            Some(_) => LinkKind::Other,
        },
        master: message.attributes.iter().find_map(|attribute| match attribute {
            LinkAttribute::Controller(index) => Some(*index),
            _ => None,
        }),
    })
}

pub(crate) fn address_message(index: u32, address: IpNet) -> AddressMessage {
    match address {
        IpNet::V4(net) => AddressMessageBuilder::<Ipv4Addr>::new()
            .ifindex(index)
            .address(net.addr(), net.prefix_len())
            .build(),
        IpNet::V6(net) => {
            let mut message = AddressMessageBuilder::<Ipv6Addr>::new()
                .ifindex(index)
                .address(net.addr(), net.prefix_len())
                .build();
            message.attributes.push(AddressAttribute::Flags(AddressFlags::NoDad));
            message
        }
    }
}
