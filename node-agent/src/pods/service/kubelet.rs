//! The pod network for the agent's own kubelet, which calls it in process. Its pods are in the same book as those of
//! CNI plugins, and may have host ports besides.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use litek8s_kubelet::PodNetwork;
use tokio::sync::{Mutex, OwnedMutexGuard, watch};

use super::Pods;
use crate::pods::host_ports::HostPort;
use crate::pods::protocol::{Attachment, Failure, Key};

/// Before a pod's UID in its key. No CNI container ID has a colon.
const PREFIX: &str = "pod:";
const INTERFACE: &str = "eth0";

/// The pods of the node once the service has started, or why it could not.
type Opened = Option<Result<Arc<Mutex<Pods>>, String>>;

/// The kubelet's end of the service. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct KubeletNetwork(watch::Sender<Opened>);

impl KubeletNetwork {
    pub(super) fn open(&self, pods: Result<Arc<Mutex<Pods>>, String>) {
        self.0.send_replace(Some(pods));
    }

    async fn lock(&self) -> Result<OwnedMutexGuard<Pods>, String> {
        let opened =
            self.0.subscribe().wait_for(Option::is_some).await.ok().and_then(|opened| opened.clone());
        Ok(opened.ok_or("the pod network has ended")??.lock_owned().await)
    }
}

fn key(uid: &str) -> Key {
    Key { container: format!("{PREFIX}{uid}"), interface: INTERFACE.to_owned() }
}

/// The UID in the key of one of the kubelet's pods.
pub(super) fn uid(key: &Key) -> Option<&str> {
    key.container.strip_prefix(PREFIX)
}

fn sentence(failure: Failure) -> String {
    if failure.details.is_empty() { failure.msg } else { format!("{}: {}", failure.msg, failure.details) }
}

impl PodNetwork for KubeletNetwork {
    fn set_up<'a>(&'a self, pod: &'a Pod, netns: &'a Path) -> BoxFuture<'a, Result<Vec<IpAddr>, String>> {
        Box::pin(async move {
            let key = key(pod.metadata.uid.as_deref().unwrap_or_default());
            let attachment = Attachment { key, netns: Some(netns.to_string_lossy().into_owned()), pod: None };
            let mut pods = self.lock().await?;
            pods.follow_networks();
            let connected = pods.add(attachment, HostPort::of(pod), None).await.map_err(sentence)?;
            Ok(connected.iter().flat_map(|pod| &pod.addresses).map(|given| given.address.addr()).collect())
        })
    }

    fn tear_down<'a>(&'a self, uid: &'a str) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            // A service that could not start has connected nothing, and pods on the host's network must still run.
            let Ok(mut pods) = self.lock().await else { return Ok(()) };
            pods.remove(&key(uid)).await.map_err(sentence)
        })
    }

    fn pods(&self) -> BoxFuture<'_, Result<BTreeSet<String>, String>> {
        Box::pin(async move {
            let pods = self.lock().await?;
            Ok(pods.stored.book.pods().iter().filter_map(|pod| uid(&pod.key)).map(str::to_owned).collect())
        })
    }
}
