//! Tells the cluster how much room the node has for local volumes and what each one uses, and warns of a volume that has
//! outgrown its claim. It limits nothing: the eviction guard is what stops a writer.

mod claims;
mod news;
mod pace;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use kube::ResourceExt;
use litek8s_protocol::local_path::space::{Disk, SPACE, Space};
use litek8s_protocol::local_path::transfer::Location;
use litek8s_volume::mount_table::share_space;
use litek8s_volume::usage::{self, Usage};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use crate::eviction::{Signal, Thresholds};
use crate::host::Host;
use crate::machine::{self, Supply};
use crate::volumes::local_path::{Store, annotate, check_mounted};
use crate::volumes::pod_dir::blocking;
use claims::Claims;
use pace::Pace;

/// How often the disks' free space is read.
const INTERVAL: Duration = Duration::from_secs(10);

/// The newest copy of a volume on this node.
struct Directory {
    path: PathBuf,
    /// The bytes in use on its disk.
    disk_used: u64,
}

/// A volume, its directory, and what a walk found there.
type Walk = (String, PathBuf, Option<Usage>);

struct Meter<'a> {
    host: &'a Host,
    disks: Vec<Disk>,
    /// By volume, each with its directory.
    volumes: BTreeMap<String, (PathBuf, Pace)>,
    claims: Claims,
    /// One at most, so that measuring never competes with the pods for a disk.
    walks: JoinSet<Walk>,
    written_at: Option<Instant>,
}

/// Runs until it is dropped.
pub(crate) async fn run(host: &Host, thresholds: &Thresholds) {
    let mut meter = Meter {
        host,
        disks: Vec::new(),
        volumes: BTreeMap::new(),
        claims: Claims::default(),
        walks: JoinSet::new(),
        written_at: None,
    };
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => meter.observe(thresholds).await,
            Some(Ok((volume, path, usage))) = meter.walks.join_next() => {
                if let Some((_, pace)) = meter.volumes.get_mut(&volume).filter(|(now, _)| *now == path) {
                    pace.finish(usage, Instant::now());
                }
            }
        }
        meter.start_walk();
        meter.claims.report(host, |volume| meter.volumes.get(volume)?.1.used());
        meter.publish().await;
    }
}

impl Meter<'_> {
    async fn observe(&mut self, thresholds: &Thresholds) {
        let (store, thresholds) = (self.host.local_volumes.clone(), thresholds.clone());
        let node = self.host.context.node_name.clone();
        let (disks, found) = blocking(move || (disks(&store, &thresholds), directories(&store, &node))).await;
        self.disks = disks;
        self.volumes.retain(|volume, (path, _)| found.get(volume).is_some_and(|it| it.path == *path));
        for (volume, Directory { path, disk_used }) in found {
            self.volumes.entry(volume).or_insert_with(|| (path, Pace::new(disk_used))).1.observe(disk_used);
        }
        self.claims.follow(self.host).await;
    }

    /// The smallest volume that is due goes first.
    fn start_walk(&mut self) {
        if !self.walks.is_empty() {
            return;
        }
        let (all, now) = (self.volumes.iter_mut(), Instant::now());
        let due = all.filter(|(volume, (_, pace))| pace.is_due(self.claims.capacity(volume), now));
        if let Some((volume, (path, pace))) = due.min_by_key(|(_, (_, pace))| pace.cost()) {
            pace.start();
            let (volume, path) = (volume.clone(), path.clone());
            self.walks.spawn_blocking(move || {
                let usage = usage::measure(&path).inspect_err(
                    |error| tracing::debug!(volume, %error, "failed to measure a volume, skipping it"),
                );
                (volume, path, usage.ok())
            });
        }
    }

    async fn publish(&mut self) {
        let Some(node) = self.host.client.node().borrow().clone() else { return };
        let published = Space::of(node.annotations());
        // After a restart, the earlier figure stands until the volume has been measured.
        let used = self.volumes.iter().filter_map(|(volume, (_, pace))| {
            Some((volume.clone(), pace.used().or(published.used.get(volume).copied())?))
        });
        let space = Space { disks: self.disks.clone(), used: used.collect() };
        let news = news::between(&published, &space, |volume| self.claims.capacity(volume));
        if news.is_due(self.written_at.map(|time| time.elapsed())) {
            self.written_at = Some(Instant::now());
            let changes = [(SPACE.to_owned(), Some(json!(space).to_string()))].into();
            annotate(&self.host.client, changes).await;
        }
    }
}

/// Blocks.
fn disks(store: &Store, thresholds: &Thresholds) -> Vec<Disk> {
    let mut disks: Vec<(PathBuf, Disk)> = Vec::new();
    for folder in store.folders() {
        let name = folder.display().to_string();
        // A folder is made with its first volume.
        let Some(existing) = folder.ancestors().find(|path| path.is_dir()) else { continue };
        if check_mounted(&folder).is_err() {
            disks.push((PathBuf::new(), Disk { folders: vec![name], room: 0 }));
        } else if let Some((_, disk)) = disks.iter_mut().find(|(path, _)| share_space(path, existing)) {
            disk.folders.push(name);
        } else if let Ok(found) = machine::file_system(existing) {
            let Supply { capacity, available } = found.bytes;
            let room = available.saturating_sub(thresholds.minimum(Signal::Disk, capacity));
            disks.push((existing.to_owned(), Disk { folders: vec![name], room }));
        }
    }
    disks.into_iter().map(|(_, disk)| disk).collect()
}

/// By volume. Blocks.
fn directories(store: &Store, node: &str) -> BTreeMap<String, Directory> {
    let inventory = store.inventory(node);
    let entries = inventory.entries.iter();
    let newest =
        entries.filter(|(entry, volume)| !inventory.is_superseded(volume, Location::new(node, entry)));
    let found = newest.filter_map(|(entry, volume)| {
        let path = Path::new(inventory.resolve(entry));
        let disk_used = machine::file_system(path).ok()?.used_bytes;
        Some((volume.clone(), Directory { path: path.to_owned(), disk_used }))
    });
    found.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_share_their_disk_also_before_they_exist() {
        let state = tempfile::tempdir().unwrap();
        let store = Store::new(state.path(), Some(state.path().join("not/yet")));
        let found = disks(&store, &"nodefs.available<1".parse().unwrap());
        let folders = ["not/yet", "storage"].map(|name| state.path().join(name).display().to_string());
        assert!(found.len() == 1 && found[0].folders == folders && found[0].room > 0, "{found:?}");
        assert_eq!(disks(&store, &"nodefs.available<1Pi".parse().unwrap())[0].room, 0);
    }
}
