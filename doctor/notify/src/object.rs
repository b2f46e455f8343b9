//! The Notification's spec, as this crate uses it. The server installs the definition, which has the limits of each field.

use std::time::Duration;

pub(crate) use litek8s_crds::notification::{
    ANNOTATION_TEST, NAME, Notification, NotificationSpec as Spec, SECRET_NAMESPACE,
};
use serde::{Deserialize, Serialize};

/// The name under which the Secret and the status have the heartbeat.
pub(crate) const HEARTBEAT: &str = "heartbeat";

/// The pause between two evaluations of the checks.
pub(crate) fn interval(spec: &Spec) -> Duration {
    let shortest = spec.delay_seconds.min(spec.workload_delay_seconds);
    Duration::from_secs((shortest / 2).clamp(2, 60).into())
}

/// A receiver of the spec, or the heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Receiver {
    pub(crate) name: String,
    pub(crate) format: Format,
}

/// The receivers whose format this release knows.
pub(crate) fn receivers(spec: &Spec) -> Vec<Receiver> {
    let all = spec.receivers.iter();
    all.filter_map(|it| Some(Receiver { name: it.name.clone(), format: Format::named(&it.format)? }))
        .collect()
}

/// The API of a receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Format {
    Ntfy,
    Gotify,
    Slack,
    Alertmanager,
    Json,
    /// Never in a spec: the Secret alone turns the heartbeat on.
    Heartbeat,
}

impl Format {
    pub(crate) const ALL: [Self; 6] =
        [Self::Ntfy, Self::Gotify, Self::Slack, Self::Alertmanager, Self::Json, Self::Heartbeat];

    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|format| format.name() == name)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Ntfy => "ntfy",
            Self::Gotify => "gotify",
            Self::Slack => "slack",
            Self::Alertmanager => "alertmanager",
            Self::Json => "json",
            Self::Heartbeat => HEARTBEAT,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn the_type_has_the_fields_defaults_and_formats_of_the_definition() {
        let manifest = include_str!("../../../apiserver/src/bundled_definitions/notifications.yaml");
        let definition: Value = serde_saphyr::from_str(manifest).unwrap();
        let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        let fields = schema["properties"]["spec"]["properties"].as_object().unwrap();
        let ours = serde_json::to_value(Spec::default()).unwrap();
        assert_eq!(fields.len(), ours.as_object().unwrap().len());
        for (name, field) in fields {
            let empty = if field["type"] == "array" { json!([]) } else { json!(false) };
            assert_eq!(&ours[name], field.get("default").unwrap_or(&empty), "{name}");
        }
        let formats = Vec::from_iter(Format::ALL.map(Format::name).into_iter().filter(|it| *it != HEARTBEAT));
        assert_eq!(fields["receivers"]["items"]["properties"]["format"]["enum"], json!(formats));
    }
}
