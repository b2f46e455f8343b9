//! The BackupConfig and its Secret, as a snapshot has them.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use jiff::Timestamp;
use litek8s_store::{Command, GroupResource, ObjectKey, View};
use serde_json::Value;

use crate::storage::put;

pub(super) fn config(view: &View) -> Option<Value> {
    let key = ObjectKey::new(GroupResource::new("litek8s.dev", "backupconfigs"), "", "default");
    serde_json::from_slice(&view.get(&key)?.json).ok()
}

pub(super) fn last_schedule_time(view: &View) -> Option<Timestamp> {
    config(view)?["status"]["lastScheduleTime"].as_str()?.parse().ok()
}

/// The commands that put each repository's values into its Secret, if that has other ones. Credentials that were replaced
/// after the snapshot would not open the repository, and an earlier passphrase may have been exposed.
pub(super) fn update_secrets(view: &View, secrets: &[(String, BTreeMap<String, String>)]) -> Vec<Command> {
    let config = config(view).unwrap_or_default();
    let mut by_name = BTreeMap::<&str, BTreeMap<_, _>>::new();
    for (repository, values) in secrets {
        if let Some(name) = secret_name(&config, repository) {
            by_name.entry(name).or_default().extend(values.clone());
        }
    }
    by_name.iter().filter_map(|(name, values)| update_secret(view, name, values)).collect()
}

/// The settings that are in force come first, because the spec may have a change that has never worked.
fn secret_name<'a>(config: &'a Value, repository: &str) -> Option<&'a str> {
    let places = ["/status/inForce", "/status/copy/inForce", "/spec", "/spec/copy"];
    let mut places = places.into_iter().filter_map(|place| config.pointer(place));
    places.find(|place| place["repository"] == repository)?["secretName"].as_str()
}

fn update_secret(view: &View, name: &str, values: &BTreeMap<String, String>) -> Option<Command> {
    let key = ObjectKey::new(GroupResource::new("", "secrets"), "kube-system", name);
    let found = view.get(&key)?;
    let mut secret: Value = serde_json::from_slice(&found.json).ok()?;
    let data = secret.get_mut("data")?.as_object_mut()?;
    let mut has_changed = false;
    for (key, value) in values {
        let stored = data.get(key).and_then(|it| BASE64_STANDARD.decode(it.as_str()?).ok());
        let stored = stored.and_then(|bytes| litek8s_daemon::text::decode(&bytes).ok());
        if stored.is_none_or(|stored| stored.trim() != value) {
            data.insert(key.clone(), BASE64_STANDARD.encode(value).into());
            has_changed = true;
        }
    }
    has_changed.then(|| put(Some(found), key, &secret))
}
