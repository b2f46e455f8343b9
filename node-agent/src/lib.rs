//! The node agent: it watches the API objects that concern its node, and keeps the node in line with them.
//!
//! It is a list of components that share one API client and import no other component. When the agent exits, traffic
//! keeps flowing; only [`cleanup`] removes everything for good.
//!
//! A component reads Nodes with `Client::nodes`. `Client::watch::<Node>` would open a second watch, of untrimmed Nodes.
//! A new setting is a method of the agent's `Builder`.

mod builder;
mod component;
mod options;
mod run;

mod dns;
mod firewall_watch;
mod forwarding;
mod gateway_clients;
mod kernel_features;
mod kubelet;
mod lost_nodes;
mod mesh;
mod pods;
mod policy;
mod proxy;
mod reachability;
mod status;
pub mod streams;
mod vip;

mod addresses;
mod boot;
mod change;
mod client_gateways;
mod departure;
mod gated_network;
mod lock;
mod pod_attribution;
mod probe_results;
mod probe_targets;
mod renaming;
mod resets;
mod scrapers;

pub use builder::Builder;
pub use litek8s_dns::DnsOptions;
pub use litek8s_kubelet::images::ImageCommand;
pub use litek8s_kubelet::{Options as PodOptions, RuntimeOption};
pub use litek8s_policy::PolicyOptions;
pub use litek8s_proxy::ProxyOptions;
pub use litek8s_tunnel as tunnel;
pub use options::{ComponentOptions, DiffOptions, HostOptions, Options};
pub use pods::{PLUGIN, plugin};
pub use renaming::kept_name;
pub use run::cleanup;
pub use vip::diff;
