//! Keeps a deleted VolumeAttributesClass while a claim or a volume names it, by a finalizer (KEP-3751).

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use litek8s_machinery::object::metadata;
use litek8s_machinery::status::Status;
use litek8s_store::{GroupResource, Object, ObjectKey};
use litek8s_workloads::{ATTRIBUTES_CLASS_PROTECTION, Change};
use memchr::memmem;
use serde_json::Value;

use super::controller::{Context, Controller, Outcome, Work};
use super::work_queue::WorkQueue;
use crate::decoding;
use crate::endpoints::internal::{CONTROLLER_MANAGER, Internal, controller_user};

const ACCOUNT: &str = "volumeattributesclass-protection-controller";
const GROUP: &str = "storage.k8s.io";
const CLASSES: &str = "volumeattributesclasses";
const CLAIMS: &str = "persistentvolumeclaims";
const VOLUMES: &str = "persistentvolumes";

/// Adds the finalizer to classes that lack it, and removes it from deleted ones that nothing names.
pub(super) struct Protection;

impl Controller for Protection {
    fn name(&self) -> &'static str {
        "volume-attributes-class-protection"
    }

    fn list(&mut self, cx: &Context<'_>, queue: &mut WorkQueue) {
        queue.extend(cx.view.list(&GroupResource::new(GROUP, CLASSES), None).map(|class| class.key.clone()));
    }

    fn on_change(&mut self, _: &Context<'_>, change: &Change<'_>, queue: &mut WorkQueue) {
        let key = &change.event.object.key;
        match (&*key.resource.group, &*key.resource.resource) {
            (GROUP, CLASSES) => queue.add(key.clone()),
            ("", CLAIMS | VOLUMES) => {
                let names = change.event.previous.iter().flat_map(|previous| classes_of(previous));
                queue.extend(names.map(|name| ObjectKey::new(GroupResource::new(GROUP, CLASSES), "", &name)));
            }
            _ => {}
        }
    }

    fn sync(&mut self, cx: &Context<'_>, key: &ObjectKey) -> Work {
        let Some(class) = cx.view.get(key).cloned() else { return Work::default() };
        let mut users =
            [CLAIMS, VOLUMES].into_iter().flat_map(|it| cx.view.list(&GroupResource::new("", it), None));
        let mut finalizers = class.meta.finalizers.clone();
        let position = finalizers.iter().position(|it| it == ATTRIBUTES_CLASS_PROTECTION);
        match (position, class.meta.is_terminating()) {
            (None, false) => finalizers.push(ATTRIBUTES_CLASS_PROTECTION.to_owned()),
            (Some(at), true) if !users.any(|user| classes_of(user).contains(&*key.name)) => {
                _ = finalizers.remove(at)
            }
            _ => return Work::default(),
        }
        let (api, term) = (cx.api.clone(), cx.term);
        let write = async move {
            let served = api.registry.get(GROUP, "v1", CLASSES).ok_or_else(Status::unknown_resource)?;
            let mut class = served.value(&class)?;
            metadata::set(&mut class, "finalizers", Some(Value::from(finalizers)));
            let user = controller_user(ACCOUNT);
            Internal { api: &api, user: &user, manager: CONTROLLER_MANAGER, term }
                .update(&served, "", class)
                .await
        };
        Work::writing(async move { Outcome::of_update(write.await) })
    }
}

/// The classes that a volume has, or that a claim asks for, has, or is being changed to.
fn classes_of(object: &Object) -> BTreeSet<String> {
    if memmem::find(&object.json, b"AttributesClassName").is_none() {
        return BTreeSet::new();
    }
    if *object.key.resource.resource == *VOLUMES {
        let volume: PersistentVolume = decoding::stored(object).unwrap_or_default();
        return volume.spec.and_then(|spec| spec.volume_attributes_class_name).into_iter().collect();
    }
    let claim: PersistentVolumeClaim = decoding::stored(object).unwrap_or_default();
    let status = claim.status.unwrap_or_default();
    let names = [
        claim.spec.and_then(|spec| spec.volume_attributes_class_name),
        status.current_volume_attributes_class_name,
        status.modify_volume_status.and_then(|it| it.target_volume_attributes_class_name),
    ];
    names.into_iter().flatten().collect()
}
