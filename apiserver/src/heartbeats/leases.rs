//! Reads the two Leases of a node, and makes the commands that store a heartbeat in them. It proposes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use litek8s_crds::names::{AGENT_LEASE_NAMESPACE, AGENT_LEASE_PREFIX};
use litek8s_liveness::heartbeat::{self, StoredHeartbeat};
use litek8s_machinery::object::metadata;
use litek8s_protocol::fence::{ANNOTATION_CURRENT, ANNOTATION_RENEWAL, LEASE_NAMESPACE};
use litek8s_store::{Command, GroupResource, Object, ObjectKey, Precondition, Revision, View};
use serde::Deserialize;
use serde_json::{Value, json};

/// The size in bytes up to which the leader renews a Lease for its node.
const MAX_SIZE: usize = 32 << 10;

/// A Lease that the leader may renew.
pub(super) struct StoredLease {
    object: Arc<Object>,
    value: Value,
}

impl StoredLease {
    pub(super) fn of_agent(view: &View, node: &str) -> Option<Self> {
        Self::read(view, AGENT_LEASE_NAMESPACE, &format!("{AGENT_LEASE_PREFIX}{node}"))
    }

    /// `None` also if the node has had a fenced pod: every write of that Lease delays the pod's release.
    pub(super) fn of_node(view: &View, node: &str) -> Option<Self> {
        Self::read(view, LEASE_NAMESPACE, node).filter(|lease| lease.annotation(ANNOTATION_RENEWAL).is_null())
    }

    fn read(view: &View, namespace: &str, name: &str) -> Option<Self> {
        let key = ObjectKey::new(GroupResource::new("coordination.k8s.io", "leases"), namespace, name);
        let object = view.get(&key).filter(|lease| lease.json.len() <= MAX_SIZE)?.clone();
        let value: Value = serde_json::from_slice(&object.json).ok()?;
        value["spec"]["renewTime"].is_string().then_some(Self { object, value })
    }

    fn annotation(&self, name: &str) -> &Value {
        &self.value["metadata"]["annotations"][name]
    }

    pub(super) fn revision(&self) -> Revision {
        self.object.revision
    }

    pub(super) fn digest(&self) -> u64 {
        heartbeat::digest(
            &BTreeMap::<String, String>::deserialize(&self.value["metadata"]["annotations"])
                .unwrap_or_default(),
        )
    }

    /// Whether its last renewal is a heartbeat that a leader has stored.
    pub(super) fn is_from_heartbeat(&self) -> bool {
        self.heartbeat().renew_time.as_deref() == self.value["spec"]["renewTime"].as_str()
    }

    /// Whether its duration is longer than what the agent has declared.
    pub(super) fn is_extended(&self) -> bool {
        let declared = self.heartbeat().seconds.map(i64::from);
        self.is_from_heartbeat() && self.value["spec"]["leaseDurationSeconds"].as_i64() > declared
    }

    /// Sets the duration to the seconds that the agent has `declared`, and `extension` more.
    pub(super) fn lasting(mut self, declared: i32, extension: i32) -> Self {
        self.update_heartbeat(|stored| stored.seconds = Some(declared));
        self.value["spec"]["leaseDurationSeconds"] = json!(declared + extension);
        self
    }

    /// The write with this `renewTime`. It fails if the Lease has changed.
    pub(super) fn renewed(mut self, time: Timestamp) -> Command {
        let time = format!("{time:.6}");
        if *self.annotation(ANNOTATION_CURRENT) == self.value["spec"]["renewTime"] {
            self.annotate(ANNOTATION_CURRENT, &time);
        }
        self.update_heartbeat(|stored| stored.renew_time = Some(time.clone()));
        self.value["spec"]["renewTime"] = json!(time);
        Command::Update {
            key: self.object.key.clone(),
            object: self.value.to_string().into(),
            precondition: Precondition::at(self.object.revision),
            claims: self.object.claims.to_vec(),
        }
    }

    fn heartbeat(&self) -> StoredHeartbeat {
        StoredHeartbeat::decode(|name| self.annotation(name).as_str())
    }

    fn update_heartbeat(&mut self, update: impl FnOnce(&mut StoredHeartbeat)) {
        let mut stored = self.heartbeat();
        update(&mut stored);
        for (name, text) in stored.encode() {
            self.annotate(name, &text);
        }
    }

    fn annotate(&mut self, name: &str, text: &str) {
        metadata::object(metadata::object(&mut self.value, "metadata"), "annotations")[name] = json!(text);
    }
}
