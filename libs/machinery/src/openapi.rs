//! OpenAPI documents. Version 3 has one for each group and version, version 2 one for the whole server. They hold the
//! schemas, with the extensions that kubectl and other clients read, and the paths with their operations. The same
//! resources always give the same document.

mod dialect;
mod document;
mod gnostic;
mod names;
mod operations;
mod paths;
mod schemas;
mod swagger;
mod writer;

use std::sync::Arc;

use serde_json::{Map, Value, json};

use crate::gvk::GroupVersion;
use crate::resource::Resource;
use dialect::Dialect;
use document::{Parts, Section};

pub use names::{list_name, model_name};
pub use swagger::Swagger;

/// The Kubernetes version whose API the documents describe.
const VERSION: &str = "v1.37.0";

/// `/openapi/v3/…`: the document of one group and version, as JSON.
pub fn v3(version: &GroupVersion, resources: &[Arc<Resource>]) -> Vec<u8> {
    let of_version = |one: &&Arc<Resource>| one.group == version.group && one.version == version.version;
    let Parts { paths, schemas } = Parts::of(resources.iter().filter(of_version), Dialect::V3);
    let components = Section::Object(vec![
        ("schemas", Section::Texts(&schemas)),
        ("securitySchemes", Section::Value(json!({"BearerToken": bearer()}))),
    ]);
    document::json(&[
        ("openapi", Section::Value(json!("3.0.0"))),
        ("info", Section::Value(info())),
        ("paths", Section::Texts(&paths)),
        ("components", components),
    ])
}

/// `/openapi/v3`: the URLs of the documents. Each version comes with a hash that changes with its document.
pub fn v3_index<'a>(versions: impl IntoIterator<Item = (&'a GroupVersion, String)>) -> Value {
    let path = |version: &GroupVersion| {
        if version.group.is_empty() { format!("api/{version}") } else { format!("apis/{version}") }
    };
    let one = |(version, hash): (&GroupVersion, String)| {
        let path = path(version);
        let url = format!("/openapi/v3/{path}?hash={hash}");
        (path, json!({"serverRelativeURL": url}))
    };
    json!({"paths": versions.into_iter().map(one).collect::<Map<_, _>>()})
}

fn bearer() -> Value {
    json!({"type": "apiKey", "in": "header", "name": "authorization", "description": "Bearer Token authentication"})
}

fn info() -> Value {
    json!({"title": "Kubernetes", "version": VERSION})
}

#[cfg(test)]
pub(crate) mod tests;
