//! Follows a pod that has its interfaces, until it must lose them or has lost one.
//!
//! # Reasons: Pods
//!
//! - `LostInterface`: The pod lost a second interface, and restarts when it can have it again.
//! - `FailedRenewLease`: The DHCP client of a second interface has had no answer.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::{Resource, ResourceExt};
use litek8s_client::{Change, Client, EventType, Selector};
use tokio::sync::watch;
use tokio::time::{interval, sleep, timeout};

use crate::attachment::Attachment;
use crate::error::{AttachmentError, Confinement};
use crate::lan::Lan;
use crate::plugin::Plugins;
use crate::{dhcp, sandbox, status};

const CONFINEMENT_INTERVAL: Duration = Duration::from_secs(1);
const OBSERVE_INTERVAL: Duration = Duration::from_secs(3);
/// How long a pod that must lose an interface keeps it for the release of its lease.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) type ConfinementOf = Arc<dyn Fn(&Pod) -> Option<Confinement> + Send + Sync>;

pub(crate) struct Monitor {
    pub(crate) client: Client,
    pub(crate) confinement: ConfinementOf,
    /// The newest version.
    pub(crate) pod: watch::Sender<Arc<Pod>>,
    pub(crate) plugins: Plugins,
    pub(crate) attachments: Vec<Attachment>,
}

impl Monitor {
    /// Returns when the pod needs a new sandbox.
    pub(crate) async fn run(self) {
        let cause = tokio::select! {
            confinement = self.follow_pod() => AttachmentError::Confined(confinement),
            cause = self.follow_links() => cause,
            cause = self.follow_dhcp() => cause,
            never = self.follow_lan() => match never {},
        };
        // The containers get their grace period, but without the interfaces.
        if matches!(cause, AttachmentError::Confined(_)) {
            for attachment in &self.attachments {
                let _ = timeout(RELEASE_TIMEOUT, dhcp::release(&self.plugins, attachment)).await;
            }
            if let Err(error) = sandbox::delete_links(&self.plugins, &self.attachments).await {
                tracing::warn!(%error, "failed to delete a pod's interface; it is removed with the sandbox");
            }
        }
        report_loss(&self.client, &self.pod(), &cause);
    }

    fn pod(&self) -> Arc<Pod> {
        self.pod.borrow().clone()
    }

    async fn follow_pod(&self) -> Confinement {
        let of_node = Selector::all().fields(&format!("spec.nodeName={}", self.client.node_name()));
        let (mut pods, mut ticks) = (self.client.watch::<Pod>(of_node), interval(CONFINEMENT_INTERVAL));
        let uid = self.pod().metadata.uid.clone();
        loop {
            let changed = tokio::select! {
                _ = ticks.tick() => Vec::new(),
                change = pods.next() => match change {
                    Change::Listed(all) => all,
                    Change::Applied(pod) | Change::Deleted(pod) => vec![pod],
                },
            };
            if let Some(pod) = changed.into_iter().find(|pod| pod.metadata.uid == uid) {
                self.pod.send_replace(pod);
            }
            if let Some(confinement) = (self.confinement)(&self.pod()) {
                return confinement;
            }
        }
    }

    async fn follow_links(&self) -> AttachmentError {
        let mut links = None;
        loop {
            links = links.or_else(|| sandbox::links(&self.plugins).ok());
            if let Some(links) = &links {
                match status::observe(links, &self.attachments).await {
                    Ok(value) => status::publish(&self.client, &self.pod(), Some(&value)).await,
                    Err(AttachmentError::Kernel(error)) => {
                        tracing::warn!(%error, retry = true, "failed to read a pod's interfaces, retrying")
                    }
                    Err(cause) => return cause,
                }
            }
            sleep(OBSERVE_INTERVAL).await;
        }
    }

    /// Follows addresses that come and go: the pod's from router advertisements, and the node's VIPs.
    async fn follow_lan(&self) -> Infallible {
        let uid = self.pod().uid().unwrap_or_default();
        let (mut lan, mut last_error) = (None, None);
        loop {
            let synced = async {
                let opened = lan.take().map_or_else(|| Lan::open(&self.plugins, &uid), Ok)?;
                lan.insert(opened).sync(&self.attachments).await
            };
            let error = synced.await.err().map(|error| error.to_string());
            if error.is_some() && error != last_error {
                tracing::warn!(
                    uid,
                    error,
                    retry = true,
                    "failed to update the routes of a pod on the LAN, retrying"
                );
            }
            last_error = error;
            sleep(OBSERVE_INTERVAL).await;
        }
    }

    async fn follow_dhcp(&self) -> AttachmentError {
        loop {
            match dhcp::restore(&self.plugins, &self.attachments).await {
                Ok(()) => {}
                Err(cause @ AttachmentError::LeaseEnded(_)) => return cause,
                Err(error) => warn(&self.client, &self.pod(), "FailedRenewLease", error.to_string()),
            }
            sleep(OBSERVE_INTERVAL).await;
        }
    }
}

pub(crate) fn report_loss(client: &Client, pod: &Pod, cause: &AttachmentError) {
    warn(client, pod, "LostInterface", format!("Stopping the pod's sandbox: {cause}"));
}

fn warn(client: &Client, pod: &Pod, reason: &str, message: String) {
    client.recorder().record(pod.object_ref(&()), EventType::Warning, reason, message);
}
