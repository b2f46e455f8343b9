//! A harness for the controllers' decisions: a real store without a server, and a clock that only moves when a test
//! moves it.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use litek8s_machinery::object::metadata;
use litek8s_machinery::resource::{self, Resource};
use litek8s_machinery::{decode, defaults};
use litek8s_store::{Command, Entry, Object, ObjectKey, Outcome, Precondition, Revision, Store, View};
use serde_json::{Value, json};

use crate::{
    Action, CONTROLLERS, Decision, Discovery, Facts, Failure, Index, Kind, TokenSigner, failover, placement,
    read,
};

/// The delay before a key whose write was refused is synced again.
const RETRY: SignedDuration = SignedDuration::from_millis(100);

/// The built-in resources, and a signer of tokens that name their ServiceAccount and their Secret.
pub(crate) struct Builtin;

impl Builtin {
    pub(crate) fn get(group: &str, version: &str, kind: &str) -> Option<&'static Resource> {
        let mut all = resource::builtin().iter().map(|resource| &**resource);
        all.find(|it| {
            *it.group == *group && *it.kind == *kind && (version.is_empty() || *it.version == *version)
        })
    }
}

impl Discovery for Builtin {
    fn resource(&self, group: &str, version: &str, kind: &str) -> Option<&Resource> {
        Self::get(group, version, kind)
    }
}

impl TokenSigner for Builtin {
    fn sign(&self, secret: &Object, account: &Object, now: Timestamp) -> Option<String> {
        Some(format!("{}.{}.{}", account.meta.uid, secret.meta.uid, now.as_second()))
    }
}

/// The position of a controller in the table, and one of its keys.
type Key = (usize, ObjectKey);

/// A store with the controllers and a simulated clock.
pub(crate) struct World {
    store: Store,
    index: Index,
    /// The revision of `index`; `None` before the first list.
    cursor: Option<Revision>,
    due: BTreeSet<Key>,
    timers: BTreeMap<Key, Timestamp>,
    pub(crate) now: Timestamp,
    made: usize,
    failover: failover::Settings,
    /// If set, creating pods fails with this reason.
    pub(crate) refusal: Option<&'static str>,
    /// Whether the node controllers run. Without them, pods may be bound to nodes that do not exist.
    pub(crate) has_nodes: bool,
    /// The name of an object whose controller does not get to work, as behind a slow webhook.
    pub(crate) stalled: Option<String>,
    /// The writes since the test last cleared the list, for example `create Pod`.
    pub(crate) written: Vec<String>,
}

impl World {
    pub(crate) fn new() -> Self {
        Self {
            store: Store::default(),
            index: Index::default(),
            cursor: None,
            due: BTreeSet::new(),
            timers: BTreeMap::new(),
            now: "2024-01-01T00:00:00Z".parse().unwrap(),
            made: 0,
            failover: failover::Settings::default(),
            refusal: None,
            has_nodes: false,
            stalled: None,
            written: Vec::new(),
        }
    }

    /// Forgets all but the store, as a new leader with these settings does.
    pub(crate) fn restart(&mut self, failover: failover::Settings) {
        (self.cursor, self.failover) = (None, failover);
        self.timers.clear();
        self.settle();
    }

    fn propose(&mut self, command: Command) -> Outcome {
        self.store.apply(1, Entry { session: 0, sequence: 0, acknowledged: 0, bound_term: None, command })
    }

    fn refined(&self, kind: Kind, mut value: Value) -> Value {
        let (group, version, _) = kind.path();
        value["apiVersion"] = json!(kind.api_version());
        value["kind"] = json!(kind.name());
        let schema = Builtin::get(group, version, kind.name()).unwrap().schema.get();
        decode::prune(schema, &mut value);
        decode::normalize(schema, &mut value);
        defaults::apply_within(schema, &mut value, 1 << 24).unwrap();
        value
    }

    /// Creates an object. Its UID is `uid-NAME`, unless it has one.
    pub(crate) fn add(&mut self, kind: Kind, name: &str, object: Value) {
        let mut object = object;
        object["metadata"]["name"] = json!(name);
        if object["metadata"]["namespace"].is_null() {
            object["metadata"]["namespace"] = json!("default");
        }
        if object["metadata"]["uid"].is_null() {
            object["metadata"]["uid"] = json!(format!("uid-{name}"));
        }
        self.create(kind, object).unwrap();
    }

    fn create(&mut self, kind: Kind, mut object: Value) -> Result<(), Failure> {
        if let Some(message) = self.refusal.filter(|_| kind == Kind::Pod) {
            return Err(Failure { reason: "FailedCreate", message: message.to_owned() });
        }
        self.made += 1;
        let prefix = metadata::text(&object, "generateName").to_owned();
        if metadata::text(&object, "name").is_empty() {
            object["metadata"]["name"] = json!(format!("{prefix}{:03}", self.made));
        }
        let made = &mut object["metadata"];
        if made["uid"].is_null() {
            made["uid"] = json!(format!("uid-{}", self.made));
        }
        made["creationTimestamp"] = json!(metadata::time(self.now));
        made["generation"] = json!(1);
        if kind == Kind::Pod && object["status"]["phase"].is_null() {
            object["status"]["phase"] = json!("Pending");
        }
        let object = self.refined(kind, object);
        let key = kind.key(metadata::text(&object, "namespace"), metadata::text(&object, "name"));
        let command = Command::Create { key, object: object.to_string().into(), claims: Vec::new() };
        match self.propose(command) {
            Outcome::Rejected(rejection) => {
                Err(Failure { reason: "FailedCreate", message: rejection.to_string() })
            }
            Outcome::Created(_) | Outcome::Updated(_) | Outcome::Deleted(_) | Outcome::Batch(_) => Ok(()),
        }
    }

    fn replace(&mut self, key: ObjectKey, object: &Value, revision: Option<u64>) -> Outcome {
        let precondition = Precondition { uid: None, revision };
        let object = object.to_string().into();
        self.propose(Command::Update { key, object, precondition, claims: Vec::new() })
    }

    fn update(&mut self, kind: Kind, subresource: &str, object: Value) {
        let key = kind.key(metadata::text(&object, "namespace"), metadata::text(&object, "name"));
        let current = self.store.view().get(&key).unwrap().clone();
        let revision = metadata::text(&object, "resourceVersion").parse().unwrap();
        let old = read::value(&current).unwrap();
        let mut new = object;
        let kept = if subresource == "status" { "spec" } else { "status" };
        new[kept] = old[kept].clone();
        let mut new = self.refined(kind, new);
        if !read::same(&new["spec"], &old["spec"]) {
            new["metadata"]["generation"] = json!(current.meta.generation + 1);
        }
        let waits_for_node = current.meta.deletion_grace_period_seconds.is_some_and(|grace| grace > 0);
        if current.meta.is_terminating() && !waits_for_node && metadata::finalizers(&new).is_empty() {
            self.propose(Command::Delete { key, precondition: Precondition::at(revision) });
            return;
        }
        assert!(!matches!(self.replace(key, &new, Some(revision)), Outcome::Rejected(_)));
    }

    /// Changes an object as a client would.
    pub(crate) fn edit(&mut self, kind: Kind, name: &str, change: impl FnOnce(&mut Value)) {
        self.edit_in("default", kind, name, change);
    }

    pub(crate) fn edit_in(
        &mut self,
        namespace: &str,
        kind: Kind,
        name: &str,
        change: impl FnOnce(&mut Value),
    ) {
        let key = kind.key(namespace, name);
        let current = self.store.view().get(&key).unwrap().clone();
        let old = read::value(&current).unwrap();
        let mut new = old.clone();
        change(&mut new);
        if !read::same(&new["spec"], &old["spec"]) {
            new["metadata"]["generation"] = json!(current.meta.generation + 1);
        }
        let new = self.refined(kind, new);
        assert!(!matches!(self.replace(key, &new, None), Outcome::Rejected(_)));
    }

    /// Deletes an object. If it is a pod on a node, or has finalizers, it is only marked.
    pub(crate) fn delete(&mut self, kind: Kind, name: &str) {
        let object = self.store.view().get(&kind.key("default", name)).unwrap().clone();
        self.remove(&object);
    }

    fn remove(&mut self, object: &Object) {
        let Some(object) = self.store.view().get(&object.key).cloned() else { return };
        let mut value = read::value(&object).unwrap();
        let on_node = value["spec"]["nodeName"].is_string();
        if on_node || !object.meta.finalizers.is_empty() {
            value["metadata"]["deletionTimestamp"] = json!(metadata::time(self.now));
            value["metadata"]["deletionGracePeriodSeconds"] = json!(if on_node { 30 } else { 0 });
            self.replace(object.key.clone(), &value, None);
        } else {
            self.end(&object.key);
        }
    }

    fn end(&mut self, key: &ObjectKey) {
        self.propose(Command::Delete { key: key.clone(), precondition: Precondition::default() });
    }

    /// Removes an object that was marked for deletion.
    pub(crate) fn gone(&mut self, kind: Kind, name: &str) {
        self.end(&kind.key("default", name));
    }

    pub(crate) fn gone_in(&mut self, namespace: &str, kind: Kind, name: &str) {
        self.end(&kind.key(namespace, name));
    }

    fn carry_out(&mut self, actions: Vec<Action>, only_status: bool) -> Option<Failure> {
        for action in actions {
            if only_status && !action.is_status() {
                continue;
            }
            match action {
                Action::Create { kind, object, .. } => {
                    self.written.push(format!("create {}", kind.name()));
                    if let Err(failed) = self.create(kind, object) {
                        return Some(failed);
                    }
                }
                Action::Update { kind, subresource, object, .. } => {
                    self.written.push(format!("update {} {subresource}", kind.name()).trim_end().to_owned());
                    self.update(kind, subresource, object);
                }
                Action::Delete { kind, object, immediately, .. } => {
                    self.written.push(format!("delete {}", kind.name()));
                    if immediately { self.end(&object.key) } else { self.remove(&object) }
                }
            }
        }
        None
    }

    /// Decides and writes until nothing is due at the present time.
    pub(crate) fn settle(&mut self) {
        for _ in 0..5_000 {
            if self.step().is_none() {
                return;
            }
        }
        panic!("the controllers never come to rest: {:?}", &self.written[self.written.len() - 20..]);
    }

    /// Brings the index and the due keys up to date.
    pub(crate) fn index(&mut self) -> (View, &Index) {
        self.index.check_timer(self.timers.values().min().copied(), self.now);
        let view = self.store.view();
        let controllers = || CONTROLLERS.iter().enumerate();
        match self.cursor.replace(view.revision()).map(|cursor| view.events_after(cursor, usize::MAX)) {
            Some(Ok(events)) => {
                for event in &events {
                    let change = self.index.apply(event, self.now);
                    for (at, controller) in controllers() {
                        let keys = controller.on_change(&view, &self.index, &change);
                        self.due.extend(keys.into_iter().map(|key| (at, key)));
                    }
                }
            }
            None | Some(Err(_)) => {
                self.index = Index::new(&view, self.now);
                self.index.set_failover(self.failover);
                for (at, controller) in controllers() {
                    self.due.extend(controller.list(&view).into_iter().map(|key| (at, key)));
                }
            }
        }
        (view, &self.index)
    }

    fn decide(&mut self, (controller, key): &Key, failed: Option<&Failure>) -> Decision {
        let (now, node_grace) = (self.now, SignedDuration::from_secs(40));
        let (view, index) = self.index();
        let (discovery, signer) = (&Builtin, &Builtin);
        let facts = Facts { view: &view, index, discovery, ca: "the CA", signer, node_grace, now, failed };
        CONTROLLERS[*controller].decide(&facts, key)
    }

    /// Syncs one key. Returns the number of its writes, or `None` if no key is due.
    pub(crate) fn step(&mut self) -> Option<usize> {
        let key = self.take()?;
        let mut decision = self.decide(&key, None);
        let writes = decision.actions.len();
        if let Some(failure) = self.carry_out(std::mem::take(&mut decision.actions), false) {
            let actions = self.decide(&key, Some(&failure)).actions;
            self.carry_out(actions, true);
            decision.requeue(self.now + RETRY);
        }
        self.timers.extend(decision.requeue_at.map(|at| (key, at)));
        Some(writes)
    }

    /// Lets time pass in which the controllers run, and know that the store accepts no write.
    pub(crate) fn stall(&mut self, seconds: i64) {
        for _ in 0..seconds {
            self.pass(1);
            self.index.record_stall(SignedDuration::from_secs(1), self.now);
        }
    }

    /// Passes on a heartbeat, as the executor does.
    pub(crate) fn heartbeat(&mut self, heartbeat: &litek8s_liveness::heartbeat::Heartbeat) {
        let view = self.index().0;
        let Some(event) = self.index.record_heartbeat(&view, heartbeat, self.now) else { return };
        let change = self.index.apply(&event, self.now);
        for (at, controller) in CONTROLLERS.iter().enumerate() {
            self.due
                .extend(controller.on_change(&view, &self.index, &change).into_iter().map(|key| (at, key)));
        }
    }

    /// Advances the clock, processing every timer at its time.
    pub(crate) fn pass(&mut self, seconds: i64) {
        let end = self.now + SignedDuration::from_secs(seconds);
        while let Some(next) = self.timers.values().min().filter(|next| **next <= end) {
            self.now = self.now.max(*next);
            self.settle();
        }
        self.now = end;
        self.settle();
    }

    /// The time until the next timer, in seconds.
    pub(crate) fn waits(&self) -> Option<i64> {
        self.timers.values().min().map(|next| next.duration_since(self.now).as_secs().max(0))
    }

    /// Whether a key is due.
    pub(crate) fn is_due(&mut self) -> bool {
        self.take().is_some()
    }

    /// The next due key whose controller runs in this world.
    fn take(&mut self) -> Option<Key> {
        self.index();
        let now = self.now;
        self.due.extend(self.timers.iter().filter(|(_, at)| **at <= now).map(|(key, _)| key.clone()));
        self.timers.retain(|_, at| *at > now);
        loop {
            let key = self.due.pop_first()?;
            self.timers.remove(&key);
            let needs_nodes =
                matches!(CONTROLLERS[key.0].account, "node-controller" | "pod-garbage-collector");
            if self.stalled.as_deref() != Some(&*key.1.name) && (self.has_nodes || !needs_nodes) {
                return Some(key);
            }
        }
    }

    pub(crate) fn find(&self, kind: Kind, name: &str) -> Option<Value> {
        self.store.view().get(&kind.key("default", name)).map(|object| read::value(object).unwrap())
    }

    pub(crate) fn get(&self, kind: Kind, name: &str) -> Value {
        self.find(kind, name).unwrap_or_else(|| panic!("no {} {name}", kind.name()))
    }

    pub(crate) fn list(&self, kind: Kind) -> Vec<Value> {
        self.store.view().list(kind.resource(), None).map(|object| read::value(object).unwrap()).collect()
    }

    pub(crate) fn names(&self, kind: Kind) -> Vec<String> {
        self.list(kind).iter().map(|object| metadata::text(object, "name").to_owned()).collect()
    }

    /// Makes all pods run and become ready, as a kubelet would.
    pub(crate) fn run_pods(&mut self) {
        for name in self.names(Kind::Pod) {
            self.run_pod(&name);
        }
    }

    pub(crate) fn run_pod(&mut self, name: &str) {
        let now = metadata::time(self.now);
        let pod = self.get(Kind::Pod, name);
        let waits = pod["status"]["phase"] == "Pending";
        if !waits || pod["metadata"]["deletionTimestamp"].is_string() {
            return;
        }
        self.edit(Kind::Pod, name, |pod| {
            if pod["spec"]["nodeName"].is_null() {
                let affinity = pod["spec"]["affinity"].as_object();
                let node = affinity.and_then(placement::pinned).unwrap_or("n1").to_owned();
                pod["spec"]["nodeName"] = json!(node);
            }
            pod["status"]["phase"] = json!("Running");
            pod["status"]["conditions"] =
                json!([{"type": "Ready", "status": "True", "lastTransitionTime": now}]);
        });
    }

    /// Runs controllers and simulated kubelets until nothing changes: kubelets start new pods and remove deleted ones.
    pub(crate) fn live(&mut self) {
        for _ in 0..100 {
            self.settle();
            let before = self.store.view().revision();
            self.run_pods();
            for pod in self.list(Kind::Pod) {
                if pod["metadata"]["deletionTimestamp"].is_string() && metadata::finalizers(&pod).is_empty() {
                    self.gone(Kind::Pod, metadata::text(&pod, "name"));
                }
            }
            self.settle();
            if self.store.view().revision() == before {
                return;
            }
        }
        panic!("nodes and controllers never come to rest");
    }
}

/// A pod template with the label `app`.
pub(crate) fn template(app: &str, image: &str) -> Value {
    json!({"metadata": {"labels": {"app": app}}, "spec": {"containers": [{"name": "c", "image": image}]}})
}
