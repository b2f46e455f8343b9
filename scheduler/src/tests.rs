//! Tests of the scheduler and the binder together, against an API in memory.

mod binding;
mod csi;
mod faults;
mod large;
mod local_path;
mod placement;
mod preemption;
mod properties;
mod sizes;
mod standby;

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};

use crate::{Action, Binder, Change, Event, Key, Kind, LocalPath, Outcome, Reference, Scheduler, Standbys};

const HOSTNAME: &str = "kubernetes.io/hostname";
const ZONE: &str = "topology.kubernetes.io/zone";
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

/// The objects of a cluster, and the two state machines that follow them.
struct World {
    objects: BTreeMap<(Kind, Key), Value>,
    revision: u64,
    scheduler: Scheduler,
    binder: Binder,
    /// Only the tests of standbys have it, and run it.
    standbys: Option<Standbys>,
    now: Duration,
    events: Vec<Event>,
    /// How many of the next actions are refused.
    refusals: usize,
}

/// A name is in the namespace `default`, unless it says `namespace/name`.
fn key(kind: Kind, name: &str) -> Key {
    let is_global =
        matches!(kind, Kind::Namespace | Kind::Node | Kind::StorageClass | Kind::PersistentVolume);
    let (namespace, name) = name.split_once('/').unwrap_or((if is_global { "" } else { "default" }, name));
    Key::new(namespace, name)
}

fn merged(mut base: Value, patch: &Value) -> Value {
    json_patch::merge(&mut base, patch);
    base
}

fn requesting(cpu: &str) -> Value {
    json!({"containers": [{"name": "c", "image": "i", "resources": {"requests": {"cpu": cpu}}}]})
}

impl World {
    fn new() -> Self {
        Self {
            objects: BTreeMap::new(),
            revision: 0,
            scheduler: Scheduler::new(LocalPath::BuiltIn),
            binder: Binder::new(LocalPath::BuiltIn),
            standbys: None,
            now: Duration::ZERO,
            events: Vec::new(),
            refusals: 0,
        }
    }

    /// A world with nodes that have four cores each.
    fn with_nodes(names: &[&str]) -> Self {
        let mut world = Self::new();
        names.iter().for_each(|name| world.add_node(name, json!({})));
        world
    }

    /// Replaces both state machines by new ones, as a change of the leader does.
    fn restart(&mut self) {
        (self.scheduler, self.binder) = (Scheduler::new(LocalPath::BuiltIn), Binder::new(LocalPath::BuiltIn));
        for (kind, key) in self.objects.keys().cloned().collect::<Vec<_>>() {
            self.publish(kind, key);
        }
    }

    fn publish(&mut self, kind: Kind, key: Key) {
        let json = self.objects.get(&(kind, key.clone())).map(Value::to_string);
        let change = Change::parse(kind, key.clone(), json.as_deref().map(str::as_bytes));
        let change = change.unwrap_or_else(|_| Change::unreadable(kind, key));
        self.scheduler.apply(&change);
        self.binder.apply(&change);
        self.standbys.iter_mut().for_each(|standbys| standbys.apply(&change));
    }

    /// Creates or patches an object. One that is being deleted goes with its last finalizer.
    fn put(&mut self, kind: Kind, name: &str, patch: Value) {
        let key = key(kind, name);
        self.revision += 1;
        let fresh = || json!({"metadata": {"name": &*key.name, "uid": format!("uid-{}", self.revision)}});
        let mut object = merged(self.objects.remove(&(kind, key.clone())).unwrap_or_else(fresh), &patch);
        object["metadata"]["resourceVersion"] = json!(self.revision.to_string());
        if object["metadata"]["deletionTimestamp"].is_null() || object["metadata"]["finalizers"] != json!([])
        {
            self.objects.insert((kind, key.clone()), object);
        }
        self.publish(kind, key);
    }

    fn remove(&mut self, kind: Kind, name: &str) {
        self.objects.remove(&(kind, key(kind, name)));
        self.publish(kind, key(kind, name));
    }

    /// Deletes as the API does: a pod on a node, and an object with finalizers, are only marked.
    fn delete(&mut self, kind: Kind, name: &str) {
        let object = self.get(kind, name);
        if object["spec"]["nodeName"].is_string() || object["metadata"]["finalizers"][0].is_string() {
            self.put(kind, name, json!({"metadata": {"deletionTimestamp": "2030-01-01T00:00:00Z"}}));
        } else {
            self.remove(kind, name);
        }
    }

    fn get(&self, kind: Kind, name: &str) -> &Value {
        self.objects.get(&(kind, key(kind, name))).unwrap_or(&Value::Null)
    }

    fn all(&self, wanted: Kind) -> impl Iterator<Item = (&str, &Value)> {
        let all = self.objects.iter().filter(move |((kind, _), _)| *kind == wanted);
        all.map(|((_, key), object)| (&*key.name, object))
    }

    fn add_node(&mut self, name: &str, patch: Value) {
        let allocatable = json!({"cpu": "4", "memory": "8Gi", "pods": "110"});
        let node = json!({"metadata": {"labels": {HOSTNAME: name}}, "status": {"allocatable": allocatable}});
        self.put(Kind::Node, name, merged(node, &patch));
    }

    /// Adds a pod whose label `app` is its name up to the first dash.
    fn add_pod(&mut self, name: &str, spec: Value) {
        let labels = json!({"app": name.rsplit('/').next().unwrap().split('-').next()});
        self.put(
            Kind::Pod,
            name,
            json!({"metadata": {"labels": labels}, "spec": merged(requesting("0"), &spec)}),
        );
    }

    /// Adds a pod, and returns its node or the message of why it has none.
    fn schedule(&mut self, name: &str, spec: Value) -> String {
        self.add_pod(name, spec);
        self.settle();
        self.result(name).to_owned()
    }

    fn result(&self, pod: &str) -> &str {
        let pod = self.get(Kind::Pod, pod);
        pod["spec"]["nodeName"]
            .as_str()
            .or(pod["status"]["conditions"][0]["message"].as_str())
            .unwrap_or_default()
    }

    /// The reasons of the Events about an object.
    fn reasons(&self, name: &str) -> Vec<&str> {
        self.events.iter().filter(|it| &*it.regarding.key.name == name).map(|it| it.reason).collect()
    }

    /// Runs until nothing is due. All tasks that can start do so before the first is executed.
    fn settle(&mut self) {
        for _ in 0..1000 {
            let Some(due) = self.scheduler.next_due().into_iter().chain(self.binder.next_due()).min() else {
                return;
            };
            self.now = self.now.max(due);
            let attempts: Vec<_> = (0..64).filter_map(|_| self.scheduler.next_task(self.now)).collect();
            let items: Vec<_> = (0..64).filter_map(|_| self.binder.next_task(self.now)).collect();
            for task in attempts {
                let outcome = self.execute(task.actions);
                self.scheduler.finish(&task.id, outcome, self.now);
            }
            for task in items {
                let outcome = self.execute(task.actions);
                self.binder.finish(task.id, outcome, self.now);
            }
        }
        panic!("the work does not end: {:#?}", self.objects);
    }

    fn execute(&mut self, actions: Vec<Action>) -> Outcome {
        for action in actions {
            if self.refusals > 0 && !matches!(action, Action::Record(_)) {
                self.refusals -= 1;
                return Outcome::Failed;
            }
            if self.execute_one(action).is_none() {
                return Outcome::Conflict;
            }
        }
        Outcome::Done
    }

    fn execute_one(&mut self, action: Action) -> Option<()> {
        let (target, patch) = match action {
            Action::Bind { pod, node } => {
                self.current(&pod)?["spec"]["nodeName"].is_null().then_some(())?;
                (pod, json!({"spec": {"nodeName": node}, "status": null}))
            }
            Action::MarkUnschedulable { pod, message, nominated_node } => {
                let condition = json!({"type": "PodScheduled", "status": "False", "message": message});
                (pod, json!({"status": {"conditions": [condition], "nominatedNodeName": nominated_node}}))
            }
            Action::MarkPreempted(pod) | Action::Delete(pod) if self.current(&pod).is_none() => {
                return Some(());
            }
            Action::MarkPreempted(pod) => (pod, json!({"status": {"reason": "Preempted"}})),
            Action::Patch { target, patch, .. } => {
                let version = &self.current(&target)?["metadata"]["resourceVersion"];
                (*version == patch["metadata"]["resourceVersion"]).then_some((target, patch))?
            }
            Action::Create(kind, object) => {
                let name = object["metadata"]["name"].as_str()?.to_owned();
                return self.get(kind, &name).is_null().then(|| self.put(kind, &name, object));
            }
            Action::Delete(target) => {
                self.delete(target.kind, &target.key.to_string());
                return Some(());
            }
            Action::DeleteAtOnce(target) => {
                if self.current(&target).is_some() {
                    self.remove(target.kind, &target.key.to_string());
                }
                return Some(());
            }
            Action::EnableStandbys => return Some(()),
            Action::Record(event) => {
                self.events.push(event);
                return Some(());
            }
        };
        self.current(&target)?;
        self.put(target.kind, &target.key.to_string(), patch);
        Some(())
    }

    fn current(&self, reference: &Reference) -> Option<&Value> {
        self.objects
            .get(&(reference.kind, reference.key.clone()))
            .filter(|it| it["metadata"]["uid"] == reference.uid)
    }
}

/// A term about the pods of an app.
fn term(app: &str, topology_key: &str) -> Value {
    json!({"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": topology_key})
}

/// A spec that spreads the pods of an app with a skew of one.
fn spread(app: &str, topology_key: &str, more: &Value) -> Value {
    let constraint =
        merged(term(app, topology_key), &json!({"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}));
    json!({"topologySpreadConstraints": [merged(constraint, more)]})
}

fn host_port(port: u16) -> Value {
    json!({"containers": [{"name": "c", "ports": [{"containerPort": 80, "hostPort": port}]}]})
}

#[track_caller]
fn assert_says(message: &str, part: &str) {
    assert!(message.contains(part), "{message:?} lacks {part:?}");
}
