//! Finds the formats in a CustomResourceDefinition that validation ignores. As upstream, they cause warnings. Pure.

use std::collections::BTreeSet;

use serde_json::Value;

use super::validate::list;

/// The formats of strings that kube-apiserver knows, without their hyphens.
const STRING_FORMATS: &str = "bsonobjectid uri email hostname ipv4 ipv6 cidr mac uuid uuid3 uuid4 uuid5 isbn isbn10 \
    isbn13 creditcard ssn hexcolor rgbcolor byte password date duration datetime k8sshortname k8slongname";

/// Those of all versions.
pub(super) fn unrecognized(definition: &Value) -> BTreeSet<&str> {
    let versions = list(definition, "/spec/versions").iter();
    let mut pending = Vec::from_iter(versions.map(|version| &version["schema"]["openAPIV3Schema"]));
    let mut found = BTreeSet::new();
    while let Some(schema) = pending.pop() {
        let kind = schema["type"].as_str().unwrap_or_default();
        found.extend(schema["format"].as_str().filter(|format| !is_recognized(kind, format)));
        pending.extend(schema["properties"].as_object().into_iter().flat_map(|fields| fields.values()));
        pending
            .extend(["items", "additionalProperties", "not"].into_iter().filter_map(|key| schema.get(key)));
        pending.extend(["/allOf", "/anyOf", "/oneOf"].into_iter().flat_map(|key| list(schema, key)));
    }
    found
}

fn is_recognized(kind: &str, format: &str) -> bool {
    match (kind, format) {
        (_, "") | ("integer", "int32" | "int64") | ("number", "float" | "double") => true,
        ("" | "string", _) => STRING_FORMATS.split(' ').any(|known| known == format.replace('-', "")),
        _ => false,
    }
}
