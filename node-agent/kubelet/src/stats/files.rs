//! The space that pods take on the node's disk. Measuring walks their directories, so it is done only on request, for
//! one pod at a time, and its results are used for a minute.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use litek8s_runtime::DiskUsage;
use tokio::sync::{Mutex, watch};

use crate::log_files;
use crate::pod::uid;
use crate::table::{PodTable, PodView};
use crate::volumes::{EmptyDirUsage, VolumeStats};

const MAX_AGE: SignedDuration = SignedDuration::from_secs(60);
/// After this time a request goes on with earlier results, while the walk continues.
const TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct PodFiles {
    pub(super) time: Timestamp,
    /// By name.
    pub(crate) containers: BTreeMap<String, ContainerFiles>,
    pub(crate) empty_dirs: Vec<EmptyDirUsage>,
    /// Only the summary needs these, so only the cache measures them.
    pub(super) in_memory: Vec<VolumeStats>,
}

pub(crate) struct ContainerFiles {
    pub(crate) writable_layer: DiskUsage,
    pub(crate) log_bytes: u64,
}

/// By the UID of the pod.
pub(crate) type FilesOfPods = BTreeMap<String, Arc<PodFiles>>;

impl PodFiles {
    pub(crate) async fn measure(view: &PodView) -> Self {
        let mut containers = BTreeMap::new();
        for (name, run) in &view.containers {
            let writable_layer = match view.sandbox.as_ref().filter(|_| run.running) {
                Some(sandbox) => sandbox.writable_layer(&run.id).await.unwrap_or_default(),
                None => DiskUsage::default(),
            };
            let log_bytes = litek8s_runtime::logs::size(&log_files::path(&view.pod, name, run.restart_count));
            containers.insert(name.clone(), ContainerFiles { writable_layer, log_bytes });
        }
        let empty_dirs = view.volumes.usage(&view.pod).await;
        Self { containers, empty_dirs, in_memory: Vec::new(), time: Timestamp::now() }
    }

    fn is_current(&self, view: &PodView) -> bool {
        Timestamp::now().duration_since(self.time).abs() < MAX_AGE
            && view.containers.values().all(|run| run.started_at < self.time)
    }
}

#[derive(Default)]
pub(crate) struct FilesCache {
    pods: watch::Sender<FilesOfPods>,
    /// Held during a walk.
    walk: Arc<Mutex<()>>,
}

impl FilesCache {
    pub(crate) async fn get(&self, table: &PodTable) -> FilesOfPods {
        if let Ok(walk) = self.walk.clone().try_lock_owned() {
            let (pods, mut views) = (self.pods.clone(), table.all());
            views.retain(|view| view.sandbox.is_some());
            pods.send_modify(|pods| pods.retain(|key, _| views.iter().any(|view| uid(&view.pod) == key)));
            views.retain(|view| {
                !pods.borrow().get(uid(&view.pod)).is_some_and(|files| files.is_current(view))
            });
            tokio::spawn(async move {
                for view in views {
                    let in_memory = view.volumes.in_memory(&view.pod).await;
                    let files = Arc::new(PodFiles { in_memory, ..PodFiles::measure(&view).await });
                    pods.send_modify(|pods| drop(pods.insert(uid(&view.pod).to_owned(), files)));
                }
                drop(walk);
            });
        }
        drop(tokio::time::timeout(TIMEOUT, self.walk.lock()).await);
        self.pods.borrow().clone()
    }
}
