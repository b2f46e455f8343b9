//! The global addresses of all interfaces in the kernel's order, and the order that keeps a VIP from being the node's
//! source address.
//!
//! For an IPv4 route without a preferred source the kernel takes the interface's first address in the gateway's subnet
//! (`inet_select_addr`), and only the first address of a subnet has a prefix route. When the node's own address is
//! replaced, a VIP moves up into that place.

use ipnet::IpNet;
use litek8s_plan::{Address, AddressKey, Op};
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::packet_route::address::{AddressAttribute, AddressFlags, AddressMessage, AddressScope};

use crate::links::list_links;
use crate::routing::{FoundAddress, Names, read_address};
use crate::rtnl::Rtnl;
use crate::{KernelError, Netns};

/// An address with global scope.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostAddress {
    /// Its interface.
    pub interface: String,
    /// The address with its prefix length.
    pub address: IpNet,
    /// The attributes of a VIP; `None` for an address that another program has added.
    pub vip: Option<Address>,
    /// Whether new connections may use it: it is neither deprecated nor tentative (RFC 4862, section 5.5.4).
    pub preferred: bool,
}

/// Reads the addresses of one network namespace.
#[derive(Debug)]
pub struct HostAddresses(Rtnl);

impl HostAddresses {
    /// Opens the socket inside `namespace`. Needs a tokio runtime.
    ///
    /// # Errors
    /// When netlink is not allowed.
    pub fn open(namespace: &Netns) -> Result<Self, KernelError> {
        Rtnl::open(namespace).map(Self)
    }

    /// All addresses; those of one interface and family are in the kernel's order.
    ///
    /// # Errors
    /// When they cannot be read completely.
    pub async fn list(&self) -> Result<Vec<HostAddress>, KernelError> {
        list(&self.0).await
    }
}

pub(crate) async fn list(rtnl: &Rtnl) -> Result<Vec<HostAddress>, KernelError> {
    let names: Names = list_links(rtnl).await?.into_iter().map(|link| (link.index, link.name)).collect();
    let mut all = Vec::new();
    for message in rtnl.dump(RouteNetlinkMessage::GetAddress(AddressMessage::default()), "addresses").await? {
        if let RouteNetlinkMessage::NewAddress(message) = message
            && message.header.scope == AddressScope::Universe
            && let Some(found) = read_address(&message, &names)
        {
            let (interface, address, vip) = match found {
                FoundAddress::Ours(key, attributes) => (key.interface, key.address, Some(attributes)),
                FoundAddress::Foreign(interface, address) => (interface, address, None),
            };
            all.push(HostAddress { interface, address, vip, preferred: is_preferred(&message) });
        }
    }
    Ok(all)
}

fn is_preferred(message: &AddressMessage) -> bool {
    let unusable = AddressFlags::Deprecated | AddressFlags::Tentative;
    !message
        .attributes
        .iter()
        .any(|attribute| matches!(attribute, AddressAttribute::Flags(flags) if flags.intersects(unusable)))
}

/// The ops that add again each IPv4 VIP that precedes all of the node's own addresses in its subnet. The kernel then
/// lists it behind them.
pub(crate) fn demotions(all: &[HostAddress]) -> Vec<Op> {
    let own: Vec<_> = all.iter().enumerate().filter(|(_, found)| found.vip.is_none()).collect();
    let mut ops = Vec::new();
    for (position, found) in all.iter().enumerate() {
        let (Some(attributes), IpNet::V4(_)) = (&found.vip, found.address) else { continue };
        let first = own.iter().find(|(_, own)| shares_subnet(found, own));
        if first.is_some_and(|(first, _)| *first > position) {
            let key = AddressKey { interface: found.interface.clone(), address: found.address };
            // The kernel refuses a lifetime of 0.
            let attributes = Address { seconds: attributes.seconds.max(1), ..attributes.clone() };
            ops.extend([
                Op::PromoteSecondaries(key.interface.clone()),
                Op::DeleteAddress(key.clone()),
                Op::AddAddress(key, attributes),
            ]);
        }
    }
    ops
}

fn shares_subnet(one: &HostAddress, other: &HostAddress) -> bool {
    one.interface == other.interface
        && (one.address.contains(&other.address.network()) || other.address.contains(&one.address.network()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The VIPs that are added again. Each entry is `INTERFACE ADDRESS`, with ` vip` for a VIP.
    fn demoted(all: &[&str]) -> Vec<String> {
        let read = |entry: &&str| {
            let words: Vec<&str> = entry.split(' ').collect();
            let vip = words.get(2).map(|_| Address { label: None, no_prefix_route: true, seconds: 60 });
            HostAddress {
                interface: words[0].to_owned(),
                address: words[1].parse().unwrap(),
                vip,
                preferred: true,
            }
        };
        let added = |op| if let Op::AddAddress(key, _) = op { Some(key.address.to_string()) } else { None };
        demotions(&all.iter().map(read).collect::<Vec<_>>()).into_iter().filter_map(added).collect()
    }

    #[test]
    fn only_vips_ahead_of_the_own_address_are_added_again() {
        let all =
            ["eth0 10.0.0.50/24 vip", "eth0 10.0.0.51/24 vip", "eth0 10.0.0.7/24", "eth0 10.0.0.52/24 vip"];
        assert_eq!(demoted(&all), ["10.0.0.50/24", "10.0.0.51/24"]);
        assert_eq!(demoted(&["eth0 10.0.0.50/24 vip", "eth0 10.0.1.7/16"]), ["10.0.0.50/24"]);
        assert_eq!(demoted(&["eth0 10.0.0.7/24", "eth0 10.0.0.50/24 vip", "eth0 10.0.0.8/24"]), [""; 0]);
    }

    #[test]
    fn other_subnets_interfaces_and_ipv6_do_not_count() {
        assert_eq!(demoted(&["eth0 10.0.0.50/24 vip", "eth0 10.0.1.7/24", "eth1 10.0.0.7/24"]), [""; 0]);
        assert_eq!(demoted(&["eth0 2001:db8::50/64 vip", "eth0 2001:db8::7/64"]), [""; 0]);
    }
}
