//! Pods on what only the virtual machine has: cgroup v2, NFS, ipvlan, a TPM, a Btrfs that may be filled, memory that nobody else uses,
//! and a kernel that may be flooded with multicast.
//! `scripts/vm.sh --clusters` runs these tests; anywhere else they fail before they have done anything.

#[path = "vm/btrfs.rs"]
mod btrfs;
#[path = "vm/cgroups.rs"]
mod cgroups;
#[path = "vm/fencing.rs"]
mod fencing;
#[path = "vm/ipvlan.rs"]
mod ipvlan;
#[path = "vm/mdns.rs"]
mod mdns;
#[path = "vm/nfs.rs"]
mod nfs;
#[path = "vm/tpm.rs"]
mod tpm;

use anyhow::{Result, ensure};
use litek8s_compat::Cluster;
use litek8s_lab::Runtime;

async fn cluster(name: &str) -> Result<Cluster> {
    cluster_of(name, 1).await
}

async fn cluster_of(name: &str, nodes: u8) -> Result<Cluster> {
    ensure!(std::env::var_os("LITEK8S_IN_VM").is_some(), "this test needs `scripts/vm.sh --clusters`");
    Cluster::with_pods(name, nodes, Runtime::Auto, &["busybox"]).await
}
