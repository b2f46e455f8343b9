//! The names and numbers that the tunnel has in the kernel. `docs/networking/firewalls.md` lists them.

pub(crate) use crate::marks::{DEVICE_BIT, ENTRY_NODE, REMOTE_NODE};

pub(crate) const LINK: &str = "litek8s-vx";
/// In family `inet`.
pub(super) const TABLE: &str = "litek8s-client-addresses";
/// Of its rules and routes.
pub(super) const PROTOCOL: u8 = 113;

pub(super) const PORT: u16 = 8475;
/// The first and last. They need a privilege, and source NAT never allocates them (`nf_nat_l4proto_unique_tuple`). So
/// neither a user of a machine nor the client of a Service can send from a node's address with one of them.
pub(super) const SOURCE_PORTS: (u16, u16) = (512, 599);

/// The bit of the conntrack mark of a connection that this node passes on with its client's address.
pub(crate) const PRESERVE: u32 = 0x4000_0000;
