//! Keeps the IPv4 dummy address (RFC 7600) on interfaces that route packets without having an address.
//!
//! The kernel deletes an interface's routes with its last address, and treats a loose `rp_filter` there as a strict one
//! (`__fib_validate_source`). The address has the scope `host`, so it is never chosen as a source.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use rtnetlink::packet_route::RouteNetlinkMessage as Message;
use rtnetlink::packet_route::address::{AddressAttribute, AddressMessage};

use super::{CREATE, PolicyRouting, messages};
use crate::KernelError;
use crate::routing::{DUMMY_LABEL, is_dummy};

const ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 8);

impl PolicyRouting {
    /// Leaves the dummy address on exactly the interfaces with these indexes. A node has only one caller.
    ///
    /// # Errors
    /// The first change that the kernel refuses.
    pub async fn sync_dummy_addresses(&self, interfaces: &BTreeSet<u32>) -> Result<(), KernelError> {
        let mut present = BTreeSet::new();
        for message in self.rtnl.dump(Message::GetAddress(AddressMessage::default()), "addresses").await? {
            if let Message::NewAddress(address) = message
                && is_dummy(&address)
            {
                present.insert(address.header.index);
            }
        }
        for &index in interfaces.symmetric_difference(&present) {
            let mut address = messages::address(index, ADDRESS.into());
            address.attributes.push(AddressAttribute::Label(DUMMY_LABEL.to_owned()));
            let (verb, message, flags) = match present.contains(&index) {
                true => ("del", Message::DelAddress(address), 0),
                false => ("add", Message::NewAddress(address), CREATE),
            };
            self.rtnl.change(message, flags, || format!("addr {verb} {ADDRESS} dev if{index}")).await?;
        }
        Ok(())
    }
}
