//! What `litek8s-lab` needs of this crate. No other crate uses it, and any release may change it.

pub use crate::call::CALL_VARIABLE;
pub use crate::container::ENGINE_HOST;
pub use crate::layout::{Choice, Home, Layout, MOST_HOMES, MOST_NODES, MOST_SERVERS, Nat, Part};
pub use crate::list::{Summary, in_containers, table};
pub use crate::load::{Export, is_image, open_archive};
pub use crate::member::Member;
pub use crate::name::ClusterName;
pub use crate::options::{
    Between, Cluster, Command, Direction, Naming, PodCommand, PodOptions, Reach, Setup, UpOptions, WIREGUARD,
};
pub use crate::progress::Progress;
pub use crate::relay::{Forwarded, Handover, Published, RELAY_PORT, serve_relay};
pub use crate::run::{Place, command, place};
pub use crate::runtime::Runtime;
