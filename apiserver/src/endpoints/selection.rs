//! The label and field selectors of a request, matched against stored objects. An object is parsed only for fields
//! that are not in its metadata.

use std::borrow::Cow;
use std::sync::Arc;

use litek8s_machinery::resource::Resource;
use litek8s_machinery::schema::{Schema, Type};
use litek8s_machinery::selector::{FieldSelector, LabelSelector};
use litek8s_machinery::status::Status;
use litek8s_store::{Object, View};
use serde_json::Value;

use crate::api::Api;
use crate::api::registry::Served;
use crate::node_index::{self, NODE_NAME, OnNode};
use crate::request::RequestInfo;
use crate::response::Failure;

/// What a list, watch or deletecollection selects.
pub(crate) struct Selection {
    labels: LabelSelector,
    fields: FieldSelector,
    /// The node, if only the pods of one node are selected.
    on_node: Option<OnNode>,
    /// The selector's fields other than name, namespace and that node.
    body: Vec<BodyField>,
}

/// A field that a selector names, other than name and namespace.
struct BodyField {
    label: String,
    /// Where the field is found: the first of these paths with a non-empty value.
    paths: Vec<Vec<String>>,
    /// The value that an absent field is compared as: the zero value of its Go type.
    absent: &'static str,
}

/// The path of a field in the stored object, which can be of another kind with renamed fields.
fn as_stored(resource: &Resource, path: &[String]) -> Vec<String> {
    let mut path = path.to_vec();
    let renames = resource.stored.as_ref().map_or(&[][..], |stored| &stored.renames);
    if let Some(first) = path.first_mut()
        && let Some((_, stored)) = renames.iter().find(|(shown, _)| **shown == **first)
    {
        *first = stored.to_string();
    }
    path
}

impl Selection {
    /// Parses the selectors of a request; 400 for fields that the resource cannot be selected by.
    pub(crate) fn parse(served: &Served, info: &RequestInfo) -> Result<Self, Failure> {
        let bad = |error: litek8s_machinery::selector::SelectorError| Status::bad_request(error.to_string());
        let given = |name: &str| info.query.get(name).unwrap_or_default();
        let labels = LabelSelector::parse(given("labelSelector")).map_err(bad)?;
        let mut fields = FieldSelector::parse(given("fieldSelector")).map_err(bad)?;
        let resource = &served.resource;
        fields.check(|label| resource.is_selectable(label)).map_err(bad)?;
        if !info.name.is_empty() {
            match fields.exact("metadata.name") {
                Some(name) if name == info.name => {}
                None if fields.is_everything() => {
                    fields = FieldSelector::parse(&format!("metadata.name={}", info.name)).map_err(bad)?;
                }
                _ => {
                    return Err(Status::bad_request(
                        "fieldSelector metadata.name doesn't match requested name",
                    ));
                }
            }
        }
        let schema = resource.schema.get();
        let node =
            fields.exact(NODE_NAME).filter(|node| !node.is_empty() && served.key == node_index::pods());
        let on_node = node.map(OnNode::new);
        let body = fields
            .terms()
            .iter()
            .filter(|term| !is_metadata(&term.field))
            .filter(|term| on_node.is_none() || term.field != NODE_NAME)
            .filter_map(|term| {
                let paths = find(resource, &term.field)?;
                let absent = zero_value(schema, paths.first()?);
                let paths = paths.iter().map(|path| as_stored(resource, path)).collect();
                Some(BodyField { label: term.field.clone(), absent, paths })
            })
            .collect();
        Ok(Self { labels, fields, on_node, body })
    }

    /// Whether all objects are selected.
    pub(crate) fn is_everything(&self) -> bool {
        self.labels.is_everything() && self.fields.is_everything()
    }

    /// The name, if only an object with this name can be selected.
    pub(crate) fn only_name(&self) -> Option<&str> {
        self.fields.exact("metadata.name")
    }

    /// The objects of `view` among which the selected ones are, in the order of lists; `None` if no index narrows
    /// them down.
    pub(crate) fn indexed<'a>(
        &self,
        api: &Api,
        view: &'a View,
        namespace: Option<&str>,
    ) -> Option<Vec<&'a Arc<Object>>> {
        let mut pods = api.authorizer.node_index.pods(view, self.on_node.as_ref()?.node());
        pods.retain(|pod| namespace.is_none_or(|only| *pod.key.namespace == *only));
        Some(pods)
    }

    /// Whether the object is selected.
    pub(crate) fn matches(&self, object: &Object) -> bool {
        self.on_node.as_ref().is_none_or(|node| node.matches(object)) && self.matches_indexed(object)
    }

    /// Like [`Self::matches`] for an object that [`Self::indexed`] returned, whose node need not be read again.
    pub(crate) fn matches_indexed(&self, object: &Object) -> bool {
        if !self.labels.matches(&object.meta.labels) {
            return false;
        }
        if self.fields.is_everything() {
            return true;
        }
        let parsed = (!self.body.is_empty())
            .then(|| serde_json::from_slice::<Value>(&object.json).unwrap_or_default());
        self.fields.matches(|label| match label {
            "metadata.name" => Some(Cow::Borrowed(&*object.key.name)),
            "metadata.namespace" => Some(Cow::Borrowed(&*object.key.namespace)),
            NODE_NAME if self.on_node.is_some() => self.on_node.as_ref().map(|node| node.node().into()),
            other => {
                let field = self.body.iter().find(|f| f.label == other)?;
                Some(Cow::Owned(field.value(parsed.as_ref()?)))
            }
        })
    }
}

impl BodyField {
    fn value(&self, object: &Value) -> String {
        let found = self.paths.iter().filter_map(|path| text_at(object, path)).find(|text| !text.is_empty());
        found.unwrap_or_else(|| self.absent.to_owned())
    }
}

/// The scalar at a path, as text.
fn text_at(object: &Value, path: &[String]) -> Option<String> {
    let found = path.iter().try_fold(object, |at, step| match at.as_array() {
        Some(items) => items.get(step.parse::<usize>().ok()?),
        None => at.get(step),
    });
    match found? {
        Value::String(text) => Some(text.clone()),
        Value::Bool(flag) => Some(flag.to_string()),
        Value::Number(number) => Some(number.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

fn is_metadata(label: &str) -> bool {
    matches!(label, "metadata.name" | "metadata.namespace")
}

fn find(resource: &Resource, label: &str) -> Option<Vec<Vec<String>>> {
    let paths = resource.field_selector(label)?.paths.iter();
    Some(paths.map(|path| path.trim_start_matches('.').split('.').map(str::to_owned).collect()).collect())
}

fn zero_value(schema: &Schema, path: &[String]) -> &'static str {
    let found = path.iter().try_fold(schema, |at, step| at.field(step).or_else(|| at.item()));
    match found.map(|s| s.ty) {
        Some(Type::Boolean) => "false",
        Some(Type::Integer | Type::Number) => "0",
        Some(Type::Any | Type::String | Type::Object | Type::Array | Type::IntOrString) | None => "",
    }
}
