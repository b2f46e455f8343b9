//! The leader's controller for aggregated ClusterRoles (`aggregationRule`): copies the rules of the selected roles
//! into them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use litek8s_machinery::selector::LabelSelector;
use litek8s_raft::Replica;
use litek8s_store::{Command, GroupResource, Object, Precondition, View};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use super::RBAC_GROUP;
use crate::decoding;

/// The delay after a change before the roles are computed again, so that one pass covers several changes.
const SETTLE: Duration = Duration::from_millis(100);
/// The delay before a failed write is retried.
const RETRY: Duration = Duration::from_millis(500);

/// Keeps aggregated ClusterRoles up to date while this server leads in `term`.
pub async fn run(replica: Replica, term: u64, shutdown: CancellationToken) {
    let mut changes = replica.changes(&cluster_roles());
    loop {
        changes.borrow_and_update();
        let mut failed = false;
        for update in updates(&replica.view()) {
            if let Err(error) = replica.propose(update, Some(term)).await {
                failed = true;
                tracing::debug!(%error, "an aggregated ClusterRole was not written, will try again");
            }
        }
        tokio::select! {
            () = shutdown.cancelled() => return,
            changed = changes.changed() => if changed.is_err() { return },
            // Retry failed writes even if no ClusterRole changes.
            () = tokio::time::sleep(RETRY), if failed => {}
        }
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = tokio::time::sleep(SETTLE) => {}
        }
    }
}

fn cluster_roles() -> GroupResource {
    GroupResource::new(RBAC_GROUP, "clusterroles")
}

/// The updates for all aggregated roles whose rules are not those of the roles that they select.
fn updates(view: &View) -> Vec<Command> {
    let roles: Vec<(Arc<Object>, Value)> = view
        .list(&cluster_roles(), None)
        .filter_map(|object| Some((object.clone(), decoding::stored(object).ok()?)))
        .collect();
    roles.iter().filter_map(|(object, role)| update(object, role, &roles)).collect()
}

fn update(object: &Object, role: &Value, roles: &[(Arc<Object>, Value)]) -> Option<Command> {
    let rules = gathered(role, object, roles)?;
    let current = role["rules"].as_array().map_or(&[][..], Vec::as_slice);
    if current == rules {
        return None;
    }
    let mut role = role.clone();
    role["rules"] = Value::Array(rules);
    role["metadata"].as_object_mut()?.remove("resourceVersion");
    Some(Command::Update {
        key: object.key.clone(),
        object: Bytes::from(serde_json::to_vec(&role).ok()?),
        precondition: Precondition::at(object.revision),
        claims: object.claims.to_vec(),
    })
}

/// The rules that an aggregated role should have: those of the selected roles, ordered by role name, without
/// duplicates. `None` if the role is not aggregated.
fn gathered(role: &Value, object: &Object, roles: &[(Arc<Object>, Value)]) -> Option<Vec<Value>> {
    let selectors = role["aggregationRule"]["clusterRoleSelectors"].as_array()?;
    let selectors: Vec<LabelSelector> =
        selectors.iter().filter_map(|s| LabelSelector::from_json(s).ok()).collect();
    let mut rules: Vec<Value> = Vec::new();
    let selected: BTreeMap<&str, &Value> = roles
        .iter()
        .filter(|(other, _)| other.key != object.key && other.meta.deletion_timestamp.is_none())
        .filter(|(other, _)| selectors.iter().any(|selector| selector.matches(&other.meta.labels)))
        .map(|(other, value)| (&*other.key.name, value))
        .collect();
    for rule in selected.values().filter_map(|value| value["rules"].as_array()).flatten() {
        if !rules.contains(rule) {
            rules.push(rule.clone());
        }
    }
    Some(rules)
}

#[cfg(test)]
mod tests {
    use litek8s_store::{Entry, Limits, ObjectKey, Store};
    use serde_json::json;

    use super::*;

    fn apply(store: &mut Store, command: Command) {
        store.apply(1, Entry { session: 0, sequence: 0, acknowledged: 0, bound_term: None, command });
    }

    fn role(store: &mut Store, name: &str, object: Value) {
        let key = ObjectKey::new(GroupResource::new(RBAC_GROUP, "clusterroles"), "", name);
        apply(store, Command::Create { key, object: Bytes::from(object.to_string()), claims: vec![] });
    }

    fn rules(store: &Store, name: &str) -> Value {
        let key = ObjectKey::new(GroupResource::new(RBAC_GROUP, "clusterroles"), "", name);
        serde_json::from_slice::<Value>(&store.view().get(&key).unwrap().json).unwrap()["rules"].clone()
    }

    #[test]
    fn roles_that_gather_settle_also_through_each_other() {
        let mut store = Store::new(Limits::default());
        let gathers = |label: &str| json!({"clusterRoleSelectors": [{"matchLabels": {label: "true"}}]});
        let rule = |verb: &str| json!({"verbs": [verb]});
        role(
            &mut store,
            "admin",
            json!({"metadata": {"name": "admin"}, "aggregationRule": gathers("to-admin")}),
        );
        role(
            &mut store,
            "edit",
            json!({"metadata": {"name": "edit", "labels": {"to-admin": "true"}}, "aggregationRule": gathers("to-edit")}),
        );
        let labels = json!({"to-edit": "true", "to-admin": "true"});
        role(
            &mut store,
            "a",
            json!({"metadata": {"name": "a", "labels": labels}, "rules": [rule("get"), rule("list")]}),
        );
        role(
            &mut store,
            "b",
            json!({"metadata": {"name": "b", "labels": {"to-edit": "true"}}, "rules": [rule("get")]}),
        );
        let mut rounds = 0;
        loop {
            let commands = updates(&store.view());
            if commands.is_empty() {
                break;
            }
            rounds += 1;
            assert!(rounds < 5, "it settles");
            commands.into_iter().for_each(|command| apply(&mut store, command));
        }
        let both = json!([rule("get"), rule("list")]);
        assert_eq!((rules(&store, "edit"), rules(&store, "admin")), (both.clone(), both));
    }
}
