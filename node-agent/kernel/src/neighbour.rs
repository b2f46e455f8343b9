//! Hardware addresses from the kernel's neighbour table. For neighbours without an entry the kernel is made to resolve
//! them.

#![allow(
    clippy::wildcard_enum_match_arm,
    reason = "the kernel's attributes are an open set: those we do not use are passed over"
)]

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use litek8s_plan::Mac;
use rtnetlink::packet_core::{NLM_F_CREATE, NLM_F_REPLACE};
use rtnetlink::packet_route::neighbour::{
    NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage};

use crate::error::tolerate;
use crate::links::list_links;
use crate::rtnl::Rtnl;
use crate::{KernelError, Link, Links};

/// How often the neighbour table is read again, and the pause between two reads. Pods answer within microseconds.
const LOOKS: u32 = 5;
const APART: Duration = Duration::from_millis(2);

/// The hardware address of each neighbour, given with its interface. Neighbours that do not answer in time are left
/// out.
pub(crate) async fn hardware_addresses(
    rtnl: &Rtnl,
    neighbours: &BTreeMap<IpAddr, String>,
) -> Result<BTreeMap<IpAddr, Mac>, KernelError> {
    let mut found = BTreeMap::new();
    if neighbours.is_empty() {
        return Ok(found);
    }
    let indexes: BTreeMap<String, u32> =
        list_links(rtnl).await?.into_iter().map(|link| (link.name, link.index)).collect();
    let mut missing: Vec<(IpAddr, u32)> =
        neighbours.iter().filter_map(|(&ip, name)| Some((ip, *indexes.get(name)?))).collect();
    for look in 0..LOOKS {
        let mut unknown = Vec::new();
        for (ip, index) in missing {
            match known(rtnl, ip, index).await {
                Ok(Some(mac)) => drop(found.insert(ip, mac)),
                // An error may mean that the interface was deleted meanwhile.
                Ok(None) | Err(_) => unknown.push((ip, index)),
            }
        }
        missing = unknown;
        if missing.is_empty() {
            break;
        }
        if look == 0 {
            for &(ip, index) in &missing {
                let asked = message(ip, index, NeighbourFlags::Use);
                let asked = RouteNetlinkMessage::NewNeighbour(asked);
                // A neighbour that cannot be resolved is treated like one that does not answer.
                let _ = rtnl.change(asked, NLM_F_CREATE, || format!("ip neighbour replace {ip} use")).await;
            }
        }
        tokio::time::sleep(APART).await;
    }
    Ok(found)
}

impl Links {
    /// Tells the kernel the hardware address of a neighbour, and so ends a resolution that is under way. The entry is
    /// `stale`: it is used at once, and then confirmed and expired like one that the kernel has learned.
    ///
    /// # Errors
    /// When the link is gone, or the neighbour table is full.
    pub async fn replace_neighbour(&self, link: &Link, ip: IpAddr, mac: [u8; 6]) -> Result<(), KernelError> {
        self.set_neighbour(link, ip, mac, NeighbourState::Stale).await
    }

    /// The same with an entry that is `permanent`: it is never resolved, and no packet changes it.
    ///
    /// # Errors
    /// When the link is gone.
    pub async fn pin_neighbour(&self, link: &Link, ip: IpAddr, mac: [u8; 6]) -> Result<(), KernelError> {
        self.set_neighbour(link, ip, mac, NeighbourState::Permanent).await
    }

    async fn set_neighbour(
        &self,
        link: &Link,
        ip: IpAddr,
        mac: Mac,
        state: NeighbourState,
    ) -> Result<(), KernelError> {
        let mut entry = message(ip, link.index, NeighbourFlags::empty());
        entry.header.state = state;
        entry.attributes.push(NeighbourAttribute::LinkLayerAddress(mac.to_vec()));
        let what = || format!("ip neighbour replace {ip} dev {}", link.name);
        self.rtnl.change(RouteNetlinkMessage::NewNeighbour(entry), NLM_F_CREATE | NLM_F_REPLACE, what).await
    }

    /// Deletes the neighbour entries of these addresses on a link. A missing entry or link is no error.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub async fn delete_neighbours(&self, name: &str, addresses: &[IpAddr]) -> Result<(), KernelError> {
        let index = match self.get(name).await {
            Err(KernelError::NoLink(_)) => return Ok(()),
            link => link?.index,
        };
        for &ip in addresses {
            let request = RouteNetlinkMessage::DelNeighbour(message(ip, index, NeighbourFlags::empty()));
            let what = || format!("ip neighbour del {ip} dev {name}");
            tolerate(self.rtnl.change(request, 0, what).await, libc::ENOENT)?;
        }
        Ok(())
    }
}

async fn known(rtnl: &Rtnl, ip: IpAddr, index: u32) -> Result<Option<Mac>, KernelError> {
    let question = RouteNetlinkMessage::GetNeighbour(message(ip, index, NeighbourFlags::empty()));
    match rtnl.ask(question, || format!("ip neighbour get {ip}")).await {
        Ok(RouteNetlinkMessage::NewNeighbour(found)) => {
            Ok(found.attributes.iter().find_map(|attribute| match attribute {
                NeighbourAttribute::LinkLayerAddress(bytes) => bytes.as_slice().try_into().ok(),
                _ => None,
            }))
        }
        Ok(_) => Err(KernelError::Malformed("a neighbour")),
        Err(error) => tolerate(Err(error), libc::ENOENT).map(|()| None),
    }
}

fn message(ip: IpAddr, index: u32, flags: NeighbourFlags) -> NeighbourMessage {
    let mut message = NeighbourMessage::default();
    message.header.family = if ip.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    message.header.ifindex = index;
    message.header.flags = flags;
    message.attributes.push(NeighbourAttribute::Destination(ip.into()));
    message
}
