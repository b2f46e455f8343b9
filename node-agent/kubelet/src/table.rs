//! The pods of the node as their workers last saw them, for those that only look: admission, streams, statistics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use litek8s_client::diagnostics::{Entry, Kind};
use litek8s_pod_worker::Event;
use litek8s_runtime::{ContainerId, Sandbox};
use tokio::sync::{mpsc, watch};

use crate::freeze_lock::claims_of;
use crate::pod::{name, namespace, uid};
use crate::volumes::PodVolumes;

/// One pod.
pub(crate) struct PodView {
    /// With the resources that the node has allocated.
    pub(crate) pod: Arc<Pod>,
    pub(crate) start_time: Option<Timestamp>,
    pub(crate) sandbox: Option<Sandbox>,
    pub(crate) volumes: PodVolumes,
    /// The newest run of each container that has had one, by name.
    pub(crate) containers: BTreeMap<String, ContainerView>,
    pub(crate) progress: Progress,
    /// Why a container does not run that should.
    pub(crate) waiting: Option<String>,
    /// To its worker.
    pub(crate) events: mpsc::UnboundedSender<Event>,
}

/// One run of a container.
pub(crate) struct ContainerView {
    pub(crate) id: ContainerId,
    pub(crate) image: String,
    pub(crate) restart_count: i32,
    pub(crate) started_at: Timestamp,
    pub(crate) running: bool,
    /// Whether the status shows this run as `lastState`: it has ended, and the next one is waited for.
    pub(crate) is_last_state: bool,
}

/// How far a pod is from its end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// No container runs.
    pub(crate) stopped: bool,
    /// No container will start any more.
    pub(crate) terminating: bool,
    /// It holds nothing but its logs.
    pub(crate) finished: bool,
}

/// The pods by UID. Clones share one table.
#[derive(Clone, Default)]
pub(crate) struct PodTable(watch::Sender<BTreeMap<String, Arc<PodView>>>);

impl PodTable {
    pub(crate) fn publish(&self, view: PodView) {
        self.0.send_if_modified(|pods| {
            let progress = view.progress;
            let before = pods.insert(uid(&view.pod).to_owned(), Arc::new(view));
            before.is_none_or(|before| before.progress != progress)
        });
    }

    pub(crate) fn remove(&self, uid: &str) {
        self.0.send_modify(|pods| drop(pods.remove(uid)));
    }

    /// Wakes when a pod comes or goes, or its [`Progress`] changes.
    pub(crate) fn subscribe(&self) -> watch::Receiver<BTreeMap<String, Arc<PodView>>> {
        self.0.subscribe()
    }

    pub(crate) fn progress(&self, uid: &str) -> Progress {
        self.0.borrow().get(uid).map(|view| view.progress).unwrap_or_default()
    }

    pub(crate) fn all(&self) -> Vec<Arc<PodView>> {
        self.0.borrow().values().cloned().collect()
    }

    /// The pods that may still write to one of `claims`, which are named `NAMESPACE/NAME`.
    pub(crate) fn users(&self, claims: &BTreeSet<String>) -> Vec<Arc<PodView>> {
        let mut pods = self.all();
        pods.retain(|view| !view.progress.finished && !claims_of(&view.pod).is_disjoint(claims));
        pods
    }

    /// The pods that are to run, for `litek8s doctor`.
    pub(crate) fn diagnose(&self) -> Vec<Entry> {
        let pods = self.0.borrow();
        let entries = pods.values().filter(|view| !view.progress.terminating).map(|view| {
            let name = format!("{}/{}", namespace(&view.pod), name(&view.pod));
            match &view.waiting {
                Some(why) => Entry::waiting(Kind::Pod, name, why),
                None if view.progress.stopped => Entry::waiting(Kind::Pod, name, "starting"),
                None => Entry::ok(Kind::Pod, name, "running"),
            }
        });
        entries.collect()
    }

    /// The pod of this name. One that was deleted by force may still be ending beside its successor.
    pub(crate) fn named(&self, in_namespace: &str, wanted: &str) -> Option<Arc<PodView>> {
        let pods = self.0.borrow();
        let named =
            pods.values().filter(|view| name(&view.pod) == wanted && namespace(&view.pod) == in_namespace);
        let age =
            |pod: &Pod| (pod.metadata.deletion_timestamp.is_none(), pod.metadata.creation_timestamp.clone());
        named.max_by_key(|view| age(&view.pod)).cloned()
    }
}
