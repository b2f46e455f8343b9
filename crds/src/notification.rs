//! Notification: the one object that turns notifications on. Only litek8s' own server defines it and acts on it.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::CustomResource;
use serde::{Deserialize, Serialize};

/// The name of the definition.
pub const DEFINITION: &str = "notifications.litek8s.dev";
/// The name of the one object.
pub const NAME: &str = "default";
/// The namespace of its Secret.
pub const SECRET_NAMESPACE: &str = "kube-system";
/// Annotation of the Notification, by the user: a new value sends a test message. It is any word, and then optionally
/// the only receivers to test, all separated by spaces.
pub const ANNOTATION_TEST: &str = "litek8s.dev/notification-test";

/// Condition of the Notification: there is a receiver, the Secret is valid for each one, and the checks run.
pub const READY: &str = "Ready";
/// Condition of the Notification: every receiver accepted the last request that it was sent.
pub const DELIVERED: &str = "Delivered";

/// Where messages go, and which problems are reported.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, CustomResource)]
#[kube(
    group = "litek8s.dev",
    version = "v1",
    kind = "Notification",
    status = "NotificationStatus",
    schema = "disabled",
    doc = "Sends a message when the cluster has a lasting problem, and when it has ended."
)]
#[serde(default, rename_all = "camelCase")]
pub struct NotificationSpec {
    /// The name of the cluster in the title of each message.
    pub cluster_name: String,
    /// The Secret in [`SECRET_NAMESPACE`] with the URLs and tokens.
    pub secret_name: String,
    /// Each gets every message.
    pub receivers: Vec<Receiver>,
    /// No message is sent about a problem that matches one of these.
    pub silences: Vec<Silence>,
    /// Whether a message quotes what a failing container has printed: its log, or the output of a hook or a probe.
    pub include_logs: bool,
    /// How long a problem of servers, nodes or the mesh must last before it is reported.
    pub delay_seconds: u32,
    /// How long any other problem must last before it is reported.
    pub workload_delay_seconds: u32,
    /// How long a problem must be gone before its end is reported.
    pub recovery_seconds: u32,
    /// How often the heartbeat URL is called.
    pub heartbeat_seconds: u32,
}

impl Default for NotificationSpec {
    fn default() -> Self {
        Self {
            cluster_name: "litek8s".to_owned(),
            secret_name: "notifications".to_owned(),
            receivers: Vec::new(),
            silences: Vec::new(),
            include_logs: false,
            delay_seconds: 120,
            workload_delay_seconds: 600,
            recovery_seconds: 300,
            heartbeat_seconds: 300,
        }
    }
}

/// A service that gets messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receiver {
    /// Selects the keys `NAME.url` and `NAME.token` of the Secret.
    pub name: String,
    /// Its API: `ntfy`, `gotify`, `slack`, `alertmanager` or `json`.
    pub format: String,
}

impl Receiver {
    /// A receiver with this name and format.
    pub fn new(name: &str, format: &str) -> Self {
        Self { name: name.to_owned(), format: format.to_owned() }
    }
}

/// A pattern for the problems about which no message is sent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Silence {
    /// As messages name it, such as `Node pi-2`. A `*` matches any text, and case is ignored.
    pub object: String,
    /// Only the problems with this reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// When it ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Time>,
}

impl Silence {
    /// A silence with these fields.
    pub fn new(object: &str, reason: Option<&str>, until: Option<Time>) -> Self {
        Self { object: object.to_owned(), reason: reason.map(str::to_owned), until }
    }
}

/// What the leader has found and delivered.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NotificationStatus {
    /// [`READY`] and [`DELIVERED`].
    pub conditions: Vec<Condition>,
    /// The other fields: the problems, the queue of messages and the deliveries. Their types are private to the notifier.
    #[serde(flatten)]
    pub ledger: serde_json::Map<String, serde_json::Value>,
}
