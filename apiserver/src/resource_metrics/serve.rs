//! Answers `get` and `list` of `nodes` and `pods` in `metrics.k8s.io`. Requests arrive here authorized.

use std::borrow::Cow;
use std::sync::Arc;

use http::{HeaderMap, StatusCode};
use litek8s_machinery::gvk::GroupResource;
use litek8s_machinery::selector::{FieldSelector, LabelSelector, SelectorError};
use litek8s_machinery::status::{Reason, Status};
use litek8s_store::{Object, ObjectKey, View};
use serde_json::{Value, json};

use super::objects::NodeMetrics;
use super::table::{Row, table};
use crate::api::Api;
use crate::api::discovery::resource_metrics::{GROUP, VERSION};
use crate::node_stats::{Fetched, failures};
use crate::request::{RequestContext, RequestInfo};
use crate::response::{self, Failure, Form, Offer, Output, Response, include_object};
use crate::storage::newest;

/// How many nodes without a summary the warnings of a list name.
const MAX_WARNINGS: usize = 5;

/// Whether a request is for these resources. A CustomResourceDefinition of the same group and version keeps it.
pub(crate) fn handles(api: &Api, info: &RequestInfo) -> bool {
    info.is_resource_request
        && info.api_group == GROUP
        && info.api_version == VERSION
        && api.registry.table().group_version(GROUP, VERSION).is_none()
}

/// Answers such a request.
pub(crate) async fn serve(api: &Api, ctx: &RequestContext, headers: &HeaderMap) -> Response {
    let offer = Offer { convertible: true, ..Offer::default() };
    let output = match Output::negotiate(headers, &ctx.info.query, offer) {
        Ok(output) => output,
        Err(status) => return response::status(&status, Output::JSON),
    };
    match answer(api, ctx, output.form).await {
        Ok(value) => response::value(StatusCode::OK, output, &value),
        Err(status) => response::status(&status, output),
    }
}

async fn answer(api: &Api, ctx: &RequestContext, form: Form) -> Result<Value, Failure> {
    let info = &ctx.info;
    let kind = kind(info)?;
    let objects = select(&newest(&api.replica).await?, info)?;
    let (mut rows, fetched) = measure(api, info, &objects).await;
    let is_list = info.verb == "list";
    if is_list {
        failures(&fetched).take(MAX_WARNINGS).for_each(|failure| ctx.warnings.add(failure));
    } else if rows.is_empty() {
        let mut status = Status::not_found(&GroupResource::new(GROUP, info.resource.as_str()), &info.name);
        if !objects.is_empty() {
            let why = failures(&fetched).next().unwrap_or_else(|| "it has not been measured".to_owned());
            status.message = format!("{}: {why}", status.message);
        }
        return Err(status);
    }
    let api_version = format!("{GROUP}/{VERSION}");
    for row in &mut rows {
        row.object["kind"] = json!(kind);
        row.object["apiVersion"] = json!(api_version);
    }
    let list = |kind: &str, api_version: &str, items: Vec<Value>| json!({"kind": kind, "apiVersion": api_version, "metadata": {}, "items": items});
    if let Form::Table(version) = form {
        let mut table = table(rows, include_object(&info.query)?);
        table["apiVersion"] = json!(version);
        return Ok(table);
    }
    let mut items = rows.into_iter().map(|row| row.object);
    match (form, is_list) {
        (Form::Object, true) => Ok(list(&format!("{kind}List"), &api_version, items.collect())),
        (Form::Object, false) => Ok(items.next().unwrap_or_default()),
        (Form::PartialList, true) => Ok(list(
            "PartialObjectMetadataList",
            "meta.k8s.io/v1",
            items.map(response::partial_value).collect(),
        )),
        (Form::Partial, false) => Ok(response::partial_value(items.next().unwrap_or_default())),
        _ => Err(Status::new(406, Reason::NotAcceptable, "the requested form does not fit this verb")),
    }
}

/// The kind that a request asks for; 404 or 405 if its path or verb is not served.
fn kind(info: &RequestInfo) -> Result<&'static str, Failure> {
    let kind = match (info.resource.as_str(), info.subresource.as_str()) {
        ("nodes", "") if info.namespace.is_empty() => "NodeMetrics",
        ("pods", "") if !info.namespace.is_empty() || info.verb != "get" => "PodMetrics",
        _ => return Err(Status::unknown_resource()),
    };
    match info.verb.as_str() {
        "get" | "list" => Ok(kind),
        verb => Err(Status::method_not_allowed(&GroupResource::new(GROUP, info.resource.as_str()), verb)),
    }
}

/// The Nodes or Pods that a request names.
fn select(view: &View, info: &RequestInfo) -> Result<Vec<Arc<Object>>, Failure> {
    let resource = litek8s_store::GroupResource::new("", &info.resource);
    if info.verb == "get" {
        let object = view.get(&ObjectKey::new(resource, &info.namespace, &info.name));
        return Ok(object.into_iter().cloned().collect());
    }
    let bad = |error: SelectorError| Status::bad_request(error.to_string());
    let labels = LabelSelector::parse(info.query.get("labelSelector").unwrap_or_default()).map_err(bad)?;
    let fields = FieldSelector::parse(info.query.get("fieldSelector").unwrap_or_default()).map_err(bad)?;
    fields.check(|field| matches!(field, "metadata.name" | "metadata.namespace")).map_err(bad)?;
    let matches = |object: &&Arc<Object>| {
        let ObjectKey { name, namespace, .. } = &object.key;
        labels.matches(&object.meta.labels)
            && fields.matches(|field| {
                Some(Cow::Borrowed(if field == "metadata.name" { &**name } else { &**namespace }))
            })
    };
    let namespace = Some(info.namespace.as_str()).filter(|namespace| !namespace.is_empty());
    Ok(view.list(&resource, namespace).filter(matches).cloned().collect())
}

/// A row for each of the objects that has been measured.
async fn measure(api: &Api, info: &RequestInfo, objects: &[Arc<Object>]) -> (Vec<Row>, Fetched) {
    if info.resource == "pods" {
        let (metrics, fetched) = super::of_pods(api, objects).await;
        return (metrics.iter().map(|pod| Row::new(json!(pod), &pod.usage())).collect(), fetched);
    }
    let nodes = objects.iter().map(|node| node.key.name.to_string()).collect();
    let fetched = api.summaries.fetch(api, nodes).await;
    let metrics = objects
        .iter()
        .filter_map(|node| NodeMetrics::new(node, fetched.get(&*node.key.name)?.as_ref().ok()?));
    (metrics.map(|node| Row::new(json!(node), &node.usage())).collect(), fetched)
}
