//! Keeps the served custom resources in step with the definitions in the store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use litek8s_machinery::object::condition;
use litek8s_store::{GroupResource, Object, ObjectKey};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use super::conversion::Converter;
use super::{DEFINITIONS, versions};
use crate::api::Api;
use crate::api::strategy::{Change, Strategy};
use crate::response::Failure;
use crate::storage::newest;

/// The number of events that are read from the history at a time.
const CHANGES: usize = 1000;

/// A fingerprint of what is currently served of each definition.
#[derive(Default)]
pub(super) struct Serving {
    prints: Mutex<BTreeMap<String, u64>>,
    /// The revision of each definition that was last examined. It has its own lock, so that writes of custom objects
    /// do not wait while another definition is compiled.
    revisions: Mutex<BTreeMap<String, u64>>,
}

impl Serving {
    /// Serves the definition `name` in its current stored state.
    ///
    /// It reads the newest state under a lock, so after concurrent writes the last call leaves the newest state
    /// served.
    pub(super) fn refresh(&self, api: &Api, name: &str) {
        let (group, _, plural) = DEFINITIONS;
        let key = ObjectKey::new(GroupResource::new(group, plural), "", name);
        let revisions = || self.revisions.lock().unwrap_or_else(PoisonError::into_inner);
        if api.replica.view().get(&key).is_some_and(|stored| revisions().get(name) == Some(&stored.revision))
        {
            return;
        }
        let mut prints = self.prints.lock().unwrap_or_else(PoisonError::into_inner);
        let stored = api.replica.view().get(&key).cloned();
        Self::serve(api, &mut prints, name, stored.as_deref());
        match stored {
            Some(stored) => revisions().insert(name.to_owned(), stored.revision),
            None => revisions().remove(name),
        };
    }

    fn serve(api: &Api, prints: &mut BTreeMap<String, u64>, name: &str, stored: Option<&Object>) {
        let definition = stored.and_then(|object| serde_json::from_slice::<Value>(&object.json).ok());
        let Some(definition) = definition.filter(|d| condition::is_true(d, "Established")) else {
            prints.remove(name);
            api.registry.set_custom(name, Vec::new());
            return;
        };
        let print = versions::fingerprint(&definition);
        if prints.get(name) == Some(&print) {
            return;
        }
        let converter = Converter::of(&definition, api);
        match versions::of_definition(definition, converter) {
            Ok(versions) => {
                prints.insert(name.to_owned(), print);
                api.registry.set_custom(name, versions);
            }
            Err(error) => {
                tracing::error!(definition = name, %error, "failed to serve a stored CustomResourceDefinition, skipping it")
            }
        }
    }
}

fn strategy(api: &Api) -> Option<Arc<dyn Strategy>> {
    let (group, version, plural) = DEFINITIONS;
    api.registry.get(group, version, plural).map(|served| served.strategy.clone())
}

/// Serves all definitions in the store, and no others. Called before the first request is answered, and when changes
/// were missed.
pub(crate) fn load(api: &Api) {
    let Some(strategy) = strategy(api) else { return };
    let (group, _, plural) = DEFINITIONS;
    let view = api.replica.view();
    let stored =
        view.list(&GroupResource::new(group, plural), None).map(|object| object.key.name.to_string());
    for name in stored.chain(api.registry.custom_names()).collect::<BTreeSet<_>>() {
        strategy.after_write(api, Change::Stored(&named(&name)));
    }
}

/// Follows the definitions that were changed through other servers, until `stop`.
pub(crate) async fn follow(api: Arc<Api>, stop: CancellationToken) {
    let Some(strategy) = strategy(&api) else { return };
    let (group, _, plural) = DEFINITIONS;
    let definitions = GroupResource::new(group, plural);
    let mut changes = api.replica.changes(&definitions);
    let mut cursor = api.replica.view().revision();
    load(&api);
    loop {
        changes.borrow_and_update();
        // No view is kept while waiting: it holds the whole history of its time.
        let events = api.replica.view().events_of(&definitions, cursor, CHANGES);
        match events {
            Ok(events) if events.is_empty() => {
                tokio::select! {
                    () = stop.cancelled() => return,
                    changed = changes.changed() => if changed.is_err() { return },
                }
            }
            Ok(events) => {
                cursor = events.last().map_or(cursor, |event| event.revision);
                for event in &events {
                    strategy.after_write(&api, Change::Stored(&named(&event.object.key.name)));
                }
            }
            Err(_) => {
                cursor = api.replica.view().revision();
                load(&api);
            }
        }
    }
}

/// Serves a resource as its newest definition says, after a read barrier: another server may already have told the
/// client that it is established, or that it has a new schema. The core group has no definitions.
pub(crate) async fn look_again(api: &Api, group: &str, resource: &str) -> Result<(), Failure> {
    let Some(strategy) = strategy(api).filter(|_| !group.is_empty()) else { return Ok(()) };
    let view = newest(&api.replica).await?;
    let name = format!("{resource}.{group}");
    let (of, _, plural) = DEFINITIONS;
    if view.get(&ObjectKey::new(GroupResource::new(of, plural), "", &name)).is_some() {
        strategy.after_write(api, Change::Stored(&named(&name)));
    }
    Ok(())
}

fn named(name: &str) -> Value {
    serde_json::json!({"metadata": {"name": name}})
}
