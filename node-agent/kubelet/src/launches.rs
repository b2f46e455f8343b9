//! Remembers how each container was last started, so that a failure can be explained after the container is gone.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use litek8s_image::Image;
use litek8s_runtime::{ContainerSpec, Mount};

/// What decides whether a container's program can be executed.
pub(crate) struct Launch {
    /// Without a lease, so that it does not keep the image from garbage collection.
    pub(crate) image: Image,
    pub(crate) program: String,
    /// The value of `PATH`.
    pub(crate) search_path: String,
    pub(crate) working_dir: PathBuf,
    pub(crate) mounts: Vec<Mount>,
    /// Whether the OCI runtime refused to start it.
    pub(crate) was_refused: bool,
}

impl Launch {
    pub(crate) fn of(spec: &ContainerSpec) -> Self {
        let search_path = spec.env.iter().find_map(|variable| variable.strip_prefix("PATH="));
        Self {
            image: Image::from_layers(Default::default(), spec.layers.clone()),
            program: spec.args.first().cloned().unwrap_or_default(),
            search_path: search_path.unwrap_or_default().to_owned(),
            working_dir: PathBuf::from("/").join(&spec.cwd),
            mounts: spec.mounts.clone(),
            was_refused: false,
        }
    }
}

/// What is remembered about one pod.
#[derive(Clone, Default)]
pub(crate) struct PodLaunches {
    /// By the name of the container.
    pub(crate) containers: BTreeMap<String, Arc<Launch>>,
    pub(crate) listeners_when_stopped: Option<Vec<SocketAddr>>,
}

/// By the UID of the pod. It is kept only in memory.
#[derive(Default)]
pub(crate) struct Launches(Mutex<BTreeMap<String, PodLaunches>>);

impl Launches {
    pub(crate) fn record(&self, uid: &str, container: &str, launch: Launch) {
        self.lock()
            .entry(uid.to_owned())
            .or_default()
            .containers
            .insert(container.to_owned(), Arc::new(launch));
    }

    pub(crate) fn record_stop(&self, uid: &str, listeners: Vec<SocketAddr>) {
        if let Some(pod) = self.lock().get_mut(uid) {
            pod.listeners_when_stopped = Some(listeners);
        }
    }

    pub(crate) fn forget(&self, uid: &str) {
        self.lock().remove(uid);
    }

    pub(crate) fn of(&self, uid: &str) -> PodLaunches {
        self.lock().get(uid).cloned().unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, PodLaunches>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
