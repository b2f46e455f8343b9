//! OpenAPI version 2: one document for the whole server, into which the documents of other API servers can be merged.

use std::sync::Arc;

use serde_json::{Value, json};

use super::dialect::Dialect;
use super::document::{self, Parts, Section};
use super::{bearer, gnostic, info};
use crate::resource::Resource;

/// The document at `/openapi/v2`.
pub struct Swagger {
    parts: Parts,
}

impl Swagger {
    /// The document of these resources.
    pub fn new(resources: &[Arc<Resource>]) -> Self {
        Self { parts: Parts::of(resources, Dialect::V2) }
    }

    /// Merges the `paths` and `definitions` of another document into this one.
    ///
    /// A definition whose name is present already is kept as it is: the same name means the same type of the same Go
    /// package.
    pub fn merge(&mut self, other: &Value) {
        let Parts { paths, schemas } = &mut self.parts;
        for (into, section) in [(paths, "paths"), (schemas, "definitions")] {
            for (name, value) in other[section].as_object().into_iter().flatten() {
                into.entry(name.clone()).or_insert_with(|| value.to_string());
            }
        }
    }

    /// The document as JSON.
    pub fn json(&self) -> Vec<u8> {
        let mut sections: Vec<_> =
            head().into_iter().map(|(name, value)| (name, Section::Value(value))).collect();
        sections.push(("paths", Section::Texts(&self.parts.paths)));
        sections.push(("definitions", Section::Texts(&self.parts.schemas)));
        document::json(&sections)
    }

    /// The document as gnostic's `openapi_v2.Document`, which client-go asks for.
    pub fn protobuf(&self) -> Vec<u8> {
        gnostic::document(&json_object(head()), &self.parts.paths, &self.parts.schemas)
    }
}

fn head() -> [(&'static str, Value); 4] {
    [
        ("swagger", json!("2.0")),
        ("info", info()),
        ("securityDefinitions", json!({"BearerToken": bearer()})),
        ("security", json!([{"BearerToken": []}])),
    ]
}

fn json_object(fields: impl IntoIterator<Item = (&'static str, Value)>) -> Value {
    Value::Object(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_there_already_stays() {
        let mut swagger = Swagger::new(&[]);
        let status = "io.k8s.apimachinery.pkg.apis.meta.v1.Status";
        swagger.merge(&json!({"paths": {"/apis/g/v1/": {}}, "definitions": {status: "theirs", "A": {"type": "object"}}}));
        let document: Value = serde_json::from_slice(&swagger.json()).unwrap();
        assert_eq!(document["definitions"][status]["type"], "object");
        assert_eq!(document["definitions"]["A"], json!({"type": "object"}));
        assert_eq!(document["paths"], json!({"/apis/g/v1/": {}}));
    }
}
