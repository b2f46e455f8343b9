//! The kubelet's role: runs the pods that are bound to a node.
//!
//! ```text
//! watch ─► pods (admission) ─► one worker for each pod ─► images, volumes, config, network, runtime
//!                                 │ state machine, checkpoint      └► status writer ─► API
//!                                 └► table ─► streams, stats, eviction, shutdown
//! ```
//!
//! Nothing polls a container: exits come from the pod's supervisor. Containers outlive the kubelet.
//!
//! One agent reaches another with a ticket for one purpose. A certificate of the cluster's CA would prove that the
//! caller is an agent, but not what it may read. For the same reason, a volume's node serves a standby only to the one node
//! that the server has named on its own Node.

mod kubelet;
mod options;

mod admission;
mod checkpoint;
mod cluster_dns;
mod fence;
mod fence_renewals;
mod freeze;
mod freeze_lock;
mod host;
mod launches;
mod offline;
mod pod;
mod pods;
mod standby_table;
mod start_queue;
mod table;
mod volume_conflict;
mod worker;

pub mod config;
mod devices;
mod disk;
mod huge_pages;
pub mod images;
mod log_files;
mod network;
pub mod node_key;
pub mod objects;
mod plugins;
mod probe;
mod root;
pub mod volumes;

mod backup;
mod btrfs;
mod disk_health;
mod disk_source;
mod eviction;
mod exposition;
mod facts;
mod lookup;
mod machine;
mod metrics;
mod peer;
pub mod port;
mod shutdown;
mod space;
mod standby;
mod stats;
pub mod streams;

pub use cluster_dns::ClusterDns;
pub use eviction::{ThresholdError, Thresholds};
pub use kubelet::{Config, Kubelet, cleanup};
pub use litek8s_runtime::fd_store;
pub use litek8s_runtime::main_process::is_main_process;
pub use network::{NetworkError, PodNetwork};
pub use options::{Options, RuntimeOption};
pub use shutdown::{SHUTDOWN_TIMEOUT, stop_pods};
