//! The body of a request to the API, as JSON, YAML or protobuf: as an object, a patch and a schema.
#![no_main]

use jiff::Timestamp;
use litek8s_machinery::decode::{self, Limits};
use litek8s_machinery::resource::{Resource, builtin, type_of};
use litek8s_machinery::schema::{TypeName, from_crd};
use litek8s_machinery::table::{IncludeObject, table};
use litek8s_machinery::{apply, defaults, field, json, patch, protobuf, validate};
use serde_json::{Value, json};

libfuzzer_sys::fuzz_target!(|body: &[u8]| {
    let (pod, limits) = (TypeName::find("core/v1.Pod").unwrap().schema(), Limits::default());
    json::without_managed_fields(body);
    json::Projection::all_except(&["metadata", "managedFields"]).parse(body);
    protobuf::transcode(pod, body);
    let text = || decode::from_json(body, &limits).or_else(|_| decode::from_yaml(body, &limits));
    let Ok(value) = protobuf::from_protobuf(body, &type_of).or_else(|_| text().map(|text| text.value)) else {
        return;
    };

    let current =
        json!({"metadata": {"finalizers": ["a"]}, "spec": {"containers": [{"name": "c"}, {"name": "d"}]}});
    let _ = (
        patch::strategic(pod, &current, &value),
        patch::json(&current, &value),
        patch::merge(&current, &value),
    );
    if let Ok(schema) = from_crd(&value) {
        let _ = validate::structural(&schema, &json!({"spec": [1, "a", null]}), &field::Path::root());
    }
    if let Some(resource) = builtin().iter().find(|resource| value["kind"] == *resource.kind) {
        create(resource, value);
    }
});

/// What the server accepts, it can send in each encoding.
fn create(resource: &Resource, mut object: Value) {
    let (schema, now) = (resource.schema.get(), Timestamp::UNIX_EPOCH);
    object["apiVersion"] = json!(resource.api_version());
    decode::prune(schema, &mut object);
    if validate::well_typed(schema, &resource.kind, &resource.version, &object).is_err() {
        return;
    }
    decode::normalize(schema, &mut object);
    defaults::apply(schema, &mut object);
    let _ = validate::object(resource, &object, None);
    let writer = apply::Writer { manager: "m", subresource: "", api_version: "v1", has_status: true, now };
    let _ = apply::apply(schema, Some(&object), &object, &writer, false);
    table(resource, &[&object], IncludeObject::Metadata, now);
    protobuf::from_protobuf(&protobuf::to_protobuf(schema, &object), &type_of).unwrap();
    protobuf::transcode(schema, &json::to_vec(&object)).unwrap();
}
