//! The strategy of CustomResourceDefinitions: sets defaults, accepts names, records stored versions, and makes the
//! server serve a definition as soon as it is written.

use litek8s_machinery::field::FieldError;
use litek8s_machinery::object::condition::{self, Condition};
use litek8s_machinery::object::metadata;
use serde_json::{Value, json};

use super::condition::observe;
use super::names::settle_among;
use super::served::Serving;
use super::{CLEANUP_FINALIZER, formats, validate};
use crate::api::Api;
use crate::api::strategy::{Change, Strategy, WriteContext};
use crate::response::Failure;

/// The strategy of CustomResourceDefinitions.
#[derive(Default)]
pub(crate) struct Definitions {
    serving: Serving,
}

impl Strategy for Definitions {
    fn prepare_create(&self, cx: &WriteContext<'_>, object: &mut Value) -> Result<(), Failure> {
        warn_about_formats(cx, object, &Value::Null);
        set_defaults(object);
        object["status"] = json!({"conditions": [], "acceptedNames": {}, "storedVersions": []});
        note_stored_version(object);
        settle_among(cx.view, object, cx.now);
        observe(object, generation(object));
        Ok(())
    }

    fn prepare_update(&self, cx: &WriteContext<'_>, object: &mut Value, old: &Value) -> Result<(), Failure> {
        warn_about_formats(cx, object, old);
        set_defaults(object);
        note_stored_version(object);
        settle_among(cx.view, object, cx.now);
        // The caller increments `generation` after this if the spec changed.
        let changed = object["spec"] != old["spec"];
        observe(object, generation(old).max(0) + i64::from(changed));
        Ok(())
    }

    fn validate(&self, _: &WriteContext<'_>, object: &Value, old: Option<&Value>) -> Vec<FieldError> {
        validate::definition(object, old)
    }

    /// The finalizer that is added with the mark keeps the definition until its objects are gone.
    fn held(&self, object: &Value) -> bool {
        !metadata::is_deleting(object)
    }

    fn mark_deleting(&self, object: &mut Value) {
        let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
        if conditions.any(|condition| condition["type"] == "Terminating") {
            return;
        }
        let mut finalizers = metadata::finalizers(object);
        if !finalizers.contains(&CLEANUP_FINALIZER) {
            finalizers.push(CLEANUP_FINALIZER);
        }
        let finalizers = Value::from(finalizers);
        metadata::set(object, "finalizers", Some(finalizers));
        let since = metadata::text(object, "deletionTimestamp").parse().unwrap_or_default();
        let condition = Condition {
            ty: "Terminating",
            status: "True",
            reason: "InstanceDeletionPending",
            message: "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon",
        };
        condition::set_observed(object, &condition, since);
    }

    fn after_write(&self, api: &Api, change: Change<'_>) {
        let (Change::Stored(object) | Change::Deleted(object)) = change;
        self.serving.refresh(api, metadata::text(object, "name"));
    }
}

fn warn_about_formats(cx: &WriteContext<'_>, definition: &Value, old: &Value) {
    for format in formats::unrecognized(definition).difference(&formats::unrecognized(old)) {
        cx.warnings.add(format!("unrecognized format {format:?}"));
    }
}

fn generation(definition: &Value) -> i64 {
    metadata::field(definition, "generation").and_then(Value::as_i64).unwrap_or(0)
}

/// Fills in the fields that a definition may omit.
pub(super) fn set_defaults(definition: &mut Value) {
    let spec = metadata::object(definition, "spec");
    if spec["conversion"].is_null() {
        spec["conversion"] = json!({"strategy": "None"});
    }
    let names = metadata::object(spec, "names");
    let kind = names["kind"].as_str().unwrap_or_default().to_owned();
    if names["singular"].as_str().unwrap_or_default().is_empty() {
        names["singular"] = Value::from(kind.to_lowercase());
    }
    if names["listKind"].as_str().unwrap_or_default().is_empty() && !kind.is_empty() {
        names["listKind"] = Value::from(format!("{kind}List"));
    }
}

/// Adds the storage version to `status.storedVersions`.
fn note_stored_version(definition: &mut Value) {
    let versions = definition.pointer("/spec/versions").and_then(Value::as_array);
    let storage = versions.into_iter().flatten().find(|v| v["storage"] == true).map(|v| v["name"].clone());
    let status = metadata::object(definition, "status");
    if !status["storedVersions"].is_array() {
        status["storedVersions"] = json!([]);
    }
    if let (Some(storage), Some(stored)) = (storage, status["storedVersions"].as_array_mut())
        && !stored.contains(&storage)
    {
        stored.push(storage);
    }
}
