//! Pods with real containers, from the images of `scripts/images.py`.
//!
//! A test applies all of its manifests at once and then checks one scenario after another, so that scenarios share a
//! cluster and wait for their timers at the same time.

#[path = "containers/backup_repository.rs"]
mod backup_repository;
#[path = "containers/backup_status.rs"]
mod backup_status;
#[path = "containers/bad_images.rs"]
mod bad_images;
#[path = "containers/bad_input.rs"]
mod bad_input;
#[path = "containers/behind_vips.rs"]
mod behind_vips;
#[path = "containers/database_backups.rs"]
mod database_backups;
#[path = "containers/databases.rs"]
mod databases;
#[path = "containers/devices.rs"]
mod devices;
#[path = "containers/eviction.rs"]
mod eviction;
#[path = "containers/failed_disk.rs"]
mod failed_disk;
#[path = "containers/fast_writers.rs"]
mod fast_writers;
#[path = "containers/floods.rs"]
mod floods;
#[path = "containers/full_disk.rs"]
mod full_disk;
#[path = "containers/handlers.rs"]
mod handlers;
#[path = "containers/jobs.rs"]
mod jobs;
#[path = "containers/label_keys.rs"]
mod label_keys;
#[path = "containers/lifecycle.rs"]
mod lifecycle;
#[path = "containers/local_path.rs"]
pub(crate) mod local_path;
#[path = "containers/members.rs"]
mod members;
#[path = "containers/monitoring.rs"]
mod monitoring;
#[path = "containers/network.rs"]
mod network;
#[path = "containers/newest_copy.rs"]
pub(crate) mod newest_copy;
#[path = "containers/one_writer.rs"]
mod one_writer;
#[path = "containers/recovery.rs"]
mod recovery;
#[path = "containers/resources.rs"]
mod resources;
#[path = "containers/restore.rs"]
mod restore;
#[path = "containers/saved_secrets.rs"]
mod saved_secrets;
#[path = "containers/second_interface.rs"]
mod second_interface;
#[path = "containers/shutdown.rs"]
mod shutdown;
#[path = "containers/standbys.rs"]
mod standbys;
#[path = "containers/streams.rs"]
mod streams;
#[path = "containers/usage.rs"]
mod usage;
#[path = "containers/user_namespaces.rs"]
mod user_namespaces;
#[path = "containers/vm.rs"]
mod vm;
#[path = "containers/volume_move.rs"]
mod volume_move;
#[path = "containers/volumes.rs"]
mod volumes;

use anyhow::{Result, ensure};
use litek8s_compat::Cluster;
use litek8s_lab::Member;

const NODE: Member = Member::Node(1);

/// A check with its name.
type Scenario = (&'static str, fn(&Cluster) -> Result<()>);

/// Runs all scenarios, also after one has failed.
fn run_all(cluster: &Cluster, scenarios: &[Scenario]) -> Result<()> {
    let failed = |(name, check): &Scenario| check(cluster).err().map(|error| format!("{name}: {error:#}"));
    let failures: Vec<String> = scenarios.iter().filter_map(failed).collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
    Ok(())
}

/// Runs a shell script on the first node, and returns its output. Pods report through `hostPath` volumes below the
/// node's own `/var/log` and `/run` what must be seen while the agent or the API is away.
fn on_node(cluster: &Cluster, script: &str) -> Result<String> {
    let output = cluster.lab.exec(&NODE, "sh").args(["-c", script]).output()?;
    ensure!(output.status.success(), "{script}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}
