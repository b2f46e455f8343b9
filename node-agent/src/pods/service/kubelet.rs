//! The pod network for the agent's own kubelet, which calls it in process. Its pods are in the same book as those of
//! CNI plugins, and may have host ports besides.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use litek8s_kubelet::{NetworkError, PodNetwork};
use tokio::sync::{Mutex, OwnedMutexGuard, oneshot, watch};
use tokio_util::sync::CancellationToken;

use super::probe::{self, ProbePod};
use super::{OwnPods, Pods};
use crate::client_gateways::ClientGate;
use crate::pods::book::Book;
use crate::pods::host_ports::HostPort;
use crate::pods::protocol::{Attachment, Failure, Key};
use crate::pods::reserved_ports::ReservedPorts;

/// How long a pod without a reserved address waits for the list of Pods. The kubelet tries again after that.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// The kubelet's end of the service. Clones share it.
#[derive(Clone)]
pub(crate) struct KubeletNetwork {
    /// The pods of the node, once the service has read its file.
    opened: watch::Sender<Option<Arc<Mutex<Pods>>>>,
    pub(super) own_pods: watch::Sender<OwnPods>,
    /// For the pods of CNI plugins.
    pub(super) clients: ClientGate,
    /// Cancelled once the book has been compared with the API. Until then an address that it has as free may be in use
    /// for all that other nodes know.
    pub(super) listed: CancellationToken,
    reserved: ReservedPorts,
}

impl KubeletNetwork {
    /// The service will keep `own_pods` current.
    pub(crate) fn new(
        own_pods: watch::Sender<OwnPods>,
        clients: ClientGate,
        reserved: ReservedPorts,
    ) -> Self {
        Self {
            opened: watch::Sender::default(),
            own_pods,
            clients,
            listed: CancellationToken::new(),
            reserved,
        }
    }

    pub(super) fn open(&self, pods: Arc<Mutex<Pods>>) {
        self.opened.send_replace(Some(pods));
    }

    async fn lock(&self) -> Result<OwnedMutexGuard<Pods>, NetworkError> {
        let opened =
            self.opened.subscribe().wait_for(Option::is_some).await.ok().and_then(|opened| opened.clone());
        Ok(opened.ok_or(NetworkError::Stopped)?.lock_owned().await)
    }

    /// Connects a namespace from which probes take the way of a pod's packets.
    pub(crate) async fn probe_pod(self) -> Result<ProbePod, NetworkError> {
        self.wait_for_address("").await?;
        let pods = Arc::clone(OwnedMutexGuard::mutex(&self.lock().await?));
        let (reply, connected) = oneshot::channel();
        tokio::spawn(probe::lend(pods, reply));
        connected.await.map_err(|error| NetworkError::Interface(error.to_string()))?.map_err(interface_error)
    }

    async fn wait_for_address(&self, uid: &str) -> Result<(), NetworkError> {
        if self.listed.is_cancelled()
            || self.lock().await?.stored.book.is_reserved(uid)
            || tokio::time::timeout(LIST_TIMEOUT, self.listed.cancelled()).await.is_ok()
        {
            return Ok(());
        }
        let pods = self.lock().await?;
        if pods.networks.borrow().is_some() {
            pods.check_networks().map_err(interface_error)?;
        }
        Err(NetworkError::NoAddress)
    }
}

fn interface_error(failure: Failure) -> NetworkError {
    let Failure { msg, details, .. } = failure;
    NetworkError::Interface(if details.is_empty() { msg } else { format!("{msg}: {details}") })
}

impl PodNetwork for KubeletNetwork {
    fn set_up<'a>(
        &'a self,
        pod: &'a Pod,
        netns: &'a Path,
    ) -> BoxFuture<'a, Result<Vec<IpAddr>, NetworkError>> {
        Box::pin(async move {
            let uid = pod.metadata.uid.as_deref().unwrap_or_default();
            self.reserved.check(pod).map_err(NetworkError::ReservedPort)?;
            self.wait_for_address(uid).await?;
            let key = Key::of_kubelet(uid);
            let attachment = Attachment { key, netns: Some(netns.to_string_lossy().into_owned()), pod: None };
            let mut pods = self.lock().await?;
            pods.follow_networks();
            let connected = pods
                .add(attachment, HostPort::of(pod), Some(uid.to_owned()))
                .await
                .map_err(interface_error)?;
            Ok(connected.iter().flat_map(|pod| &pod.addresses).map(|given| given.address.addr()).collect())
        })
    }

    fn tear_down<'a>(&'a self, uid: &'a str) -> BoxFuture<'a, Result<(), NetworkError>> {
        Box::pin(async move {
            let mut pods = self.lock().await?;
            if pods.stored.book.release(|reserved| reserved == uid, Instant::now()) {
                pods.save().map_err(|error| interface_error(error.into()))?;
            }
            pods.remove(&Key::of_kubelet(uid)).await.map_err(interface_error)
        })
    }

    fn disconnect<'a>(&'a self, uid: &'a str) -> BoxFuture<'a, Result<(), NetworkError>> {
        Box::pin(async move {
            let mut pods = self.lock().await?;
            pods.unplug(&Key::of_kubelet(uid), Book::disconnect).await.map_err(interface_error)
        })
    }

    fn lost<'a>(&'a self, uid: &'a str, address: IpAddr) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let is_lost = |own: &OwnPods| {
                own.as_ref().is_some_and(|own| own.get(&address).is_none_or(|owner| owner != uid))
            };
            // `self` is a sender, so the channel is open.
            let _ = self.own_pods.subscribe().wait_for(is_lost).await;
        })
    }

    fn pods(&self) -> BoxFuture<'_, Result<BTreeSet<String>, NetworkError>> {
        Box::pin(async move {
            let pods = self.lock().await?;
            Ok(pods
                .stored
                .book
                .pods()
                .iter()
                .filter_map(|pod| pod.key.kubelet_uid())
                .map(str::to_owned)
                .collect())
        })
    }
}
