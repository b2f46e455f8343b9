//! Pods on what only the virtual machine has: cgroup v2, NFS, and memory that nobody else uses. `scripts/vm.sh
//! --clusters` runs these tests; anywhere else they fail before they have done anything.

#[path = "vm/cgroups.rs"]
mod cgroups;
#[path = "vm/nfs.rs"]
mod nfs;

use anyhow::{Result, ensure};
use litek8s_compat::Cluster;
use litek8s_lab::Runtime;

async fn cluster(name: &str) -> Result<Cluster> {
    ensure!(std::env::var_os("LITEK8S_IN_VM").is_some(), "this test needs `scripts/vm.sh --clusters`");
    Cluster::with_pods(name, 1, Runtime::Auto, &["busybox"]).await
}
