//! nf_tables over netlink: writes our table in one transaction, and reads it back into the plan's model.
//!
//! This is our own implementation because no crate with a suitable licence can express maps, concatenations and
//! conntrack keys, and because a general parser takes seconds for a large map.

mod batch;
mod constants;
mod encode;
mod expression;
mod host_ports;
pub(crate) mod overlay;
mod pods;
mod read;
mod transaction;
mod whole;

pub use host_ports::{PortMapping, map_host_ports};
pub use pods::masquerade_pods;
pub(crate) use read::read_table;
pub(crate) use transaction::commit;
