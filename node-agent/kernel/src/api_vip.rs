//! The API's virtual IP on this machine: the link that it belongs on, the address itself, probes and announcements.
//!
//! A server holds it, not the agent. It is hidden from all that the agent reads, so it is neither removed as a stale VIP
//! nor taken for an address of the node. As a host address without a route, and deprecated, it is not chosen as the
//! source of a connection to another machine.

use std::cmp::Reverse;
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_plan::Mac;
use rtnetlink::packet_core::{NLM_F_CREATE, NLM_F_REPLACE};
use rtnetlink::packet_route::address::{AddressAttribute, AddressCacheInfo, AddressFlags, AddressMessage};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage};

use crate::error::tolerate;
use crate::links::{link_at, list_links};
use crate::overlay::local_address;
use crate::packet::send_frame;
use crate::routing::{API_VIP_METRIC, is_api_vip};
use crate::{KernelError, Netns, Prober, TableWriter, arp, ndp};

/// The table, in family `inet`, that closes the machine's other ports at the API's VIP.
pub const API_VIP_TABLE: &str = "litek8s-api-vip";
/// What `ip address` shows beside an IPv4 address.
const LABEL: &str = "litek8s:api";

/// One such address in one network namespace.
#[derive(Debug)]
pub struct ApiVip {
    address: IpAddr,
    prober: Prober,
}

/// An Ethernet link with a carrier, whose subnet contains the address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiVipLink {
    /// The interface's name.
    pub name: String,
    /// Its hardware address.
    pub mac: Mac,
    index: u32,
    /// The machine's own address in that subnet.
    source: IpAddr,
}

/// How the machine's own addresses relate to the VIP.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ApiVipLocation {
    /// The link with the longest matching prefix.
    pub link: Option<ApiVipLink>,
    /// The interface to which another program has added the same address.
    pub configured_on: Option<String>,
    /// The subnet whose network or broadcast address it is.
    pub reserved_in: Option<IpNet>,
}

impl ApiVip {
    /// Opens the sockets inside `namespace`. Needs a tokio runtime.
    ///
    /// # Errors
    /// Without `CAP_NET_RAW`.
    pub fn open(namespace: &Netns, address: IpAddr) -> Result<Self, KernelError> {
        Ok(Self { address, prober: Prober::open(namespace)? })
    }

    /// Removes [`API_VIP_TABLE`] from the current namespace. That fails on machines that cannot have the table, for lack
    /// of nftables or of privileges, so a failure is only logged for debugging.
    pub fn remove_filter() {
        let remove = || TableWriter::open(&Netns::current()?, API_VIP_TABLE)?.remove();
        if let Err(error) = remove() {
            tracing::debug!(%error, "failed to remove the filter of the API's VIP");
        }
    }

    /// Compares the address with those of the machine.
    ///
    /// # Errors
    /// When they cannot be read completely.
    pub async fn locate(&self) -> Result<ApiVipLocation, KernelError> {
        let mut request = AddressMessage::default();
        request.header.family = self.family();
        let mut matching = Vec::new();
        for message in self.prober.rtnl.dump(RouteNetlinkMessage::GetAddress(request), "addresses").await? {
            if let RouteNetlinkMessage::NewAddress(message) = message
                && !is_api_vip(&message)
                && let Some(own) = subnet(&message).filter(|own| own.contains(&self.address))
            {
                matching.push((own, message.header.index));
            }
        }
        matching.sort_by_key(|(own, index)| (Reverse(own.prefix_len()), *index));
        let mut location = ApiVipLocation::default();
        for (own, index) in matching {
            let Some(link) = link_at(&self.prober.rtnl, index).await? else { continue };
            let is_broadcast = self.address.is_ipv4() && self.address == own.broadcast();
            if own.addr() == self.address {
                location.configured_on = Some(link.name);
            } else if self.address == own.network() || is_broadcast {
                location.reserved_in = Some(own.trunc());
            } else if let Some(mac) = link.mac.filter(|mac| link.carrier && *mac != [0; 6]) {
                location.link.get_or_insert(ApiVipLink { name: link.name, mac, index, source: own.addr() });
            }
        }
        Ok(location)
    }

    /// Adds the address, or renews it. The kernel removes it after `seconds`.
    ///
    /// # Errors
    /// Without `CAP_NET_ADMIN`, or when the link is gone.
    pub async fn renew(&self, link: &ApiVipLink, seconds: u32) -> Result<(), KernelError> {
        let (mut message, mut lifetime) = (self.message(link), AddressCacheInfo::default());
        lifetime.ifa_valid = seconds;
        message.attributes.extend([
            AddressAttribute::CacheInfo(lifetime),
            AddressAttribute::RoutePriority(API_VIP_METRIC),
            AddressAttribute::Flags(AddressFlags::NoPrefixRoute | AddressFlags::NoDad),
        ]);
        let what = || format!("addr replace {} dev {}", self.address, link.name);
        self.prober
            .rtnl
            .change(RouteNetlinkMessage::NewAddress(message), NLM_F_CREATE | NLM_F_REPLACE, what)
            .await
    }

    /// Removes the address, if it and its link are still there.
    ///
    /// # Errors
    /// Without `CAP_NET_ADMIN`.
    pub async fn remove(&self, link: &ApiVipLink) -> Result<(), KernelError> {
        let what = || format!("addr del {} dev {}", self.address, link.name);
        let removed =
            self.prober.rtnl.change(RouteNetlinkMessage::DelAddress(self.message(link)), 0, what).await;
        tolerate(tolerate(removed, libc::EADDRNOTAVAIL), libc::ENODEV)
    }

    /// Asks who has the address: all hosts of the link, or only `holder` (RFC 1122, section 2.3.2.1; RFC 6085).
    ///
    /// # Errors
    /// When the link is down.
    pub fn probe(&self, link: &ApiVipLink, holder: Option<Mac>) -> Result<(), KernelError> {
        let mut frame = match (self.address, link.source) {
            (IpAddr::V4(address), _) => arp::question(link.mac, None, address).to_vec(),
            (IpAddr::V6(address), IpAddr::V6(source)) => ndp::question(link.mac, Some(source), address),
            (IpAddr::V6(address), IpAddr::V4(_)) => ndp::question(link.mac, None, address),
        };
        if let Some(holder) = holder {
            frame[..holder.len()].copy_from_slice(&holder);
        }
        self.send(link, &frame)
    }

    /// Tells all hosts of the link, once, that the address is here.
    ///
    /// # Errors
    /// When the link is down.
    pub fn announce(&self, link: &ApiVipLink) -> Result<(), KernelError> {
        match self.address {
            IpAddr::V4(address) => {
                arp::announcements(link.mac, address).iter().try_for_each(|frame| self.send(link, frame))
            }
            IpAddr::V6(address) => self.send(link, &ndp::advertisement(link.mac, address)),
        }
    }

    /// Waits until a hardware address claims the address on `link`. Cancelling it loses no claim.
    ///
    /// # Errors
    /// When a socket can no longer be used.
    pub async fn claim(&self, link: Option<&ApiVipLink>) -> Result<Mac, KernelError> {
        loop {
            // A flood of frames must not keep the caller's timer from running.
            tokio::task::coop::consume_budget().await;
            let claim = self.prober.heard().await?;
            if claim.address == self.address && link.is_some_and(|link| link.index == claim.interface) {
                return Ok(claim.mac);
            }
        }
    }

    /// Whether an interface of this machine has the hardware address. Linux answers ARP on each that is on the LAN.
    ///
    /// # Errors
    /// When the links cannot be read.
    pub async fn is_own(&self, mac: Mac) -> Result<bool, KernelError> {
        Ok(list_links(&self.prober.rtnl).await?.iter().any(|link| link.mac == Some(mac)))
    }

    fn send(&self, link: &ApiVipLink, frame: &[u8]) -> Result<(), KernelError> {
        send_frame(self.prober.arp.get_ref(), link.index, frame)
            .map_err(|source| KernelError::Refused { what: format!("send on {}", link.name), source })
    }

    fn family(&self) -> AddressFamily {
        if self.address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 }
    }

    fn message(&self, link: &ApiVipLink) -> AddressMessage {
        let mut message = AddressMessage::default();
        message.header.family = self.family();
        message.header.prefix_len = IpNet::from(self.address).prefix_len();
        message.header.index = link.index;
        message
            .attributes
            .extend([AddressAttribute::Local(self.address), AddressAttribute::Address(self.address)]);
        message.attributes.extend(self.address.is_ipv4().then(|| AddressAttribute::Label(LABEL.to_owned())));
        message
    }
}

/// An address with the prefix of its link. DHCPv6 assigns addresses without one; their links have 64 bits.
fn subnet(message: &AddressMessage) -> Option<IpNet> {
    let length = if message.header.prefix_len == 128 { 64 } else { message.header.prefix_len };
    IpNet::new(local_address(message)?, length).ok()
}
