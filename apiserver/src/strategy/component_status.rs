//! ComponentStatuses: the current state of the control plane, as `kubectl get componentstatuses` shows it. It is
//! computed for each read and stored nowhere. Deprecated upstream since 1.19 and still what many look at first; the
//! health endpoints say more.

use bytes::Bytes;
use litek8s_store::{Command, Entry, GroupResource, Limits, ObjectKey, Store, View};
use serde_json::{Value, json};

use super::Strategy;
use crate::api::Api;
use crate::storage::no_quorum;

/// The Lease that kube-scheduler holds while it runs.
const SCHEDULER: &str = "kube-scheduler";

pub(super) struct ComponentStatus;

impl Strategy for ComponentStatus {
    fn told(&self, api: &Api) -> Option<View> {
        let status = api.replica.status();
        let led = if status.in_touch { Ok(()) } else { Err(no_quorum(&status)) };
        let parts = [
            // The controllers run on the leader.
            ("controller-manager", led),
            ("etcd-0", status.failure.map_or(Ok(()), Err)),
            ("scheduler", scheduler(&api.replica.view(), api.clock.now())),
        ];
        let mut store = Store::new(Limits::default());
        for (name, health) in parts {
            let object = json!({
                "apiVersion": "v1", "kind": "ComponentStatus", "metadata": {"name": name},
                "conditions": [condition(health)],
            });
            let key = ObjectKey::new(GroupResource::new("", "componentstatuses"), "", name);
            let command =
                Command::Create { key, object: Bytes::from(object.to_string()), claims: Vec::new() };
            store.apply(0, Entry { session: 0, sequence: 0, acknowledged: 0, bound_term: None, command });
        }
        Some(store.view())
    }
}

fn condition(health: Result<(), String>) -> Value {
    match health {
        Ok(()) => json!({"type": "Healthy", "status": "True", "message": "ok"}),
        Err(why) => json!({"type": "Healthy", "status": "False", "error": why}),
    }
}

/// Whether a scheduler is running. This server does not include one.
fn scheduler(view: &View, now: jiff::Timestamp) -> Result<(), String> {
    let leases = GroupResource::new("coordination.k8s.io", "leases");
    let lease = view.get(&ObjectKey::new(leases, "kube-system", SCHEDULER));
    let lease: Option<Value> = lease.and_then(|lease| serde_json::from_slice(&lease.json).ok());
    let spec = lease.map(|mut lease| lease["spec"].take()).unwrap_or_default();
    let renewed: Option<jiff::Timestamp> = spec["renewTime"].as_str().and_then(|time| time.parse().ok());
    let valid = spec["leaseDurationSeconds"].as_i64().unwrap_or_default();
    match renewed {
        Some(renewed) if now.as_second().saturating_sub(renewed.as_second()) <= valid => Ok(()),
        Some(renewed) => Err(format!("the Lease kube-system/{SCHEDULER} was last renewed at {renewed}")),
        None => Err(format!("nobody holds the Lease kube-system/{SCHEDULER}")),
    }
}
