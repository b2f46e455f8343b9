//! Carries connections to pods on other nodes with their clients' addresses, and the replies back the same way.
//!
//! WireGuard accepts from a peer only that peer's allowed IPs, and a client's address can belong to no peer: it may come
//! by way of any. So these packets travel in VXLAN between the nodes' own addresses in the mesh. To WireGuard and to
//! relays that is ordinary traffic, and WireGuard authenticates the outer source. Between neighbours on a trusted LAN, the
//! mesh routes the outer packets without WireGuard, and vouches for them with a mark.
//!
//! ```text
//! client ─► DNAT, PRESERVE ─► mark of the pod's node ─► litek8s-vx ─► litek8s-wg ─┐
//! pod ◄─ the connection remembers the mark ◄─ litek8s-vx ◄─ mark of the sender ◄──┘
//! ```
//!
//! It also carries connections to the devices on other nodes' LANs, whose addresses belong to no peer either.
//!
//! `peers`, `reports`, `table` and `routing` are pure. `kernel` applies them, and `reconciler` decides when.
//!
//! If a client reaches one pod from one source port through two nodes at once, the replies go through the node that it
//! used last. If the ruleset is flushed while no agent runs, the tunnel's port accepts packets from anyone who can
//! reach it, until an agent is back.

mod names;
mod peers;
mod reports;

mod routing;
mod table;

mod kernel;
mod reconciler;
#[cfg(test)]
mod tests;

pub(crate) use kernel::remove;
pub(crate) use names::{DEVICE_BIT, ENTRY_NODE, LINK, PRESERVE};
pub(crate) use reconciler::{Tunnel, report};
