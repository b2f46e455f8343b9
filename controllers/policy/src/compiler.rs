//! The incremental compiler: objects in, writes of NodePolicy objects out.
//!
//! A policy is lowered once (`lower`) and names sets. The `index` keeps their members, `policies` passes changes on to
//! the nodes concerned, `view` renders what is stale, and the `ledger` compares that with what is stored. What a node
//! should have follows from the objects alone, not from the order in which they came.

mod index;
mod ledger;
mod lower;
mod parts;
mod pods;
mod policies;
mod ranges;
mod shards;
mod view;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Namespace, Node, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use litek8s_crds::policy::{ClusterNetworkPolicy, Fence, Id, NodePolicy, PolicyRef};

use crate::api_service::{self, ApiService};
use crate::{domain_names, objects};
use index::{Endpoint, Index, Key, NO_NAMESPACE};
pub use ledger::Write;
use lower::Lowered;
use parts::Part;
use pods::{Pods, Record};
use policies::Compiled;
pub use policies::PolicyStatus;
use view::{OwnPod, View};

/// Compiles policies for all nodes.
///
/// Its caller passes on every event of its watches, and once all of them are synced does what [`plan`](Self::plan) says
/// for each node of [`take_dirty`](Self::take_dirty). The `remove_` methods read only an object's metadata.
#[derive(Debug, Default)]
pub struct Compiler {
    /// Counts the changes of the input.
    clock: u64,
    index: Index,
    pods: Pods,
    policies: BTreeMap<PolicyRef, Compiled>,
    /// How far the watches of policies have come.
    seen: Fence,
    /// The policies that have each set as their subjects.
    subjects: BTreeMap<Id, BTreeSet<PolicyRef>>,
    /// The nodes that have each set as peers.
    readers: BTreeMap<Id, BTreeSet<String>>,
    views: BTreeMap<String, View>,
    ready: BTreeSet<String>,
    api_service: ApiService,
    /// The nodes that choose the server for the Service `kubernetes` themselves.
    redirecting: BTreeSet<String>,
    /// The nodes that cannot enforce domain names, and why.
    without_domain_names: BTreeMap<String, &'static str>,
    /// The pods of each node that are not admitted yet.
    waiting: BTreeMap<String, Vec<Key>>,
    dirty: BTreeSet<String>,
    status_changes: BTreeSet<PolicyRef>,
}

impl Compiler {
    /// A compiler that knows no object.
    pub fn new() -> Compiler {
        Compiler::default()
    }

    /// A pod was created or changed.
    pub fn set_pod(&mut self, pod: &Pod) {
        self.put_pod(&key(&pod.metadata), Record::of(pod));
    }

    /// A pod was deleted.
    pub fn remove_pod(&mut self, pod: &Pod) {
        self.put_pod(&key(&pod.metadata), None);
    }

    /// A namespace was created or changed.
    pub fn set_namespace(&mut self, namespace: &Namespace) {
        let labels = namespace.metadata.labels.clone().unwrap_or_default();
        self.change(|this| this.index.set_namespace(objects::name(&namespace.metadata), Some(&labels)));
        self.lift_fences();
    }

    /// A namespace was deleted.
    pub fn remove_namespace(&mut self, namespace: &Namespace) {
        self.change(|this| this.index.set_namespace(objects::name(&namespace.metadata), None));
    }

    /// A node was created or changed.
    pub fn set_node(&mut self, node: &Node) {
        let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let is_ready = conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True");
        // A litek8s server taints a silent node while it is still ready. Stand-ins must not wait for it.
        let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
        let is_ready = is_ready && !taints.any(|taint| taint.key == "node.kubernetes.io/unreachable");
        let labels = node.metadata.labels.clone().unwrap_or_default();
        let endpoint =
            Endpoint { labels, addresses: objects::node_peer_addresses(node), ..Endpoint::default() };
        self.put_node(objects::name(&node.metadata), Some(endpoint), is_ready);
        self.set_redirecting(objects::name(&node.metadata), api_service::is_redirected_by(node));
        self.set_domain_name_obstacle(objects::name(&node.metadata), domain_names::obstacle(node));
    }

    /// A node was deleted.
    pub fn remove_node(&mut self, node: &Node) {
        self.put_node(objects::name(&node.metadata), None, false);
        self.set_redirecting(objects::name(&node.metadata), false);
        self.set_domain_name_obstacle(objects::name(&node.metadata), None);
    }

    /// The Service `kube-system/kube-dns` changed. If it has no selector, its addresses count as those of CoreDNS.
    pub fn set_dns_service(&mut self, service: Option<&Service>) {
        let addresses = objects::dns_addresses(service);
        let (labels, ports) = (objects::dns_labels(), objects::dns_ports());
        let endpoint =
            (!addresses.is_empty()).then(|| Endpoint { labels, addresses, ports, ..Endpoint::default() });
        // No pod has an empty name.
        self.change(|this| {
            this.index.set_endpoint(&(objects::DNS_NAMESPACE.to_owned(), String::new()), endpoint)
        });
    }

    /// The Service `default/kubernetes` changed.
    pub fn set_api_service(&mut self, service: Option<&Service>) {
        let frontends = service.map(api_service::frontends).unwrap_or_default();
        self.put_api_service(ApiService { frontends, ..self.api_service.clone() });
    }

    /// The EndpointSlice `default/kubernetes` changed.
    pub fn set_api_endpoints(&mut self, slice: Option<&EndpointSlice>) {
        let endpoints = slice.map(api_service::endpoints).unwrap_or_default();
        self.put_api_service(ApiService { endpoints, ..self.api_service.clone() });
    }

    /// A NetworkPolicy was created or changed.
    pub fn set_policy(&mut self, policy: &NetworkPolicy) {
        self.policy_event(&policy.metadata, Some(lower::policy(policy)));
    }

    /// A NetworkPolicy was deleted.
    pub fn remove_policy(&mut self, policy: &NetworkPolicy) {
        self.policy_event(&policy.metadata, None);
    }

    /// A ClusterNetworkPolicy was created or changed.
    pub fn set_cluster_policy(&mut self, policy: &ClusterNetworkPolicy) {
        self.policy_event(&policy.metadata, Some(lower::cluster_policy(policy)));
    }

    /// A ClusterNetworkPolicy was deleted.
    pub fn remove_cluster_policy(&mut self, policy: &ClusterNetworkPolicy) {
        self.policy_event(&policy.metadata, None);
    }

    /// A policy of either kind could not be decoded. A NetworkPolicy then isolates its whole namespace.
    pub fn set_unreadable_policy(&mut self, meta: &ObjectMeta, why: &str) {
        self.policy_event(meta, Some(lower::unreadable(meta, why)));
    }

    /// A NodePolicy was seen in a watch or in the answer to a write. An older version than the known one is ignored.
    pub fn set_stored(&mut self, object: &NodePolicy) {
        self.with_view(&object.spec.node, |view| {
            if view.ledger.set_stored(object) {
                // An earlier compiler's admission holds.
                let admitted = object.spec.pods.iter().filter(|pod| pod.admitted);
                view.admitted.extend(admitted.map(|pod| pod.uid.clone()));
            }
        });
        self.dirty.insert(object.spec.node.clone());
    }

    /// A watch reported that a NodePolicy was deleted.
    pub fn remove_stored(&mut self, object: &NodePolicy) {
        let (name, revision) = (objects::name(&object.metadata), objects::revision(&object.metadata));
        self.view(&object.spec.node).ledger.remove_stored(name, revision);
        self.dirty.insert(object.spec.node.clone());
    }

    /// A write showed that a NodePolicy of `node` does not exist any more.
    pub fn deleted(&mut self, node: &str, name: &str) {
        self.view(node).ledger.remove_stored(name, 0);
        self.dirty.insert(node.to_owned());
    }

    /// The nodes whose plan may have changed since the last call. A plan can make other nodes dirty.
    pub fn take_dirty(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.dirty)
    }

    /// The writes that give a node what it should have; none if it has. They may be sent in any order, but the node's next
    /// plan must wait for their results.
    pub fn plan(&mut self, node: &str) -> Vec<Write> {
        self.refresh(node);
        let (clock, awaited) = (self.clock, self.is_awaited(node));
        let writes = self.with_view(node, |view| view.ledger.plan(node, clock, awaited));
        // A live node keeps its serial: a late event of a deleted object must not acknowledge a new change.
        let is_unused = |view: &View| view.pods.is_empty() && view.ledger.is_empty();
        if !self.ready.contains(node) && self.views.get(node).is_some_and(is_unused) {
            self.views.remove(node);
        }
        writes
    }

    /// The UIDs of the pods that no node gets yet, because a policy or namespace from before them has not been seen.
    pub fn held(&self) -> Vec<String> {
        self.pods.held.iter().filter_map(|key| Some(self.pods.get(key)?.endpoint.uid.clone())).collect()
    }

    /// Stops holding a pod. What it waits for never comes if that was deleted before a watch listed it.
    pub fn release(&mut self, uid: &str) {
        self.release_where(|_, _, record| record.endpoint.uid == uid);
    }

    /// The policies whose [`status`](Self::status) may have changed since the last call.
    pub fn take_status_changes(&mut self) -> BTreeSet<PolicyRef> {
        std::mem::take(&mut self.status_changes)
    }

    /// Makes one change of the input, and passes it on.
    fn change(&mut self, change: impl FnOnce(&mut Compiler)) {
        self.clock += 1;
        change(self);
        self.propagate();
    }

    fn put_pod(&mut self, key: &Key, record: Option<Record>) {
        let known = self.pods.get(key);
        if known == record.as_ref() {
            return;
        }
        let is_new = known.map(|old| &old.endpoint.uid) != record.as_ref().map(|new| &new.endpoint.uid);
        if record.as_ref().is_none_or(|record| self.has_passed_fence(key, record)) {
            self.pods.held.remove(key);
        } else if is_new {
            self.pods.held.insert(key.clone());
        }
        self.change(|this| {
            for affected in this.pods.set(key, record) {
                this.publish(&affected);
            }
        });
    }

    /// Brings the index and the pod's node up to date with its record.
    fn publish(&mut self, key: &Key) {
        if let Some(node) = self.index.endpoint(key).map(|(old, _)| old.node.clone()) {
            self.view(&node).pods.remove(key);
            self.invalidate(&node, Part::Pods);
        }
        let endpoint = self.pods.endpoint(key);
        if let Some(Endpoint { node, .. }) = &endpoint {
            let clock = self.clock;
            self.view(node).pods.insert(key.clone(), OwnPod::changed_at(clock));
            self.invalidate(node, Part::Pods);
        }
        self.index.set_endpoint(key, endpoint);
    }

    fn put_node(&mut self, name: &str, endpoint: Option<Endpoint>, is_ready: bool) {
        self.change(|this| this.index.set_endpoint(&(NO_NAMESPACE.to_owned(), name.to_owned()), endpoint));
        if is_ready {
            self.ready.insert(name.to_owned());
        } else if self.ready.remove(name) {
            self.dirty.insert(name.to_owned());
            self.admit_waiting();
        }
    }

    fn set_redirecting(&mut self, node: &str, redirects: bool) {
        let is_changed =
            if redirects { self.redirecting.insert(node.to_owned()) } else { self.redirecting.remove(node) };
        if is_changed {
            self.invalidate_api_service(node);
        }
    }

    fn put_api_service(&mut self, new: ApiService) {
        if std::mem::replace(&mut self.api_service, new) != self.api_service {
            self.redirecting.clone().iter().for_each(|node| self.invalidate_api_service(node));
        }
    }

    /// The Service's sets are in the same part as the policies, so a node saves them together.
    fn invalidate_api_service(&mut self, node: &str) {
        if self.views.get(node).is_some_and(|view| !view.policies.is_empty()) {
            self.invalidate(node, Part::Policies);
        }
    }

    fn policy_event(&mut self, meta: &ObjectMeta, lowered: Option<Lowered>) {
        let source = objects::policy_ref(meta);
        let seen =
            if source.namespace.is_some() { &mut self.seen.namespaced } else { &mut self.seen.cluster };
        *seen = objects::revision(meta).max(*seen);
        self.change(|this| match lowered {
            Some(lowered) => this.put_policy(lowered, meta.generation.unwrap_or(0)),
            None => this.drop_policy(&source),
        });
        self.lift_fences();
    }

    fn has_passed_fence(&self, key: &Key, record: &Record) -> bool {
        let Some(fence) = record.fence.filter(|_| record.is_pending) else { return true };
        fence.namespaced <= self.seen.namespaced
            && fence.cluster <= self.seen.cluster
            && self.index.has_namespace(&key.0)
    }

    fn lift_fences(&mut self) {
        self.release_where(Compiler::has_passed_fence);
    }

    fn release_where(&mut self, is_free: impl Fn(&Compiler, &Key, &Record) -> bool) {
        let free = |key: &&Key| self.pods.get(key).is_some_and(|record| is_free(self, key, record));
        for key in self.pods.held.iter().filter(free).cloned().collect::<Vec<_>>() {
            self.pods.held.remove(&key);
            self.change(|this| this.publish(&key));
        }
    }

    /// Lets `act` change a node's ledger, and draws the consequences of what the node has loaded by then.
    fn with_view<T>(&mut self, node: &str, act: impl FnOnce(&mut View) -> T) -> T {
        let view = self.views.entry(node.to_owned()).or_default();
        let progress =
            |view: &View| (view.ledger.loaded(), view.ledger.is_silent(), view.ledger.error().cloned());
        let before = progress(view);
        let result = act(view);
        if progress(view) != before {
            let unsettled = view.policies.iter().filter(|(_, since)| **since > before.0);
            self.status_changes.extend(unsettled.map(|(source, _)| source.clone()));
            self.admit_waiting();
        }
        result
    }

    fn view(&mut self, node: &str) -> &mut View {
        self.views.entry(node.to_owned()).or_default()
    }

    fn invalidate(&mut self, node: &str, part: Part) {
        self.view(node).stale.insert(part);
        self.dirty.insert(node.to_owned());
    }
}

fn key(meta: &ObjectMeta) -> Key {
    (objects::namespace(meta).to_owned(), objects::name(meta).to_owned())
}
