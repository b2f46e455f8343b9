//! Tests of the controller against a store in memory, with one volume. Only the items that it names are synced.

mod races;
mod scenarios;

use jiff::SignedDuration;
use litek8s_store::{Command, Entry, Limits, Precondition, Store};
use serde_json::{Value, json};

use super::*;
use crate::attach::name::VolumeName;

const VOLUME: &str = "kubernetes.io/csi/d.example^h";
const NODES: [&str; 3] = ["a", "b", "c"];
const ATTACHMENTS: &str = "volumeattachments";

struct World {
    store: Store,
    controller: AttachDetach,
    queue: BTreeSet<Item>,
    timers: BTreeMap<Item, Timestamp>,
    now: Timestamp,
    events: Vec<Event>,
}

fn key(plural: &str, name: &str) -> ObjectKey {
    let group = if matches!(plural, ATTACHMENTS | "csidrivers") { "storage.k8s.io" } else { "" };
    let namespace = if matches!(plural, "pods" | "persistentvolumeclaims") { "default" } else { "" };
    ObjectKey::new(GroupResource::new(group, plural), namespace, name)
}

fn attachment(node: &str) -> String {
    VolumeName::parse(VOLUME).unwrap().attachment(node)
}

impl World {
    fn new(mode: &str) -> Self {
        let mut world = Self {
            store: Store::new(Limits::default()),
            controller: AttachDetach::default(),
            queue: BTreeSet::new(),
            timers: BTreeMap::new(),
            now: Timestamp::UNIX_EPOCH,
            events: Vec::new(),
        };
        for node in NODES {
            world.set_condition(node, json!({"type": "Ready", "status": "True"}));
        }
        world.add_volume("data", "h", mode);
        world
    }

    fn add_volume(&mut self, name: &str, handle: &str, mode: &str) {
        let spec = json!({
            "csi": {"driver": "d.example", "volumeHandle": handle}, "accessModes": [mode],
            "claimRef": {"namespace": "default", "name": name, "uid": name},
        });
        self.put("persistentvolumes", name, json!({"spec": spec}));
        self.put("persistentvolumeclaims", name, json!({"spec": {"volumeName": name}}));
    }

    fn get(&self, plural: &str, name: &str) -> Value {
        self.store
            .view()
            .get(&key(plural, name))
            .map_or(Value::Null, |it| serde_json::from_slice(&it.json).unwrap())
    }

    /// Creates or patches an object; `null` removes it.
    fn put(&mut self, plural: &str, name: &str, patch: Value) {
        let (changed, old) = (key(plural, name), self.get(plural, name));
        let fresh = json!({"metadata": {"uid": name, "creationTimestamp": self.now.to_string()}});
        let mut new = if old.is_null() { fresh } else { old.clone() };
        json_patch::merge(&mut new, &patch);
        let (key, object, precondition) = (changed.clone(), new.to_string().into(), Precondition::default());
        let command = match (old.is_null(), new.is_null()) {
            _ if old == new => return,
            (_, true) => Command::Delete { key, precondition },
            (true, _) => Command::Create { key, object, claims: Vec::new() },
            _ => Command::Update { key, object, precondition, claims: Vec::new() },
        };
        self.store.apply(1, Entry { session: 0, sequence: 0, acknowledged: 0, bound_term: None, command });
        let view = self.store.view();
        self.queue.extend(self.controller.apply(&changed, view.get(&changed).map(|it| &**it)));
    }

    /// Adds a pod that has the name of its node.
    fn add_pod(&mut self, node: &str) {
        let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": "data"}});
        self.put("pods", node, json!({"spec": {"nodeName": node, "volumes": [volume]}}));
    }

    fn set_condition(&mut self, node: &str, condition: Value) {
        self.put("nodes", node, json!({"status": {"conditions": [condition]}}));
    }

    fn set_in_use(&mut self, node: &str, in_use: bool) {
        self.put("nodes", node, json!({"status": {"volumesInUse": in_use.then_some([VOLUME])}}));
    }

    fn is_reported(&self, node: &str) -> bool {
        self.get("nodes", node)["status"]["volumesAttached"][0]["name"] == VOLUME
    }

    /// The nodes that have a VolumeAttachment, and those that may mount the volume.
    fn state(&self) -> (String, String) {
        let attached = NODES.into_iter().filter(|node| !self.get(ATTACHMENTS, &attachment(node)).is_null());
        (attached.collect(), NODES.into_iter().filter(|node| self.is_reported(node)).collect())
    }

    fn run_attacher(&mut self, node: &str) {
        let name = attachment(node);
        let object = self.get(ATTACHMENTS, &name);
        if object["metadata"]["deletionTimestamp"].is_string() {
            self.put(ATTACHMENTS, &name, Value::Null);
        } else if !object.is_null() {
            self.put(ATTACHMENTS, &name, json!({"status": {"attached": true}}));
        }
    }

    fn change_leader(&mut self) {
        (self.controller, self.queue) = AttachDetach::new(&self.store.view());
        self.timers.clear();
    }

    /// Makes the next write of a plan that was made when the Node was `seen`. Returns whether more is to be done.
    fn step(&mut self, item: &Item, seen: &Value, plan: &mut Plan) -> bool {
        if let Some(volumes) = plan.volumes_attached.take() {
            if self.get("nodes", &item.key().name) != *seen {
                self.queue.insert(item.clone());
                return false;
            }
            self.put("nodes", &item.key().name, json!({"status": {"volumesAttached": volumes}}));
        } else if let Some(key) = plan.detach.pop() {
            self.put(
                ATTACHMENTS,
                &key.name,
                json!({"metadata": {"deletionTimestamp": self.now.to_string()}}),
            );
        } else if let Some(object) = plan.attach.pop() {
            self.put(ATTACHMENTS, object["metadata"]["name"].as_str().unwrap(), object.clone());
        } else {
            self.events.append(&mut plan.events);
        }
        plan.has_writes()
    }

    /// Lets time pass, and then syncs until nothing is queued.
    fn sync_after(&mut self, seconds: i64) {
        self.now += SignedDuration::from_secs(seconds);
        let now = self.now;
        self.queue.extend(self.timers.iter().filter(|(_, at)| **at <= now).map(|(item, _)| item.clone()));
        for _ in 0..1000 {
            let Some(item) = self.queue.pop_first() else { return };
            let (seen, mut plan) = (self.get("nodes", &item.key().name), self.controller.sync(&item, now));
            self.timers.remove(&item);
            self.timers.extend(plan.requeue_at.map(|at| (item.clone(), at)));
            while self.step(&item, &seen, &mut plan) {}
        }
        panic!("the work does not end");
    }

    /// The same with an attacher that works.
    fn settle_after(&mut self, seconds: i64) {
        self.sync_after(0);
        self.sync_after(seconds);
        for node in NODES.repeat(3) {
            self.run_attacher(node);
            self.sync_after(0);
        }
    }

    #[track_caller]
    fn assert_settles_on(&mut self, seconds: i64, nodes: &str) {
        self.settle_after(seconds);
        assert_eq!(self.state(), (nodes.to_owned(), nodes.to_owned()));
    }
}
