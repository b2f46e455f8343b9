//! The further interfaces of all pods of a node. A pod without the annotation costs one look into a map.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::{Resource, ResourceExt};
use litek8s_client::{Client, EventType};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::attachment::addresses;
use crate::error::{AttachmentError, Confinement};
use crate::host_local::Reservations;
use crate::monitor::{ConfinementOf, Monitor, report_loss};
use crate::pod::{DIRECTORY, PodState, remove_directory};
use crate::{selection, status};

/// After this a removal goes on by itself, because the kubelet admits no pod while it removes an orphan.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(2);

/// By UID.
type Pods = BTreeMap<String, Arc<tokio::sync::Mutex<PodState>>>;

/// Gives pods the interfaces that their annotations ask for.
pub struct Attachments {
    client: Client,
    state_dir: PathBuf,
    confinement: ConfinementOf,
    pods: Mutex<Pods>,
    reservations: Arc<Reservations>,
    /// The pods that need a new sandbox.
    lost: watch::Sender<BTreeSet<String>>,
}

impl Attachments {
    /// Loads the records below the agent's data directory. A pod for which `confinement` has a result gets no interface.
    pub fn open(
        client: Client,
        state_dir: &Path,
        confinement: impl Fn(&Pod) -> Option<Confinement> + Send + Sync + 'static,
    ) -> Self {
        let (mut pods, reservations) = (Pods::new(), Reservations::default());
        for uid in saved_pods(state_dir) {
            let state = PodState::load(state_dir, &uid);
            for attachment in state.attachments() {
                reservations.reserve(&uid, attachment);
            }
            pods.insert(uid, Arc::new(state.into()));
        }
        Self {
            client,
            state_dir: state_dir.to_owned(),
            confinement: Arc::new(confinement),
            pods: Mutex::new(pods),
            reservations: Arc::new(reservations),
            lost: watch::Sender::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Pods> {
        self.pods.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The UIDs of the pods that are to be [removed](Self::remove) when they end.
    pub fn pods(&self) -> Vec<String> {
        self.lock().keys().cloned().collect()
    }

    /// Adds all interfaces to a new sandbox, whose `eth0` has the addresses `primary`.
    ///
    /// # Errors
    /// The message is for the pod's event. The sandbox must then be [detached](Self::detach).
    pub async fn attach(&self, pod: &Pod, netns: &Path, primary: &[IpAddr]) -> Result<(), AttachmentError> {
        let uid = pod.uid().unwrap_or_default();
        let has = |key: &str| pod.annotations().contains_key(key);
        if !has(selection::ANNOTATION) && !has(selection::DEFAULT_NETWORK) && !self.lock().contains_key(&uid)
        {
            return Ok(());
        }
        let load = |uid: &String| Arc::new(tokio::sync::Mutex::new(PodState::load(&self.state_dir, uid)));
        let state = self.lock().entry(uid).or_insert_with_key(load).clone();
        let mut state = state.lock().await;
        let has_ipv6 = primary.iter().any(IpAddr::is_ipv6);
        let attached = Box::pin(self.add(&mut state, pod, netns, has_ipv6)).await;
        if attached.is_err() || state.attachments().is_empty() {
            Box::pin(status::publish(&self.client, pod, None)).await;
        }
        attached
    }

    async fn add(
        &self,
        state: &mut PodState,
        pod: &Pod,
        netns: &Path,
        has_ipv6: bool,
    ) -> Result<(), AttachmentError> {
        let record = state.resolve(&self.client, pod, (self.confinement)(pod), has_ipv6).await?;
        let netns = File::open(netns)
            .map_err(|error| AttachmentError::Io("open the pod's network namespace", error))?;
        state.plugins.netns = Some(Arc::new(netns));
        state.attach(record, &self.reservations).await?;
        for one in state.attachments() {
            let message = format!("Add {} {:?} from {}", one.interface, addresses(&one.result), one.network);
            self.client.recorder().record(pod.object_ref(&()), EventType::Normal, "AddedInterface", message);
        }
        self.start_monitor(state, pod);
        Ok(())
    }

    /// Takes over a sandbox of an earlier agent, before any other call for that pod.
    pub fn adopt(&self, pod: &Pod, open_netns: &dyn Fn() -> Option<OwnedFd>) {
        let uid = pod.uid().unwrap_or_default();
        let Some(state) = self.lock().get(&uid).cloned() else { return };
        let (Ok(mut state), Some(netns)) = (state.try_lock_owned(), open_netns()) else { return };
        state.plugins.netns = Some(Arc::new(netns.into()));
        if let Err(cause) = &state.record {
            report_loss(&self.client, pod, cause);
            self.lost.send_if_modified(|lost| lost.insert(uid));
        }
        self.start_monitor(&mut state, pod);
    }

    fn start_monitor(&self, state: &mut PodState, pod: &Pod) {
        if state.attachments().is_empty() {
            return;
        }
        let monitor = Monitor {
            client: self.client.clone(),
            confinement: self.confinement.clone(),
            pod: watch::Sender::new(Arc::new(pod.clone())),
            plugins: state.plugins.clone(),
            attachments: state.attachments().to_vec(),
        };
        let (lost, uid) = (self.lost.clone(), pod.uid().unwrap_or_default());
        state.monitor = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            monitor.run().await;
            lost.send_if_modified(|lost| lost.insert(uid));
        })));
    }

    /// Completes when the pod's sandbox has lost an interface.
    pub async fn lost(&self, uid: &str) {
        // `self` has a sender, so the channel is open.
        let _ = self.lost.subscribe().wait_for(|lost| lost.contains(uid)).await;
    }

    /// Removes a sandbox's interfaces. The pod keeps their addresses for its next one.
    pub async fn detach(&self, uid: &str) {
        let Some(state) = self.lock().get(uid).cloned() else { return };
        Box::pin(state.lock().await.detach()).await;
        self.lost.send_if_modified(|lost| lost.remove(uid));
    }

    /// Removes the interfaces of a pod that has ended, and releases their addresses.
    pub async fn remove(&self, uid: &str) {
        let Some(state) = self.lock().remove(uid) else { return };
        let (reservations, lost, uid) = (self.reservations.clone(), self.lost.clone(), uid.to_owned());
        let removal = tokio::spawn(async move {
            let removed = state.lock().await.remove().await;
            if let Err(error) = removed {
                tracing::warn!(
                    uid,
                    %error,
                    retry = true,
                    "failed to remove the record of a pod's interfaces, retrying at the next start"
                );
            }
            reservations.release(&uid);
            lost.send_if_modified(|lost| lost.remove(&uid));
        });
        let _ = tokio::time::timeout(REMOVAL_TIMEOUT, removal).await;
    }
}

/// Releases the leases and removes the records of all pods. Their sandboxes must have ended.
///
/// # Errors
/// When a file cannot be removed. The other pods are removed all the same.
pub async fn cleanup(state_dir: &Path) -> io::Result<()> {
    let mut result = Ok(());
    for uid in saved_pods(state_dir) {
        result = result.and(PodState::load(state_dir, &uid).remove().await);
    }
    result.and(remove_directory(&state_dir.join(DIRECTORY)).await)
}

fn saved_pods(state_dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(state_dir.join(DIRECTORY)).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}
