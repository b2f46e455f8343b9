//! Lists the kinds that have a status and are not in the snapshot, such as autoscalers and custom resources, and the
//! webhooks' configurations. Of an object, only its metadata, conditions and progress are kept.

use std::time::Duration;

use crate::inspect::request::{self, Failure};
use futures::future::BoxFuture;
use jiff::Timestamp;
use kube::Client;
use kube::api::ObjectMeta;
use serde_json::Value;

use super::collect;

/// The time for the discovery, and again for the lists.
const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_KINDS: usize = 200;
/// Of each kind.
const MAX_OBJECTS: usize = 500;
/// Their kinds are in the snapshot, or their conditions tell of no lasting fault.
const SKIPPED_GROUPS: [&str; 10] = [
    "apiextensions.k8s.io",
    "apps",
    "batch",
    "certificates.k8s.io",
    "flowcontrol.apiserver.k8s.io",
    "litek8s.dev",
    "netwrangler.dev",
    "networking.k8s.io",
    "policy.networking.k8s.io",
    "storage.k8s.io",
];

/// An object of any kind.
#[derive(Debug, Default)]
pub(crate) struct Object {
    /// As findings name it.
    pub(crate) title: String,
    pub(crate) metadata: ObjectMeta,
    /// Also those of its parts, such as a route's parents.
    pub(crate) conditions: Vec<Value>,
    /// The title of the workload that it scales.
    pub(crate) scales: Option<String>,
    pub(crate) webhooks: Vec<Value>,
    /// When anything but its status was last written.
    pub(crate) written: Option<Timestamp>,
    pub(crate) progress: Progress,
    /// Of a disruption budget: how many pods must be healthy, and how many it covers.
    pub(crate) budget: Option<(i64, i64)>,
}

/// How far a controller has come with an object's spec.
#[derive(Debug, Default)]
pub(crate) enum Progress {
    /// Also if the status does not tell, or no controller is to act.
    #[default]
    Current,
    NoStatus,
    /// It still has the Gateway API's default condition, with this message.
    Pending(String),
    Behind {
        observed: i64,
        present: i64,
    },
}

impl Progress {
    fn of(object: &Value) -> Self {
        let (spec, status) = (&object["spec"], &object["status"]);
        let is_default = |one: &&Value| {
            one["type"] == "Accepted" && one["status"] == "Unknown" && one["reason"] == "Pending"
        };
        let generations =
            status["observedGeneration"].as_i64().zip(object["metadata"]["generation"].as_i64());
        if spec.is_null() || spec["suspend"] == true || spec["paused"] == true {
            Self::Current
        } else if status.as_object().is_none_or(|fields| fields.is_empty()) {
            Self::NoStatus
        } else if let Some(condition) = items(&status["conditions"]).iter().find(is_default) {
            Self::Pending(condition["message"].as_str().unwrap_or_default().to_owned())
        } else {
            // Some controllers leave the field at 0.
            let behind = generations.filter(|(observed, present)| *observed != 0 && observed < present);
            behind.map_or(Self::Current, |(observed, present)| Self::Behind { observed, present })
        }
    }
}

impl Object {
    pub(crate) fn new(kind: &str, object: &Value) -> Option<Self> {
        let mut metadata: ObjectMeta = serde_json::from_value(object["metadata"].clone()).ok()?;
        let writes = metadata.managed_fields.iter().flatten();
        let writes = writes.filter(|entry| entry.subresource.as_deref() != Some("status"));
        let times = writes.filter_map(|entry| entry.time.as_ref()).chain(&metadata.creation_timestamp);
        let written = times.map(|time| time.0).max();
        (metadata.managed_fields, metadata.annotations) = (None, None);
        let namespace = metadata.namespace.as_ref().map(|name| format!("{name}/")).unwrap_or_default();
        let (status, target) = (&object["status"], &object["spec"]["scaleTargetRef"]);
        let parts = status.as_object().into_iter().flatten().flat_map(|(_, field)| items(field));
        let conditions = [status].into_iter().chain(parts).flat_map(|part| items(&part["conditions"]));
        let scales = target["kind"].as_str().zip(target["name"].as_str());
        Some(Self {
            title: format!("{kind} {namespace}{}", metadata.name.as_ref()?),
            conditions: conditions.cloned().collect(),
            scales: scales.map(|(kind, name)| format!("{kind} {namespace}{name}")),
            webhooks: items(&object["webhooks"]).to_vec(),
            written,
            progress: Progress::of(object),
            budget: status["desiredHealthy"].as_i64().zip(status["expectedPods"].as_i64()),
            metadata,
        })
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

#[derive(Debug, Default)]
pub(crate) struct Kinds {
    pub(crate) objects: Vec<Object>,
    /// The kinds and API groups that were not read whole.
    pub(crate) unread: Vec<String>,
}

#[derive(Debug, Clone, PartialEq)]
struct Resource {
    group_version: String,
    plural: String,
    kind: String,
    is_namespaced: bool,
}

impl Kinds {
    /// What may not be listed everywhere is listed in `namespace`.
    pub(crate) async fn read(client: &Client, namespace: Option<&str>) -> Self {
        let (resources, mut unread) = discover(client).await;
        let mut requests: Vec<BoxFuture<'_, _>> = Vec::new();
        for resource in resources.iter().take(MAX_KINDS) {
            requests.push(Box::pin(async move { (resource, list(client, resource, namespace).await) }));
        }
        let (mut objects, mut complete) = (Vec::new(), Vec::new());
        for (resource, list) in collect(requests, TIMEOUT).await {
            let Ok(list) = list else { continue };
            objects.extend(items(&list["items"]).iter().filter_map(|one| Object::new(&resource.kind, one)));
            if list["metadata"]["continue"].as_str().is_none_or(str::is_empty) {
                complete.push(resource);
            }
        }
        unread.extend(resources.iter().filter(|one| !complete.contains(one)).map(|one| one.plural.clone()));
        objects.sort_by(|a, b| a.title.cmp(&b.title));
        Self { objects, unread }
    }
}

async fn list(client: &Client, resource: &Resource, namespace: Option<&str>) -> Result<Value, Failure> {
    let Resource { group_version, plural, is_namespaced, .. } = resource;
    let path = |scope: &str| format!("/apis/{group_version}/{scope}{plural}?limit={MAX_OBJECTS}");
    let everywhere = request::json::<Value>(client, &path("")).await;
    let is_forbidden = everywhere.as_ref().is_err_and(Failure::is_forbidden);
    match namespace {
        Some(name) if is_forbidden && *is_namespaced && litek8s_command::is_name(name) => {
            request::json(client, &path(&format!("namespaces/{name}/"))).await
        }
        _ => everywhere,
    }
}

/// The resources, and the groups that have not answered.
async fn discover(client: &Client) -> (Vec<Resource>, Vec<String>) {
    let Ok(groups) = request::json::<Value>(client, "/apis").await else {
        return (Vec::new(), vec!["all API groups".to_owned()]);
    };
    let (mut unread, mut requests) = (Vec::new(), Vec::<BoxFuture<'_, _>>::new());
    for group in items(&groups["groups"]) {
        let version = group["preferredVersion"]["groupVersion"].as_str().unwrap_or_default().to_owned();
        let Some((name, number)) = version.split_once('/') else { continue };
        if !SKIPPED_GROUPS.contains(&name)
            && litek8s_command::is_name(name)
            && litek8s_command::is_name(number)
        {
            unread.push(version.clone());
            requests.push(Box::pin(async move {
                let answer = request::json::<Value>(client, &format!("/apis/{version}")).await;
                (version, answer)
            }));
        }
    }
    let mut resources = Vec::new();
    for (version, answer) in collect(requests, TIMEOUT).await {
        // The condition of its APIService says why an aggregated server is unavailable.
        if answer.as_ref().err().is_none_or(|failure| failure.code == Some(503)) {
            unread.retain(|other| *other != version);
        }
        resources.extend(wanted(&version, &answer.unwrap_or_default()));
    }
    resources.sort_by(|a, b| a.kind.cmp(&b.kind));
    (resources, unread)
}

fn wanted(group_version: &str, discovery: &Value) -> Vec<Resource> {
    let all = items(&discovery["resources"]);
    let resource = |entry: &Value| {
        let plural = entry["name"].as_str().filter(|name| litek8s_command::is_name(name))?;
        let status = format!("{plural}/status");
        let is_wanted =
            plural.ends_with("webhookconfigurations") || all.iter().any(|one| one["name"] == status);
        entry["verbs"].as_array()?.iter().find(|verb| is_wanted && *verb == "list")?;
        Some(Resource {
            group_version: group_version.to_owned(),
            plural: plural.to_owned(),
            kind: entry["kind"].as_str()?.to_owned(),
            is_namespaced: entry["namespaced"] == true,
        })
    };
    all.iter().filter_map(resource).collect()
}
