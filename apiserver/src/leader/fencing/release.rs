//! The writes of a release. Each has the resourceVersion or the UID that the sync saw as its precondition.
//!
//! # Reasons: Pods
//!
//! - `ReleasedByFence`: The fenced pod of a failed node was deleted, so that it is replaced.

use std::collections::BTreeSet;
use std::sync::Arc;

use litek8s_machinery::object::condition::{self, Condition};
use litek8s_machinery::status::Status;
use litek8s_protocol::fence::ANNOTATION_RELEASED;
use litek8s_store::{GroupResource, Object, ObjectKey, View};
use serde_json::Value;

use super::super::controller::{Context, Outcome};
use super::value;
use crate::api::Api;
use crate::api::registry::Served;
use crate::endpoints::internal::{CONTROLLER_MANAGER, Internal, controller_user};
use crate::events::{EventWriter, NewEvent};
use crate::request::UserInfo;

/// The ServiceAccount that ends the pods of failed nodes in kube-controller-manager.
const ACCOUNT: &str = "node-controller";
const REASON: &str = "ReleasedByFence";
const MESSAGE: &str = "The pod's node is unreachable and its fencing lease has expired, so the pod \
                       and its volumes were released from the node";

pub(super) struct Writer {
    api: Arc<Api>,
    term: u64,
    user: UserInfo,
    view: View,
    events: Arc<EventWriter>,
}

impl Writer {
    pub(super) fn new(cx: &Context<'_>, events: Arc<EventWriter>) -> Self {
        Self {
            api: cx.api.clone(),
            term: cx.term,
            user: controller_user(ACCOUNT),
            view: cx.view.clone(),
            events,
        }
    }

    /// Lists the released pods in their node's Lease, unless the node has renewed it meanwhile.
    pub(super) async fn commit(self, mut lease: Value, uids: Vec<String>) -> Outcome {
        lease["metadata"]["annotations"][ANNOTATION_RELEASED] = uids.join(",").into();
        let write =
            async { self.client().update(&self.served("coordination.k8s.io", "leases")?, "", lease).await };
        Outcome::of_update(write.await)
    }

    /// Does what the silent node cannot. The pods go last, because nothing else tells which volumes were theirs.
    pub(super) async fn finish(
        self,
        silent_node: Option<Value>,
        released: Vec<Arc<Object>>,
        others: Vec<Arc<Object>>,
    ) -> Outcome {
        if let Some(node) = silent_node {
            let unused =
                &self.volumes(&released) - &self.volumes(others.iter().filter(|pod| !has_ended(&value(pod))));
            let outcome = Outcome::of_update(self.free_volumes(node, &unused).await);
            if outcome != Outcome::Done {
                return outcome;
            }
        }
        let mut outcome = Outcome::Done;
        for pod in &released {
            outcome = outcome.worse(Outcome::of_update(self.end(pod).await));
        }
        outcome
    }

    /// Takes volumes out of `volumesInUse`. The attach controller then detaches them as if they were unmounted.
    async fn free_volumes(&self, mut node: Value, unused: &BTreeSet<String>) -> Result<(), Status> {
        let Some(in_use) = node["status"]["volumesInUse"].as_array_mut() else { return Ok(()) };
        if in_use.extract_if(.., |name| name.as_str().is_some_and(|name| unused.contains(name))).count() == 0
        {
            return Ok(());
        }
        self.client().update(&self.served("", "nodes")?, "status", node).await
    }

    /// As the pod garbage collector ends a pod whose node is out of service.
    async fn end(&self, pod: &Arc<Object>) -> Result<(), Status> {
        let pods = self.served("", "pods")?;
        let mut failed = pods.value(pod)?;
        if !has_ended(&failed) {
            let why = Condition { ty: "DisruptionTarget", status: "True", reason: REASON, message: MESSAGE };
            failed["status"]["phase"] = "Failed".into();
            condition::set(&mut failed["status"], &why, self.api.clock.now());
            self.client().update(&pods, "status", failed).await?;
            let event = NewEvent {
                component: ACCOUNT,
                api_version: "v1",
                kind: "Pod",
                type_: "Warning",
                reason: REASON,
                message: MESSAGE,
            };
            self.events.record(&self.client(), pod, event).await;
        }
        self.client().delete(&pods, pod, "", true).await
    }

    /// The CSI volumes of pods, named as in a Node's status.
    fn volumes<'a>(&self, pods: impl IntoIterator<Item = &'a Arc<Object>>) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for pod in pods {
            let stored = value(pod);
            let volumes = stored["spec"]["volumes"].as_array().into_iter().flatten();
            names.extend(volumes.filter_map(|volume| self.unique_name(&pod.key, volume)));
        }
        names
    }

    fn unique_name(&self, pod: &ObjectKey, volume: &Value) -> Option<String> {
        let get = |plural, namespace: &str, name: &str| {
            self.view
                .get(&ObjectKey::new(GroupResource::new("", plural), namespace, name))
                .map(|found| value(found))
        };
        let claim = match volume["ephemeral"].is_object() {
            true => format!("{}-{}", pod.name, volume["name"].as_str()?),
            false => volume["persistentVolumeClaim"]["claimName"].as_str()?.to_owned(),
        };
        let claim = get("persistentvolumeclaims", &pod.namespace, &claim)?;
        let csi = &get("persistentvolumes", "", claim["spec"]["volumeName"].as_str()?)?["spec"]["csi"];
        Some(format!("kubernetes.io/csi/{}^{}", csi["driver"].as_str()?, csi["volumeHandle"].as_str()?))
    }

    fn client(&self) -> Internal<'_> {
        Internal { api: &self.api, user: &self.user, manager: CONTROLLER_MANAGER, term: self.term }
    }

    fn served(&self, group: &str, plural: &str) -> Result<Arc<Served>, Status> {
        self.api.registry.get(group, "v1", plural).ok_or_else(Status::unknown_resource)
    }
}

fn has_ended(pod: &Value) -> bool {
    matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"))
}
