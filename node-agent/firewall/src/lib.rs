//! Reads the host's firewall, and keeps the agent's chains and zone in it. It changes no rule of another program.
//!
//! A packet has to pass every base chain of its hook, so an accept in a table of ours cannot overrule a drop in another.
//! Each base chain that drops by default therefore gets one jump to a chain of ours in the same table.
//!
//! ```text
//! iptables-save, nft --json ─► Filter ─► changes ─► iptables-restore, nft --file
//! ```
//!
//! The host's own programs do the writing, because iptables refuses a table with rules that it has not encoded.

mod filter;
mod firewalld;
mod host;
mod iptables;
mod manual;
mod nftables;
mod rules;
mod ssh;
mod survey;

pub use firewalld::{Opening, ZoneFilter};
pub use host::{Host, ThisHost};
pub use iptables::{has_legacy_tables, legacy_rules};
pub use manual::manual_fix;
pub use nftables::is_own_table;
pub use rules::{Access, FIXED_PORTS, InvalidPort, Port, TRANSLATED};
pub use survey::Survey;
