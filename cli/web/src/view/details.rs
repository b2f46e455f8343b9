//! Labels, annotations and Events of one object.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Event;
use kube::Resource;
use litek8s_doctor::inspect::Snapshot;
use serde::Serialize;

use super::events::{Events, newest};
use super::{Notice, notices};
use crate::hidden::Hidden;
use crate::manifest::{self, LAST_APPLIED};

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Details {
    labels: BTreeMap<String, String>,
    /// With placeholders for their values.
    annotations: BTreeMap<String, String>,
    /// For a workload, also those of its pods and ReplicaSets.
    events: Events,
    has_manifest: bool,
    notices: Vec<Notice>,
}

/// An object that does not exist has only its Events.
pub(crate) fn details(objects: &Snapshot, [kind, namespace, name]: [&str; 3], hidden: &Hidden) -> Details {
    let metadata = match kind {
        "Node" => objects.nodes.named("", name).map(Resource::meta),
        "Pod" => objects.pods.named(namespace, name).map(Resource::meta),
        "Deployment" => objects.deployments.named(namespace, name).map(Resource::meta),
        "StatefulSet" => objects.stateful_sets.named(namespace, name).map(Resource::meta),
        "DaemonSet" => objects.daemon_sets.named(namespace, name).map(Resource::meta),
        "Job" => objects.jobs.named(namespace, name).map(Resource::meta),
        "CronJob" => objects.cron_jobs.named(namespace, name).map(Resource::meta),
        "Service" => objects.services.named(namespace, name).map(Resource::meta),
        "Ingress" => objects.ingresses.named(namespace, name).map(Resource::meta),
        "PersistentVolumeClaim" => objects.claims.named(namespace, name).map(Resource::meta),
        _ => None,
    };
    let mut annotations = metadata.and_then(|metadata| metadata.annotations.clone()).unwrap_or_default();
    annotations.remove(LAST_APPLIED);
    for (key, value) in &mut annotations {
        *value = hidden.hide(&format!("{kind} {namespace}/{name} {key}"), value);
    }

    let mut related: BTreeSet<(&str, &str)> = BTreeSet::from([(kind, name)]);
    for pod in objects.pods.in_namespace(namespace) {
        if objects.workload_of(pod) == Some((kind, name)) {
            related.insert(("Pod", pod.metadata.name.as_deref().unwrap_or_default()));
            let owners = pod.metadata.owner_references.iter().flatten();
            related.extend(owners.map(|owner| (owner.kind.as_str(), owner.name.as_str())));
        }
    }
    let is_related = |event: &Event| {
        let about = &event.involved_object;
        let key = (about.kind.as_deref().unwrap_or_default(), about.name.as_deref().unwrap_or_default());
        // A ReplicaSet without pods is known only by its name, which is the Deployment's and a hash.
        let is_own_set = (kind, key.0) == ("Deployment", "ReplicaSet")
            && key.1.rsplit_once('-').is_some_and(|(stem, _)| stem == name);
        about.namespace.as_deref().unwrap_or_default() == namespace && (related.contains(&key) || is_own_set)
    };
    Details {
        labels: metadata.and_then(|metadata| metadata.labels.clone()).unwrap_or_default(),
        annotations,
        events: newest(objects, hidden, is_related),
        has_manifest: manifest::is_shown(kind),
        notices: notices([("Event", objects.events.access())]),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::view::listing;

    #[test]
    fn a_workload_has_the_events_of_its_pods_and_not_the_values_of_its_annotations() {
        let event = |namespace: &str, kind: &str, name: &str| {
            json!({"metadata": {"namespace": namespace, "name": name},
                "involvedObject": {"namespace": namespace, "kind": kind, "name": name}})
        };
        let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "u", "controller": true});
        let mut objects = Snapshot::default();
        objects.stateful_sets = listing(json!([{"metadata": {"namespace": "shop", "name": "db",
                "annotations": {LAST_APPLIED: "password", "note": "<b>"}}}]));
        objects.pods =
            listing(json!([{"metadata": {"namespace": "shop", "name": "db-0", "ownerReferences": [owner]}}]));
        objects.events = listing(json!([
            event("shop", "StatefulSet", "db"),
            event("shop", "Pod", "db-0"),
            event("shop", "Pod", "web"),
            event("other", "Pod", "db-0"),
        ]));
        let hidden = Hidden::default();
        let found = json!(details(&objects, ["StatefulSet", "shop", "db"], &hidden));
        let annotations = found["annotations"].to_string();
        assert!(!annotations.contains("<b>") && !annotations.contains(LAST_APPLIED), "{annotations}");
        assert_eq!(hidden.first_in(&annotations).unwrap(), "<b>");
        let about: Vec<_> = found["events"]["newest"]
            .as_array()
            .unwrap()
            .iter()
            .map(|event| event["object"].clone())
            .collect();
        assert_eq!(about, ["StatefulSet shop/db", "Pod shop/db-0"]);
    }
}
