//! Turns stored objects into the changes that `litek8s_scheduler` takes.

use litek8s_machinery::json::without_managed_fields;
use litek8s_protocol::local_path::config::{NAME, NAMESPACES};
use litek8s_scheduler::{Change, Key, Kind};
use litek8s_store::{GroupResource, Object, View};

use crate::decoding;

/// Every object of a [`Kind`], and the configuration of `local-path`.
pub(super) fn read_all(view: &View, apply: &mut dyn FnMut(&Change)) {
    for namespace in NAMESPACES {
        for object in view.list(&GroupResource::new("", "configmaps"), Some(namespace)) {
            read_local_path_config(object, true).iter().for_each(&mut *apply);
        }
    }
    for kind in Kind::ALL {
        let (group, plural) = kind.resource();
        for object in view.list(&GroupResource::new(group, plural), None) {
            apply(&read(kind, object, true));
        }
    }
}

pub(super) fn read(kind: Kind, object: &Object, exists: bool) -> Change {
    let key = Key { namespace: object.key.namespace.clone(), name: object.key.name.clone() };
    let mended = |_| Change::parse(kind, key.clone(), Some(&*decoding::stored_json(object)));
    let json: Option<&[u8]> = exists.then_some(&*object.json);
    // Only of pods: the binder reads the managers of a PersistentVolume.
    let json = json.map(|json| if kind == Kind::Pod { without_managed_fields(json) } else { json.into() });
    let parsed = Change::parse(kind, key.clone(), json.as_deref()).or_else(mended);
    parsed.unwrap_or_else(|error| {
        tracing::warn!(?kind, %key, %error, "failed to read an object for scheduling, ignoring its content");
        Change::unreadable(kind, key)
    })
}

/// `None` for any other object.
pub(super) fn read_local_path_config(object: &Object, exists: bool) -> Option<Change> {
    let (namespace, name) = (&*object.key.namespace, &*object.key.name);
    let is_config = name == NAME
        && NAMESPACES.contains(&namespace)
        && object.key.resource == GroupResource::new("", "configmaps");
    is_config.then(|| Change::local_path_config(Key::new(namespace, name), exists.then_some(&*object.json)))
}
