//! nf_tables over netlink: writes the model of `litek8s-nft` in transactions, and reads tables back into it.
//!
//! This is our own implementation because no crate with a suitable licence can express maps, concatenations and
//! conntrack keys, and because a general parser takes seconds for a large map.

mod constants;
mod datum;
mod dialect;
mod expression;
mod set;

mod encode;
mod read;
mod transaction;

mod arp_filter;
mod cached;
mod forwarder;
mod inspect;
mod managed;
mod mentions;
mod pods;
mod ports;
mod watch;
mod writer;

pub use arp_filter::ArpFilter;
pub use cached::{CachedTable, ElementChanges};
pub use dialect::{CLAMP_MSS_CHAIN, LOG_CHAIN_PREFIX, ONLY_SYN_CHAIN, PAST_SYN_CHAIN};
pub use forwarder::{BridgeExemption, FrameForwarder};
pub use inspect::{BaseChain, Counters, base_chains};
pub use managed::ManagedTable;
pub use mentions::{LinkMention, link_mentions};
pub use pods::PodTables;
pub use ports::{PodPort, PortGuard};
pub(crate) use watch::{NFTABLES_GROUP, concerns};
pub use watch::{TableWatch, register_readable};
pub use writer::TableWriter;
