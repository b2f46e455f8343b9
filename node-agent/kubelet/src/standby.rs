//! The agents' side of standby copies ([`litek8s_protocol::local_path::standby::node`]).
//!
//! ```text
//! Nodes ─► nodes ──┬► source ─► thread ═ link ═► thread ─► target ─► report ─► the node's Lease
//!          (saved) │    ├ pace: when a round runs            └ images
//!                  │    ├ drain: holds a pod's deletion
//!                  │    └ takeover: no second writer
//!                  └► serve: who may connect
//! ```
//!
//! Each group has a task on both nodes, which decides, and for each link a thread, which has the disk. The target connects.
//! All of it works from saved state, so rounds go on and resume without a server. Nothing here makes a copy the volume.

mod dial;
mod drain;
mod images;
mod link;
mod nodes;
mod pace;
mod report;
mod room;
mod serve;
mod source;
mod standing;
mod takeover;
mod target;

use std::collections::BTreeSet;
use std::sync::Arc;

use litek8s_protocol::local_path::standby::node::Step;
use tokio::task::JoinSet;

use crate::disk::entries;
use crate::eviction::Thresholds;
use crate::host::Host;
use crate::standby_table::Kept;
use crate::volumes::local_path::StandbyCopies;
use crate::volumes::pod_dir::blocking;
pub(crate) use drain::{finish_handover, is_drained};
use room::Room;
pub(crate) use serve::answer;
pub(crate) use takeover::{confirmed, hold, may_fail_over, mount_refusal};

/// The extension of the file by which a target knows its copies.
const COPIES: &str = "copies";
/// That of the file with the moment of a source's last handover. It exists only if the volumes were synced after that.
const HANDOVER: &str = "handover";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Source,
    Target,
}

fn copies(host: &Host, group: &str) -> StandbyCopies {
    StandbyCopies::new(host.local_volumes.clone(), group, host.standbys.file(group, COPIES))
}

/// Runs until it is dropped.
pub(crate) async fn run(host: &Arc<Host>, thresholds: &Thresholds) {
    let (standbys, room) =
        (&host.standbys, Room { store: host.local_volumes.clone(), thresholds: thresholds.clone() });
    let directory = standbys.directory.clone();
    let files = blocking(move || entries(directory).unwrap_or_default()).await;
    let files = files.iter().filter(|file| file.extension().is_some_and(|it| it == COPIES));
    let on_disk = BTreeSet::from_iter(files.filter_map(|file| Some(file.file_stem()?.to_str()?.to_owned())));
    // Before the first report, which waits for them.
    standbys.kept.send_replace(on_disk.iter().map(|group| (group.clone(), Kept::default())).collect());
    tokio::join!(
        nodes::follow(host),
        nodes::announce(host),
        report::publish(host),
        supervise(host, &room, on_disk)
    );
}

/// Starts a task for each role that the node has in a group. A task ends by itself.
async fn supervise(host: &Arc<Host>, room: &Room, mut on_disk: BTreeSet<String>) {
    let (node, mut changes) = (host.client.node_name(), host.standbys.changes());
    let (mut tasks, mut running) = (JoinSet::new(), BTreeSet::new());
    loop {
        let groups = changes.borrow_and_update().clone();
        let assigned = groups.iter().filter_map(|(name, group)| match &group.assignment {
            it if it.target == node => Some((Role::Target, name.clone())),
            it => (it.source == node && it.step != Step::Discard).then(|| (Role::Source, name.clone())),
        });
        let unassigned = std::mem::take(&mut on_disk).into_iter().map(|name| (Role::Target, name));
        for (role, name) in assigned.chain(unassigned) {
            if running.insert((role, name.clone())) {
                let (host, room) = (host.clone(), room.clone());
                tasks.spawn(async move {
                    match role {
                        Role::Source => source::run(host, &name).await,
                        Role::Target => target::run(host, room, &name).await,
                    }
                    (role, name)
                });
            }
        }
        tokio::select! {
            Some(ended) = tasks.join_next() => match ended {
                Ok(task) => drop(running.remove(&task)),
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                Err(_cancelled) => return,
            },
            _ = changes.changed() => {}
        }
    }
}
