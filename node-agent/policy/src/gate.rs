//! Holds a pod back until its rules are in the kernel, and until the nodes of its peers know its addresses.
//!
//! # Reasons: Pods
//!
//! - `PolicyPeersTimeout`: The pod starts before all other nodes admit it, so its first connections may be dropped.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use kube::{Api, Resource, ResourceExt};
use litek8s_client::{Client, EventType, FIELD_MANAGER};
use litek8s_crds::policy::{ANNOTATION_FENCE, NodeRules};
use litek8s_kernel::{Conntrack, Netns};
use serde_json::json;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout, timeout_at};

use crate::Attachment;
use crate::compile::DropSites;

/// How long after the agent's start pods wait for a server's NodePolicy objects. Then the saved ones count.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a pod waits for its rules, or a runtime for the Pod. The kubelet tries again after that.
const RULES_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a pod waits for other nodes. It starts anyway after that: they only refuse it for longer.
const PEERS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a change of a running pod's link waits for its guard.
const ATTACHMENTS_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) type Attachments = Arc<[Attachment]>;

/// What the kernel has.
#[derive(Debug, Clone, Default)]
pub(crate) struct Applied {
    pub(crate) attachments: Attachments,
    /// `None` while they are unknown.
    pub(crate) rules: Option<Arc<NodeRules>>,
    /// Whether the rules are from the API and not from the checkpoint.
    pub(crate) is_listed: bool,
    pub(crate) sites: Arc<DropSites>,
}

/// Why a pod may not start yet. The message is for the pod's status.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GateError {
    /// The API did not return the Pod with this namespace and name.
    #[error("failed to read the Pod {0}: {1}")]
    Pod(String, String),
    /// The node has rules neither from a server nor from its checkpoint.
    #[error(
        "the pod has to wait for its network policies: the node has no saved copy, and has not received them \
         from a server. Check in the agent's log that the agent can reach a server"
    )]
    NotListed,
    /// The pod's rules were not in the kernel in time.
    #[error(
        "the node does not have the pod's network policies yet: is the policy controller running? See also \
         the agent's log"
    )]
    NoRules,
    /// The connections that an earlier pod had at these addresses are still tracked.
    #[error("failed to delete the connections of an earlier pod: {0}")]
    Conntrack(String),
}

/// The pod network's end of the [`Enforcer`](crate::Enforcer). Clones share it.
#[derive(Debug, Clone)]
pub struct Gate(Option<Arc<Shared>>);

#[derive(Debug)]
struct Shared {
    client: Client,
    attachments: watch::Sender<Option<Attachments>>,
    applied: watch::Receiver<Applied>,
    list_deadline: Instant,
    /// For deleting the connections that an earlier pod with the same addresses has left.
    conntrack: Conntrack,
}

impl Gate {
    /// The gate of a node that enforces nothing.
    pub(crate) const OPEN: Self = Self(None);

    pub(crate) fn new(
        client: Client,
        attachments: watch::Sender<Option<Attachments>>,
        applied: watch::Receiver<Applied>,
    ) -> Self {
        Self(Some(Arc::new(Shared {
            client,
            attachments,
            applied,
            list_deadline: Instant::now() + LIST_TIMEOUT,
            conntrack: Conntrack::default(),
        })))
    }

    /// Says which pods the agent has connected. Nothing is written to the kernel before the first call.
    pub fn set_attachments(&self, attachments: Vec<Attachment>) {
        let Some(shared) = &self.0 else { return };
        let attachments = Some(Attachments::from(attachments));
        shared.attachments.send_if_modified(|known| std::mem::replace(known, attachments) != *known);
    }

    /// Returns when the kernel has the attachments that were set last, or after a few seconds.
    pub async fn await_attachments(&self) {
        let Some(shared) = &self.0 else { return };
        let (current, mut applied) = (shared.attachments.borrow().clone(), shared.applied.clone());
        let is_current = |applied: &Applied| current.as_ref() == Some(&applied.attachments);
        drop(timeout(ATTACHMENTS_TIMEOUT, applied.wait_for(is_current)).await);
    }

    /// The Pod that a container runtime names. `None` if the API has none for this node, as with a static pod.
    ///
    /// # Errors
    /// When the API does not answer, so that it is unknown whether the pod needs rules.
    pub async fn find(
        &self,
        namespace: &str,
        name: &str,
        uid: Option<&str>,
    ) -> Result<Option<Pod>, GateError> {
        let Some(shared) = &self.0 else { return Ok(None) };
        let api = Api::<Pod>::namespaced(shared.client.kube(), namespace);
        let failed = |error: String| GateError::Pod(format!("{namespace}/{name}"), error);
        match timeout(RULES_TIMEOUT, api.get(name)).await.map_err(|elapsed| failed(elapsed.to_string()))? {
            Ok(pod) => Ok(Some(pod).filter(|pod| uid.is_none() || pod.metadata.uid.as_deref() == uid)),
            Err(kube::Error::Api(status)) if [403, 404].contains(&status.code) => Ok(None),
            Err(error) => Err(failed(error.to_string())),
        }
    }

    /// Returns once the pod that was just attached with these addresses may run its first process.
    ///
    /// # Errors
    /// When its rules are not in the kernel in time; the text is for the pod's status.
    pub async fn admit(&self, pod: Option<&Pod>, addresses: &[IpAddr]) -> Result<(), GateError> {
        let Some(shared) = &self.0 else { return Ok(()) };
        let rules = shared.wait_for_rules(pod, addresses).await?;
        let Some((pod, uid)) = pod.and_then(|pod| Some((pod, pod.metadata.uid.as_deref()?))) else {
            return Ok(());
        };
        if !rules.pods.contains_key(uid) {
            return Ok(());
        }
        let (owner, inherited) = (Arc::clone(shared), addresses.to_vec());
        let forgotten = spawn_blocking(move || owner.conntrack.forget(&Netns::current()?, &inherited));
        shared.wait_for_peers(pod, uid, addresses).await;
        let forgotten = forgotten.await.map_err(anyhow::Error::from).and_then(|forgotten| Ok(forgotten?));
        forgotten.map(drop).map_err(|error| GateError::Conntrack(error.to_string()))
    }
}

impl Shared {
    async fn wait_for_rules(
        &self,
        pod: Option<&Pod>,
        addresses: &[IpAddr],
    ) -> Result<Arc<NodeRules>, GateError> {
        let mut applied = self.applied.clone();
        let listed = async { drop(applied.wait_for(|applied| applied.is_listed).await) };
        let _ = timeout_at(self.list_deadline, self.client.unless_offline(listed)).await;
        let uid = pod.and_then(|pod| pod.metadata.uid.as_deref());
        let fenced = uid.filter(|_| pod.is_some_and(|pod| pod.annotations().contains_key(ANNOTATION_FENCE)));
        // The kernel may still have the link of the Pod's previous sandbox.
        let current = self.attachments.borrow().clone();
        let is_guarded = |pod: &Attachment| {
            pod.addresses == addresses
                && pod.uid.as_deref() == uid
                && current.as_ref().is_none_or(|current| current.contains(pod))
        };
        let is_loaded = |applied: &Applied| {
            applied.attachments.iter().any(is_guarded)
                && applied
                    .rules
                    .as_ref()
                    .is_some_and(|rules| fenced.is_none_or(|uid| rules.pods.contains_key(uid)))
        };
        let loaded = timeout(RULES_TIMEOUT, applied.wait_for(is_loaded)).await;
        loaded.ok().and_then(|loaded| loaded.ok()?.rules.clone()).ok_or_else(|| {
            if self.applied.borrow().is_listed { GateError::NoRules } else { GateError::NotListed }
        })
    }

    async fn wait_for_peers(&self, pod: &Pod, uid: &str, addresses: &[IpAddr]) {
        // A pod that no other node has as a peer is admitted before it has addresses.
        let is_admitted = |applied: &Applied| {
            let listed = applied.rules.as_ref().and_then(|rules| rules.pods.get(uid));
            !applied.is_listed
                || listed
                    .is_none_or(|pod| pod.admitted && pod.addresses.iter().all(|one| addresses.contains(one)))
        };
        let mut applied = self.applied.clone();
        if is_admitted(&applied.borrow()) {
            return;
        }
        let admission = async {
            self.publish(pod, addresses).await?;
            drop(applied.wait_for(is_admitted).await);
            Ok::<(), kube::Error>(())
        };
        let why = match timeout(PEERS_TIMEOUT, admission).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => format!("failed to publish the pod's addresses: {error}"),
            Err(_) => {
                format!(
                    "not all nodes that run the pod's allowed sources and destinations confirmed its \
                     addresses in {PEERS_TIMEOUT:?}"
                )
            }
        };
        let message = format!("{why}; the pod starts anyway, and its first connections may be dropped");
        self.client.recorder().record(pod.object_ref(&()), EventType::Warning, "PolicyPeersTimeout", message);
    }

    /// Writes the addresses into the pod's status ahead of its kubelet. The UID keeps them from a later pod of that name.
    async fn publish(&self, pod: &Pod, addresses: &[IpAddr]) -> kube::Result<()> {
        let all: Vec<_> = addresses.iter().map(|address| json!({"ip": address})).collect();
        let patch =
            json!({"metadata": {"uid": pod.uid()}, "status": {"podIP": addresses.first(), "podIPs": all}});
        let api = Api::<Pod>::namespaced(self.client.kube(), &pod.namespace().unwrap_or_default());
        let params = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
        api.patch_status(&pod.name_any(), &params, &Patch::Merge(patch)).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use litek8s_crds::policy::LocalPod;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pod_waits_for_its_port_and_a_fenced_one_also_for_its_rules() {
        let (client, _driver) = Client::new("n1");
        let (applied, applied_rx) = watch::channel(Applied::default());
        let gate = Gate::new(client, watch::Sender::new(None), applied_rx);
        let addresses = vec![IpAddr::from([10, 42, 0, 5])];
        let starts = async |annotations| {
            let pod = serde_json::from_value(json!({"metadata": {"uid": "u", "annotations": annotations}}))
                .unwrap();
            gate.0.as_ref().unwrap().wait_for_rules(Some(&pod), &addresses).await.is_ok()
        };
        let both = async || (starts(json!({})).await, starts(json!({ANNOTATION_FENCE: "1,0"})).await);
        let attachment = Attachment {
            uid: Some("u".to_owned()),
            link: "litek8s-5".to_owned(),
            wiring: None,
            mac: [0; 6],
            addresses: addresses.clone(),
            is_routed: true,
        };

        applied.send_modify(|applied| applied.rules = Some(Arc::default()));
        assert_eq!(both().await, (false, false), "the kernel lacks its port");
        applied.send_modify(|applied| (applied.attachments, applied.rules) = ([attachment].into(), None));
        assert_eq!(both().await, (false, false), "the saved rules are damaged");
        applied.send_modify(|applied| applied.rules = Some(Arc::default()));
        assert_eq!(both().await, (true, false));

        let (uid, name) = ("u".to_owned(), String::new());
        let pod =
            LocalPod { uid: uid.clone(), namespace: name.clone(), name, addresses: vec![], admitted: true };
        let rules = NodeRules { pods: [(uid, pod)].into(), ..NodeRules::default() };
        applied.send_modify(|applied| applied.rules = Some(Arc::new(rules)));
        assert_eq!(both().await, (true, true));
    }
}
