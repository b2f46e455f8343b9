//! Writes a decision to the API: guards first, then deletions, then creations, then statuses and Events. A failed write
//! does not stop the others, except for creations that need what could not be deleted. Each failed write is retried
//! with its own backoff.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use k8s_openapi::api::core::v1::{Node, Service};
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Api, Client, Resource, ResourceExt};
use litek8s_client::Recorder;
use litek8s_crds::other_load_balancer::IngressWrites;
use litek8s_crds::{
    PoolProbe, VipAddress, VipConfig, VipEndpoint, VipGuard, VipNetwork, VipNetworkStatus, names,
};
use litek8s_daemon::backoff::Backoff;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::metrics::VipMetrics;
use super::service_status::{self, Write};
use super::{finalizer, status};
use crate::runtime::brief;
use crate::vip::inputs::caches::Caches;
use crate::vip::inputs::{Freed, Inputs, Objects};
use crate::vip::placement::annotations::{self, Annotations};
use crate::vip::placement::changes::Occupied;
use crate::vip::placement::decision::{Action, Decision};
use crate::vip::placement::mdns::Names;
use crate::vip::placement::note::{self, Note};

/// How many requests are in flight at once: a third of the mutating requests that kube-apiserver handles at a time by
/// default. With fewer, many new VIPs would queue behind the agents' status updates of the first ones.
const CONCURRENCY: usize = 64;

/// How long to wait for the caches to show the writes.
const CACHE_TIMEOUT: Duration = Duration::from_secs(5);

/// What a write changed, for [`shown`]: the cache of VipAddresses has to reflect it before the next decision.
enum Written<'a> {
    Made { namespace: String, name: String, uid: String, note: &'a Note },
    Gone { namespace: String, name: String, uid: String },
    Released { namespace: String, name: String, uid: String },
    Nothing,
}

impl Written<'_> {
    /// The Event that the write causes.
    fn note(&self) -> Option<&Note> {
        match self {
            Self::Made { note, .. } => Some(note),
            Self::Gone { .. } | Self::Released { .. } | Self::Nothing => None,
        }
    }
}

/// The result of a status write: the `resourceVersion` of the cached object, if the API has another one now.
type StatusResult = Result<Option<String>, kube::Error>;

/// What the decision that is being carried out was based on.
pub(crate) struct Round<'a> {
    inputs: &'a Inputs,
    objects: &'a Objects,
    caches: &'a Caches,
    /// The Services of the shareable VIPs that stay on their nodes, by UID of the VipAddress.
    sharers: &'a BTreeMap<String, Vec<String>>,
    /// The addresses that nodes have to probe, by name of the VipNetwork.
    probes: &'a BTreeMap<String, PoolProbe>,
    names: &'a Names,
    /// The UIDs of the other VipAddresses that are annotated as shared.
    unshared: BTreeSet<&'a str>,
}

impl<'a> Round<'a> {
    pub(crate) fn new(
        inputs: &'a Inputs,
        sharers: &'a BTreeMap<String, Vec<String>>,
        probes: &'a BTreeMap<String, PoolProbe>,
        names: &'a Names,
        objects: &'a Objects,
        caches: &'a Caches,
    ) -> Self {
        let annotated = inputs.addresses.iter().filter(|address| address.shared_epoch.is_some());
        let unshared =
            annotated.map(|address| address.uid.as_str()).filter(|uid| !sharers.contains_key(*uid));
        Self { inputs, objects, caches, sharers, probes, names, unshared: unshared.collect() }
    }
}

/// Writes decisions; `manager` is the field manager of its writes.
pub(crate) struct Executor {
    client: Client,
    recorder: Recorder,
    pub(crate) manager: String,
    pub(crate) metrics: VipMetrics,
    /// The backoff of failed actions, and that of failed status writes.
    failed_actions: Backoff,
    failed_statuses: Backoff,
    /// The `resourceVersion` that each status write has outdated. While the cache still has it, the status there is
    /// not worth comparing with; the watch will report the new one.
    outdated: BTreeMap<String, String>,
    ingress_writes: IngressWrites,
}

impl Executor {
    pub(crate) fn new(client: Client, recorder: Recorder, manager: String, metrics: VipMetrics) -> Self {
        Self {
            client,
            recorder,
            manager,
            metrics,
            failed_actions: Backoff::default(),
            failed_statuses: Backoff::default(),
            outdated: BTreeMap::new(),
            ingress_writes: IngressWrites::default(),
        }
    }

    /// Carries out the decision, except for writes that are in backoff. Returns the time until the next retry, if one
    /// is pending.
    pub(crate) async fn execute(&mut self, decision: &Decision, round: &Round<'_>) -> Option<Duration> {
        let wanted: BTreeSet<String> = decision.actions.iter().map(ToString::to_string).collect();
        self.failed_actions.keep(|write| wanted.contains(write));
        let [guards, deletions, rest] = stages(&decision.actions);
        self.act_on(guards, round).await;
        let stay = self.act_on(deletions, round).await;
        let there = round.inputs.addresses.iter().filter(|address| stay.contains(&address.uid));
        let rest = free(rest, &Occupied::by(there));
        self.act_on(rest, round).await;
        self.statuses(decision, round).await;
        self.note(&decision.notes);
        let waits = [&self.failed_actions, &self.failed_statuses].map(|writes| writes.wait(Instant::now()));
        waits.into_iter().flatten().min()
    }

    /// Carries out these actions concurrently and waits until the caches show the result. Returns the UIDs of
    /// VipAddresses that should be gone but may still exist.
    async fn act_on(&mut self, actions: Vec<&Action>, round: &Round<'_>) -> BTreeSet<String> {
        let started = Instant::now();
        let (held, due): (Vec<&Action>, Vec<&Action>) =
            actions.into_iter().partition(|action| self.failed_actions.holds(&action.to_string(), started));
        let this = &*self;
        // Boxed, so that the compiler sees the whole as `Send`.
        let writes: Vec<BoxFuture<'_, Result<Written<'_>, ()>>> =
            due.iter().map(|action| this.act(action, round).boxed()).collect();
        // Results keep the order of the actions, so that Events about one Service can be joined.
        let done: Vec<Result<Written<'_>, ()>> = stream::iter(writes).buffered(CONCURRENCY).collect().await;
        let mut stay: BTreeSet<String> = held.into_iter().filter_map(goes).map(str::to_owned).collect();
        for (action, result) in due.iter().zip(&done) {
            self.failed_actions.note(&action.to_string(), result.is_ok(), Instant::now());
            if result.is_err() {
                stay.extend(goes(action).map(str::to_owned));
            }
        }
        self.metrics.failed(done.iter().filter(|result| result.is_err()).count());
        let written: Vec<Written<'_>> = done.into_iter().flatten().collect();
        self.note(written.iter().filter_map(Written::note));
        if tokio::time::timeout(CACHE_TIMEOUT, shown(round.caches, &written)).await.is_err() {
            tracing::warn!("the watch of VipAddresses lags behind the last writes, continuing");
        }
        stay
    }

    /// Counts the notes and records them as Events.
    fn note<'a>(&self, notes: impl IntoIterator<Item = &'a Note>) {
        let counted = notes.into_iter().inspect(|note| self.metrics.noted(note.kind));
        for note in note::together(counted) {
            note.record(&self.recorder);
        }
    }

    async fn act<'a>(&self, action: &'a Action, round: &Round<'_>) -> Result<Written<'a>, ()> {
        let result = match action {
            Action::Delete { namespace, name, uid, finalizers, next, .. } => {
                let kept = finalizers.as_deref();
                // Concurrently, so that neither request delays the other.
                let announce = async {
                    if let Some(node) = next {
                        self.announce_next(namespace, name, uid, node).await;
                    }
                };
                tokio::join!(self.delete(namespace, name, uid, kept, round), announce).0
            }
            Action::Release { namespace, name, uid, finalizers, .. } => {
                self.strip(namespace, name, uid, finalizers).await.map(|()| Written::Released {
                    namespace: namespace.clone(),
                    name: name.clone(),
                    uid: uid.clone(),
                })
            }
            Action::Create { address, note } => self.create(address, note).await,
            Action::Guard { node, pods } => self.guard(node, pods, round).await.map(|()| Written::Nothing),
            Action::Untaint { node, freed } => self.untaint(node, freed).await.map(|()| Written::Nothing),
            Action::Map { namespace, name, uid, endpoints, wanted } => {
                let api: Api<VipAddress> = Api::namespaced(self.client.clone(), namespace);
                let metadata = json!({ "namespace": namespace, "uid": uid });
                let mut status = json!({ "endpoints": endpoints });
                if let Some(wanted) = wanted {
                    status["wantedMove"] = json!(wanted);
                }
                self.apply(&api, name, metadata, status).await.map(|_| Written::Nothing)
            }
        };
        match result {
            Ok(written) => {
                tracing::info!("{action}");
                Ok(written)
            }
            Err(error) => {
                tracing::warn!(
                    error = brief(&error),
                    retry = true,
                    "failed to apply a change, retrying: {action}"
                );
                Err(())
            }
        }
    }

    /// Deletes the object with this UID. If it is gone or was replaced by another of its name, that is a success as
    /// well.
    async fn delete(
        &self,
        namespace: &str,
        name: &str,
        uid: &str,
        finalizers: Option<&[String]>,
        round: &Round<'_>,
    ) -> Result<Written<'static>, kube::Error> {
        if round.unshared.contains(uid) {
            // With the annotation, its node would keep the VIP and wait for a replacement.
            let metadata = json!({ "uid": uid, "annotations": { (names::ANNOTATION_SHARED_BY): null } });
            self.patch_metadata(namespace, name, metadata).await?;
        }
        if let Some(finalizers) = finalizers {
            self.strip(namespace, name, uid, finalizers).await?;
        }
        let api: Api<VipAddress> = Api::namespaced(self.client.clone(), namespace);
        let this = Preconditions { uid: Some(uid.to_owned()), ..Preconditions::default() };
        match api.delete(name, &DeleteParams::default().preconditions(this)).await {
            Ok(_) => {}
            Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => {}
            Err(error) => return Err(error),
        }
        Ok(Written::Gone { namespace: namespace.to_owned(), name: name.to_owned(), uid: uid.to_owned() })
    }

    /// Writes to the VipAddress which node gets the VIP next. This is only an optimisation: a node that misses it
    /// requests the address later.
    async fn announce_next(&self, namespace: &str, name: &str, uid: &str, node: &str) {
        let api: Api<VipAddress> = Api::namespaced(self.client.clone(), namespace);
        let parameters = PatchParams { field_manager: Some(self.manager.clone()), ..PatchParams::default() };
        // A merge patch, because a server-side apply would remove the list of pods that use the VIP until it is gone.
        let body = json!({ "metadata": { "uid": uid }, "status": { "nextNode": node } });
        if let Err(error) = api.patch_status(name, &parameters, &Patch::Merge(&body)).await {
            tracing::debug!(error = brief(&error), name, "the next node was not told");
        }
    }

    /// Reduces the finalizers of the object with this UID to these.
    async fn strip(
        &self,
        namespace: &str,
        name: &str,
        uid: &str,
        finalizers: &[String],
    ) -> Result<(), kube::Error> {
        self.patch_metadata(namespace, name, json!({ "uid": uid, "finalizers": finalizers })).await
    }

    /// Patches a VipAddress, unless it is gone or was replaced.
    async fn patch_metadata(&self, namespace: &str, name: &str, metadata: Value) -> Result<(), kube::Error> {
        let api: Api<VipAddress> = Api::namespaced(self.client.clone(), namespace);
        let parameters = PatchParams { field_manager: Some(self.manager.clone()), ..PatchParams::default() };
        let body = json!({ "metadata": metadata });
        match api.patch(name, &parameters, &Patch::Merge(&body)).await {
            Ok(_) => Ok(()),
            Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Creates, updates or deletes the VipGuard of a node.
    async fn guard(&self, node: &str, pods: &[VipEndpoint], round: &Round<'_>) -> Result<(), kube::Error> {
        let api: Api<VipGuard> = Api::all(self.client.clone());
        let annotations = round.inputs.kubelet_guards.wanted.get(node).cloned().unwrap_or_default();
        if pods.is_empty() && annotations.is_empty() {
            return match api.delete(node, &DeleteParams::default()).await {
                Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
                other => other.map(drop),
            };
        }
        let object = json!({
            "apiVersion": VipGuard::api_version(&()), "kind": VipGuard::kind(&()),
            "metadata": {"name": node, "labels": {(names::LABEL_MANAGED_BY): self.manager}, "annotations": annotations},
            "spec": {"count": pods.len(), "pods": pods},
        });
        let parameters = PatchParams::apply(&self.manager).force();
        api.patch(node, &parameters, &Patch::Apply(&object)).await.map(drop)
    }

    /// Reduces the taints of a node to these, unless the Node has changed since they were read.
    async fn untaint(&self, node: &str, freed: &Freed) -> Result<(), kube::Error> {
        let api: Api<Node> = Api::all(self.client.clone());
        let body = json!({
            "metadata": { "resourceVersion": freed.version },
            "spec": { "taints": freed.taints },
        });
        match api.patch(node, &PatchParams::default(), &Patch::Merge(&body)).await {
            Ok(_) => Ok(()),
            // The Node changed or is gone: the watch will report it.
            Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Creates a VipAddress. If one of its name exists already, the watch will report it.
    async fn create<'a>(&self, address: &VipAddress, note: &'a Note) -> Result<Written<'a>, kube::Error> {
        let namespace = address.namespace().unwrap_or_default();
        let api: Api<VipAddress> = Api::namespaced(self.client.clone(), &namespace);
        let parameters = PostParams { field_manager: Some(self.manager.clone()), ..PostParams::default() };
        match api.create(&parameters, address).await {
            Ok(made) => {
                let uid = made.uid().unwrap_or_default();
                Ok(Written::Made { namespace, name: made.name_any(), uid, note })
            }
            Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(Written::Nothing),
            Err(error) => Err(error),
        }
    }

    /// Writes the statuses that differ from the present ones.
    async fn statuses(&mut self, decision: &Decision, round: &Round<'_>) {
        let (objects, now) = (round.objects, round.inputs.now);
        let services = service_status::writes(&decision.services, objects, &mut self.ingress_writes, now);
        let this = &*self;
        let mut writes: Vec<(String, BoxFuture<'_, StatusResult>)> = Vec::new();
        if let (Some(config), Some(report)) = (objects.config(), &decision.config) {
            let before = config.status.clone().unwrap_or_default();
            let wanted = status::config(report, &before, now);
            if wanted != before {
                let api: Api<VipConfig> = Api::all(this.client.clone());
                let cached = config.resource_version();
                writes.push(this.status(api, config.name_any(), cached, json!({}), json!(wanted)));
            }
        }
        for report in &decision.networks {
            let network = objects.networks.iter().find(|network| network.name_any() == report.name);
            let before = network.and_then(|network| network.status.clone()).unwrap_or_default();
            let wanted = VipNetworkStatus {
                detected: round.inputs.network(&report.name).and_then(|one| one.detected().cloned()),
                probe: round.probes.get(&report.name).cloned(),
                allocations: decision.memory.allocations.status(&report.name),
                ..status::network(report, &before, now)
            };
            if wanted != before {
                let api: Api<VipNetwork> = Api::all(this.client.clone());
                let cached = network.and_then(|network| network.metadata.resource_version.clone());
                writes.push(this.status(api, report.name.clone(), cached, json!({}), json!(wanted)));
            }
        }
        let mut ingresses = BTreeMap::new();
        for Write { service, metadata, status, ingress } in services {
            let api: Api<Service> =
                Api::namespaced(this.client.clone(), &service.namespace().unwrap_or_default());
            let (what, write) =
                this.status(api, service.name_any(), service.resource_version(), metadata, status);
            ingresses.extend(ingress.map(|ingress| (what.clone(), (service, ingress))));
            writes.push((what, write));
        }
        for address in objects.addresses.iter().filter(|one| finalizer::is_missing(one, &this.manager)) {
            let namespace = address.namespace().unwrap_or_default();
            let what = format!("the finalizer of VipAddress {namespace}/{}", address.name_any());
            let restored = finalizer::restore(this.client.clone(), &this.manager, address);
            writes.push((what, restored.map(|result| result.map(|()| None)).boxed()));
        }
        let by_uid = BTreeMap::from_iter(round.inputs.services.iter().map(|one| (one.uid.as_str(), one)));
        writes.extend(objects.addresses.iter().filter_map(|address| {
            let sharers = round.sharers.get(address.metadata.uid.as_ref()?).map(Vec::as_slice);
            this.annotate(
                address,
                &annotations::outdated(round.inputs, &by_uid, address, sharers, round.names),
            )
        }));
        let wanted: BTreeSet<String> = writes.iter().map(|(what, _)| what.clone()).collect();
        let started = Instant::now();
        let due = writes.into_iter().filter(|(what, _)| !this.failed_statuses.holds(what, started));
        let results = due.map(|(what, write)| async { (what, write.await) }.boxed());
        let results: Vec<BoxFuture<'_, (String, StatusResult)>> = results.collect();
        let results: Vec<(String, StatusResult)> =
            stream::iter(results).buffer_unordered(CONCURRENCY).collect().await;
        self.failed_statuses.keep(|what| wanted.contains(what));
        self.outdated.retain(|what, _| wanted.contains(what));
        for (what, result) in &results {
            if let Ok(Some(version)) = result {
                let is_new = self.outdated.insert(what.clone(), version.clone()).as_ref() != Some(version);
                if let Some((service, ingress)) = ingresses.remove(what).filter(|_| is_new) {
                    self.ingress_writes.record(service, ingress, now);
                }
            }
            self.failed_statuses.note(what, result.is_ok(), Instant::now());
            if let Err(error) = result {
                tracing::warn!(error = brief(error), retry = true, "failed to write {what}, retrying");
            }
        }
        self.metrics.failed(results.iter().filter(|(_, result)| result.is_err()).count());
    }

    /// A pending status write and its description, by which its backoff is kept. `cached` is the `resourceVersion` that
    /// the status was compared with; nothing is written if an earlier write has outdated it.
    fn status<'a, K>(
        &'a self,
        api: Api<K>,
        name: String,
        cached: Option<String>,
        metadata: Value,
        status: Value,
    ) -> (String, BoxFuture<'a, StatusResult>)
    where
        K: Resource<DynamicType = ()> + Clone + DeserializeOwned + std::fmt::Debug + 'static,
    {
        let namespace = metadata["namespace"].as_str().map(|namespace| format!("{namespace}/"));
        let what = format!("the status of {} {}{name}", K::kind(&()), namespace.unwrap_or_default());
        let behind = cached.is_some() && self.outdated.get(&what) == cached.as_ref();
        let write = async move {
            if behind {
                return Ok(cached);
            }
            let written = self.apply(&api, &name, metadata, status).await;
            // A write that changed nothing causes no event to wait for.
            written.map(|version| if version.is_some() && version != cached { cached } else { None })
        };
        (what, write.boxed())
    }

    /// The pending write of a VipAddress's annotations, if they are outdated; see [`Self::status`].
    fn annotate<'a>(
        &'a self,
        address: &VipAddress,
        changed: &Annotations,
    ) -> Option<(String, BoxFuture<'a, StatusResult>)> {
        if changed.is_empty() {
            return None;
        }
        let (namespace, name, cached) =
            (address.namespace()?, address.name_any(), address.resource_version());
        let what = format!("the metadata of VipAddress {namespace}/{name}");
        let behind = cached.is_some() && self.outdated.get(&what) == cached.as_ref();
        let body = json!({ "metadata": { "uid": address.uid(), "annotations": changed } });
        let api: Api<VipAddress> = Api::namespaced(self.client.clone(), &namespace);
        let parameters = PatchParams { field_manager: Some(self.manager.clone()), ..PatchParams::default() };
        let write = async move {
            if behind {
                return Ok(cached);
            }
            match api.patch(&name, &parameters, &Patch::Merge(&body)).await {
                Ok(written) => {
                    Ok(cached.filter(|cached| written.metadata.resource_version.as_ref() != Some(cached)))
                }
                Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => Ok(None),
                Err(error) => Err(error),
            }
        };
        Some((what, write.boxed()))
    }

    /// Server-side apply of a status. Returns the object's `resourceVersion` after it, unless the object is gone.
    async fn apply<K>(
        &self,
        api: &Api<K>,
        name: &str,
        metadata: Value,
        status: Value,
    ) -> Result<Option<String>, kube::Error>
    where
        K: Resource<DynamicType = ()> + Clone + DeserializeOwned + std::fmt::Debug,
    {
        let mut object = json!({
            "apiVersion": K::api_version(&()),
            "kind": K::kind(&()),
            "metadata": metadata,
            "status": status,
        });
        object["metadata"]["name"] = json!(name);
        let parameters = PatchParams::apply(&self.manager).force();
        match api.patch_status(name, &parameters, &Patch::Apply(&object)).await {
            Ok(written) => Ok(written.resource_version()),
            // The object was deleted or replaced by another one of its name: the watch will report it.
            Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// The actions by stage. The stages are carried out in order: a pod is guarded before it loses its VIP, and a
/// VipAddress is created after the one it replaces is gone.
fn stages(actions: &[Action]) -> [Vec<&Action>; 3] {
    let mut stages = [const { Vec::new() }; 3];
    for action in actions {
        let stage = match action {
            Action::Guard { .. } => 0,
            Action::Delete { .. } | Action::Release { .. } => 1,
            Action::Create { .. } | Action::Map { .. } | Action::Untaint { .. } => 2,
        };
        stages[stage].push(action);
    }
    stages
}

/// The UID of the VipAddress that an action removes.
fn goes(action: &Action) -> Option<&str> {
    match action {
        Action::Delete { uid, .. } | Action::Release { uid, .. } => Some(uid),
        Action::Create { .. } | Action::Guard { .. } | Action::Map { .. } | Action::Untaint { .. } => None,
    }
}

/// Those actions that do not conflict with a VipAddress that still exists.
fn free<'a>(mut actions: Vec<&'a Action>, occupied: &Occupied<'_>) -> Vec<&'a Action> {
    actions.retain(|action| match action {
        Action::Create { address, .. } => !occupied.stops(address),
        Action::Delete { .. }
        | Action::Release { .. }
        | Action::Guard { .. }
        | Action::Map { .. }
        | Action::Untaint { .. } => true,
    });
    actions
}

/// Returns once the cache reflects the writes.
async fn shown(caches: &Caches, written: &[Written<'_>]) {
    for write in written {
        loop {
            let done = match write {
                Written::Nothing => true,
                Written::Made { namespace, name, uid, .. } => {
                    caches.address(namespace, name).is_some_and(|address| address.uid().as_ref() == Some(uid))
                }
                Written::Released { namespace, name, uid } => {
                    caches.address(namespace, name).is_none_or(|address| address.uid().as_ref() != Some(uid))
                }
                Written::Gone { namespace, name, uid } => {
                    caches.address(namespace, name).is_none_or(|address| {
                        address.uid().as_ref() != Some(uid) || address.metadata.deletion_timestamp.is_some()
                    })
                }
            };
            if done {
                break;
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vip::fixture::{address, decide, inputs, service};
    use crate::vip::inputs::Address;
    use crate::vip::placement::memory::Memory;

    #[test]
    fn a_pod_is_guarded_before_it_loses_its_vip_and_a_place_is_free_before_it_is_taken() {
        let (namespace, name, uid) = ("default".to_owned(), "web-1".to_owned(), "u".to_owned());
        let release = Action::Release { namespace, name, uid, finalizers: Vec::new(), why: String::new() };
        let guard = Action::Guard { node: "a".into(), pods: Vec::new() };
        let mut inputs = inputs();
        inputs.services = vec![service("web", &["203.0.113.10"], &[("a", 1)])];
        let mut actions = decide(&inputs, &Memory::default()).actions;
        actions.extend([release.clone(), guard.clone()]);
        let [first, second, third] = stages(&actions);
        assert_eq!((first, second), (vec![&guard], vec![&release]));
        assert!(matches!(third.as_slice(), [Action::Create { .. }]), "{third:?}");
    }

    #[test]
    fn what_cannot_be_deleted_holds_back_only_what_needs_its_place() {
        let mut inputs = inputs();
        inputs.services = vec![service("web", &["203.0.113.10", "203.0.113.11"], &[("a", 1), ("b", 1)])];
        let decision = decide(&inputs, &Memory::default());
        let all: Vec<&Action> = decision.actions.iter().collect();
        let made = |there: &[Address]| -> Vec<String> {
            let made = free(all.clone(), &Occupied::by(there.iter())).into_iter().map(ToString::to_string);
            made.map(|text| text.split(" mark").next().unwrap_or_default().to_owned()).collect()
        };
        let both = [
            "create default/web-1 on a: 203.0.113.10/24".to_owned(),
            "create default/web-2 on b: 203.0.113.11/24".to_owned(),
        ];
        assert_eq!(made(&[]), both);
        assert_eq!(made(&[address("other", 9, "203.0.113.10", "c")]), both[1..], "its address");
        assert_eq!(made(&[address("web", 1, "203.0.113.99", "c")]), both[1..], "its name");
        assert_eq!(made(&[address("other", 1, "203.0.113.99", "a")]), both[1..], "its mark on the node");
        assert_eq!(made(&[address("other", 9, "203.0.113.11", "c")]), both[..1]);
    }
}
