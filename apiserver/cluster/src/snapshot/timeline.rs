//! Starts a new [timeline](litek8s_protocol::backup::timeline) of backups in a restored cluster, which stays unused until the owner
//! confirms the restore.

use jiff::Timestamp;
use litek8s_machinery::object::metadata;
use litek8s_protocol::backup::timeline;
use litek8s_store::{Command, GroupResource, ObjectKey, View};
use serde_json::Value;

use super::backup_settings;
use crate::storage::put;

pub(super) fn start(view: &View, now: Timestamp) -> Option<Command> {
    let key = ObjectKey::new(GroupResource::new("", "namespaces"), "", "kube-system");
    let found = view.get(&key)?;
    let mut namespace: Value = serde_json::from_slice(&found.json).ok()?;
    let annotations = metadata::object(&mut namespace["metadata"], "annotations");
    let annotation = &mut annotations[timeline::ANNOTATION];
    *annotation = timeline::next(timeline::parse(annotation.as_str()), now).to_string().into();
    // A new machine may not know the time yet, and a run in the snapshot must not count as one after the restore.
    let restored = backup_settings::last_schedule_time(view).map_or(now, |last| last.max(now));
    annotations[timeline::UNCONFIRMED] = format!("{restored:.0}").into();
    Some(put(Some(found), key, &namespace))
}
