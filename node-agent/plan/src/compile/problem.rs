//! Problems of a VIP on this node, worded so that its owner can act on them.
//!
//! # Reasons: VipAddress
//!
//! - `Probing`: The node is checking that no other host has the address.
//! - `AddressConflict`: Another program or host has the address.
//! - `MarkOutsideMask`: The VIP's firewall mark has bits outside `firewallMarkMask`.
//! - `ReservedTable`, `PriorityOutOfRange`: The VIP's route table or rule priority cannot be used.
//! - `NoGateway`, `GatewayOutsideNetwork`: The VIP's router is missing, or is outside its network.
//! - `Duplicate`: Another VipAddress on the node takes precedence.
//! - `RpFilterStrict`: The agent could not adapt to the host's strict reverse path filter.

use std::fmt;
use std::net::IpAddr;

use crate::compile::{MAIN_RULE, RESERVED_TABLES};
use crate::{Contest, Facts, Family, IPVS_INTERFACE, Mac, Vip};

/// The reason why a VIP is refused or degraded.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Problem {
    /// The mark is zero or has bits outside the mask.
    MarkOutsideMask(u32, u32),
    /// The route table is reserved by the kernel.
    ReservedTable(u32),
    /// The rule's priority is not usable: 0 belongs to the local table, and from 32766 on the main table is consulted
    /// first.
    PriorityOutOfRange(u32),
    /// The gateway is not in the VIP's network.
    GatewayOutsideNetwork(IpAddr),
    /// There are source networks beyond the VIP's own network, but no gateway to reach them.
    NoGateway,
    /// Another VIP of this node has the same address, mark, table or priority.
    Duplicate(&'static str, String),
    /// The address is present on this interface, and was not added by the agent.
    AddressConflict(String),
    /// The agent is still asking the network whether another host has the address.
    Probing,
    /// Another host with this hardware address has the VIP's address, on the network of that interface.
    HeldElsewhere(Mac, String),
    /// The VIP is in place, and another host with this hardware address claims its address as well.
    ClaimedElsewhere(Mac, String),
    /// The kernel refused the VIP's state, with this error.
    Failed(String),
    /// The interface does not exist.
    InterfaceMissing(String),
    /// The interface is down.
    InterfaceDown(String),
    /// The interface's reverse path filter is strict and ignores marks, so it may drop clients beyond the router.
    RpFilterStrict(String),
}

impl Problem {
    /// Whether the problem keeps the whole VIP from being programmed.
    pub fn refuses(&self) -> bool {
        match self {
            Self::InterfaceMissing(_)
            | Self::InterfaceDown(_)
            | Self::RpFilterStrict(_)
            | Self::ClaimedElsewhere(..) => false,
            Self::MarkOutsideMask(..)
            | Self::ReservedTable(_)
            | Self::PriorityOutOfRange(_)
            | Self::GatewayOutsideNetwork(_)
            | Self::NoGateway
            | Self::Duplicate(..)
            | Self::AddressConflict(_)
            | Self::Probing
            | Self::HeldElsewhere(..)
            | Self::Failed(_) => true,
        }
    }

    /// The machine-readable `reason` for the VIP's condition.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::MarkOutsideMask(..) => "MarkOutsideMask",
            Self::ReservedTable(_) => "ReservedTable",
            Self::PriorityOutOfRange(_) => "PriorityOutOfRange",
            Self::GatewayOutsideNetwork(_) => "GatewayOutsideNetwork",
            Self::NoGateway => "NoGateway",
            Self::Duplicate(..) => "Duplicate",
            Self::AddressConflict(_) | Self::HeldElsewhere(..) | Self::ClaimedElsewhere(..) => {
                "AddressConflict"
            }
            Self::Probing => "Probing",
            Self::Failed(_) => "KernelRefused",
            Self::InterfaceMissing(_) => "InterfaceMissing",
            Self::InterfaceDown(_) => "InterfaceDown",
            Self::RpFilterStrict(_) => "RpFilterStrict",
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MarkOutsideMask(mark, mask) => {
                write!(f, "mark {mark:#x} is not within the mask {mask:#x}")
            }
            Self::ReservedTable(table) => write!(f, "route table {table} is reserved by the kernel"),
            Self::PriorityOutOfRange(priority) => {
                write!(f, "rule priority {priority} is not between 1 and {}", MAIN_RULE - 1)
            }
            Self::GatewayOutsideNetwork(gateway) => {
                write!(f, "gateway {gateway} is not in the VIP's network")
            }
            Self::NoGateway => f.write_str("source networks need a gateway"),
            Self::Duplicate(what, other) => write!(f, "{other} has the same {what} on this node"),
            Self::AddressConflict(interface) => {
                write!(f, "the address is already configured on {interface}, and not as a VIP")
            }
            Self::Probing => f.write_str("checking whether another host on the network uses the address"),
            Self::HeldElsewhere(mac, interface) => {
                write!(f, "another host, {}, uses the address on the network of {interface}", mac_text(*mac))
            }
            Self::ClaimedElsewhere(mac, interface) => {
                write!(
                    f,
                    "another host, {}, also announces the address on the network of {interface}",
                    mac_text(*mac)
                )
            }
            Self::Failed(error) => f.write_str(error),
            Self::InterfaceMissing(name) => write!(f, "there is no interface {name}"),
            Self::InterfaceDown(name) => write!(f, "interface {name} is down"),
            Self::RpFilterStrict(name) => {
                write!(
                    f,
                    "rp_filter is 1 on {name}, where the agent has not turned on src_valid_mark: clients \
                     beyond the router may be dropped; see the agent's log"
                )
            }
        }
    }
}

/// A hardware address as `ip link` writes it.
pub fn mac_text(mac: Mac) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}

/// All problems of `vip`, given the VIPs that were accepted before it.
pub(super) fn problems<'a>(
    facts: &Facts,
    vip: &Vip,
    accepted: impl Iterator<Item = &'a Vip>,
) -> Vec<Problem> {
    let mut found = Vec::new();
    if vip.mark == 0 || vip.mark & !facts.mask != 0 {
        found.push(Problem::MarkOutsideMask(vip.mark, facts.mask));
    }
    if RESERVED_TABLES.contains(&vip.table) {
        found.push(Problem::ReservedTable(vip.table));
    }
    if vip.priority == 0 || vip.priority >= MAIN_RULE {
        found.push(Problem::PriorityOutOfRange(vip.priority));
    }
    let is_on_link = |gateway: IpAddr| {
        litek8s_crds::detection::is_on_link(gateway, vip.virtual_cidr)
            || (vip.is_routed() && Family::of(gateway) == vip.family())
    };
    match vip.gateway {
        Some(gateway) if !is_on_link(gateway) || gateway == vip.address() => {
            found.push(Problem::GatewayOutsideNetwork(gateway));
        }
        None if !vip.source_cidrs.is_empty() => found.push(Problem::NoGateway),
        Some(_) | None => {}
    }
    for other in accepted {
        let same = [
            ("address", vip.address() == other.address()),
            ("mark", vip.mark == other.mark),
            ("route table", vip.table == other.table),
            ("priority", vip.priority == other.priority),
        ];
        found.extend(
            same.iter()
                .filter(|(_, same)| *same)
                .map(|(what, _)| Problem::Duplicate(what, other.name.clone())),
        );
    }
    for (name, interface) in facts.interfaces.iter().filter(|(name, _)| *name != IPVS_INTERFACE) {
        if interface.foreign.iter().any(|network| network.addr() == vip.address()) {
            found.push(Problem::AddressConflict(name.clone()));
        }
    }
    match facts.contested.get(&vip.name) {
        Some(Contest::Asking) => found.push(Problem::Probing),
        Some(Contest::Held(mac)) => found.push(Problem::HeldElsewhere(*mac, vip.interface.clone())),
        Some(Contest::Claimed(mac)) => found.push(Problem::ClaimedElsewhere(*mac, vip.interface.clone())),
        None => {}
    }
    if let Some(error) = facts.excluded.get(&vip.name) {
        found.push(Problem::Failed(error.clone()));
    }
    match facts.interfaces.get(&vip.interface) {
        None => found.push(Problem::InterfaceMissing(vip.interface.clone())),
        Some(interface) if !interface.up => found.push(Problem::InterfaceDown(vip.interface.clone())),
        Some(interface) if vip.needs_src_valid_mark(interface) && !interface.src_valid_mark => {
            found.push(Problem::RpFilterStrict(vip.interface.clone()));
        }
        Some(_) => {}
    }
    found
}
