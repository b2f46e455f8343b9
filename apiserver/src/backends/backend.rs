//! The server behind one APIService: its group and version, its Service, and whether it is available.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use litek8s_store::Object;
use serde_json::Value;

use super::client::Client;
use super::{API_SERVICES, FrontProxy};
use crate::egress::{Dialer, ServicePort};

/// The label of the APIServices that this server maintains. An administrator who removes it keeps the object as it is.
pub(crate) const MANAGED: &str = "kube-aggregator.kubernetes.io/automanaged";
/// The label's value for built-in groups, whose APIServices are created when a server becomes the leader.
pub(crate) const ON_START: &str = "onstart";
/// The label's value for custom resources, whose APIServices are always created again.
pub(crate) const ALWAYS: &str = "true";

/// Whether this server maintains an APIService.
pub(crate) fn is_managed(object: &Object) -> bool {
    object.meta.labels.get(MANAGED).is_some_and(|label| label == ALWAYS || label == ON_START)
}

/// The server of a group and version.
pub(crate) struct Backend {
    pub(crate) name: String,
    pub(crate) group: String,
    pub(crate) version: String,
    pub(crate) service: ServicePort,
    pub(crate) group_priority: i64,
    pub(crate) version_priority: i64,
    /// Why requests are not sent to it: reason and message of the condition `Available`.
    pub(crate) unavailable: Option<String>,
    /// A hash of everything that the connection depends on (Service, CA bundles, uid).
    pub(crate) print: u64,
    client: Arc<Result<Client, String>>,
}

impl Backend {
    /// From an APIService; `None` if this server serves the group itself. The client of `before`, with its open
    /// connections, is reused if nothing that it depends on has changed.
    pub(super) fn of(
        object: &Object,
        before: Option<&Self>,
        front_proxy: &FrontProxy,
        dialer: &Dialer,
    ) -> Option<Self> {
        if is_managed(object) {
            return None;
        }
        let value: Value = serde_json::from_slice(&object.json).ok()?;
        let spec = &value["spec"];
        let text = |field: &str| spec[field].as_str().unwrap_or_default();
        // `apiregistration.k8s.io` itself is never delegated, so that APIServices can always be repaired.
        if !spec["service"].is_object() || text("group") == API_SERVICES.0 {
            return None;
        }
        let service = ServicePort::of(&spec["service"]);
        let insecure = spec["insecureSkipTLSVerify"] == true;
        let mut hasher = DefaultHasher::new();
        (&object.meta.uid, &service, text("caBundle"), insecure, front_proxy.ca()).hash(&mut hasher);
        let print = hasher.finish();
        let client = match before {
            Some(before) if before.print == print => before.client.clone(),
            _ => {
                let bundle = STANDARD.decode(text("caBundle")).unwrap_or_default();
                Arc::new(Client::new(&service, &bundle, insecure, front_proxy, dialer))
            }
        };
        Some(Self {
            name: object.key.name.to_string(),
            group: text("group").to_owned(),
            version: text("version").to_owned(),
            service,
            group_priority: spec["groupPriorityMinimum"].as_i64().unwrap_or(0),
            version_priority: spec["versionPriority"].as_i64().unwrap_or(0),
            unavailable: unavailable(&value),
            print,
            client,
        })
    }

    /// The HTTPS client, or why it could not be created.
    pub(super) fn client(&self) -> Result<&Client, String> {
        self.client.as_ref().as_ref().map_err(Clone::clone)
    }

    /// The path of the discovery document with the version's resources.
    pub(crate) fn discovery_path(&self) -> String {
        if self.group.is_empty() {
            format!("/api/{}", self.version)
        } else {
            format!("/apis/{}/{}", self.group, self.version)
        }
    }
}

/// Reason and message of the condition `Available` unless it is true.
fn unavailable(value: &Value) -> Option<String> {
    let conditions = value.pointer("/status/conditions").and_then(Value::as_array);
    let found = conditions.into_iter().flatten().find(|condition| condition["type"] == "Available");
    let Some(condition) = found else { return Some("it has not been checked yet".to_owned()) };
    if condition["status"] == "True" {
        return None;
    }
    let text = |field: &str| condition[field].as_str().unwrap_or_default();
    Some(format!("{}: {}", text("reason"), text("message")))
}
