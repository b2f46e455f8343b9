//! The model of an nftables table, and the difference between two; never I/O.
//!
//! A component describes the [`Table`] it wants. `litek8s-kernel` reads the kernel's table into the same model, [`diff`]
//! gives the [`Change`]s between the two, and the kernel takes them in one transaction. Everything prints in the
//! syntax of `nft -f`, for logs, dry runs and golden files; that text is never compared with `nft list`.
//!
//! ```
//! use litek8s_nft::{Chain, Family, Field, Hook, Match, Rule, Selector, Set, Table, Verdict};
//!
//! let mut blocked = Set::new([Field::Address(Family::V4)]).interval();
//! blocked.insert(["192.0.2.0/24".parse::<ipnet::IpNet>()?.into()]);
//! let rule = Rule::new([Match::member([Selector::Source(Family::V4)], "blocked")], [Verdict::Drop.into()]);
//! assert_eq!(rule.to_string(), "ip saddr @blocked drop");
//!
//! let mut table = Table::new("example");
//! table.sets.insert("blocked".into(), blocked);
//! table.chains.insert("input".into(), Chain::filter(Hook::Input, 0, [rule]));
//! # Ok::<(), ipnet::AddrParseError>(())
//! ```

mod datum;
mod family;
mod rule;
mod set;
mod statement;
mod table;

mod change;
mod text;

pub use change::{Change, diff, diff_elements};
pub use datum::{Datum, Field, InterfaceName, protocol};
pub use family::{Family, network_between};
pub use rule::{CtState, CtStatus, Match, Rule, Selector, Test};
pub use set::{Data, Elements, Key, Set, SetType, Value};
pub use statement::{Nat, Reject, Statement, Verdict};
pub use table::{Base, Chain, ChainType, Hook, Table};
