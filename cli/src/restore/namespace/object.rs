//! Which objects of a namespace are restored, in which order, and without which fields. Pure.

#[cfg(test)]
mod tests;

use k8s_openapi::api::core::v1::Service;
use kube::api::ApiResource;
use litek8s_crds::names::ANNOTATION_PREVIOUS_ADDRESSES;
use litek8s_crds::node_ports;
use serde::Deserialize;
use serde_json::{Value, json};

use super::vips;

/// Resources that only report on others, by group and name. Jobs are here too, because they would run a second time.
const NOT_RESTORED: [(&str, &str); 7] = [
    ("", "events"),
    ("events.k8s.io", "events"),
    ("coordination.k8s.io", "leases"),
    ("storage.k8s.io", "csistoragecapacities"),
    ("batch", "jobs"),
    ("litek8s.dev", "networkpolicystatuses"),
    ("netwrangler.dev", "vipaddresses"),
];
/// What a controller creates again without loss. Other dependents are restored: an operator's Secret may have the only
/// copy of a database's password.
const RECREATED: [&str; 4] = ["Pod", "ReplicaSet", "ControllerRevision", "EndpointSlice"];
/// The beginnings of annotations that controllers keep about one instance of an object.
const CONTROLLER_ANNOTATIONS: [&str; 8] = [
    ANNOTATION_RESTORING,
    ANNOTATION_PREVIOUS_ADDRESSES,
    "deployment.kubernetes.io/revision",
    "deprecated.daemonset.template.generation",
    "kubernetes.io/service-account.uid",
    "pv.kubernetes.io/",
    "volume.kubernetes.io/",
    "volume.beta.kubernetes.io/storage-provisioner",
];
/// On a Namespace: the ID of the backup whose claims have been restored, while some of its objects have not.
pub(super) const ANNOTATION_RESTORING: &str = "litek8s.dev/restoring";
pub(super) const CLAIM: &str = "PersistentVolumeClaim";

/// An object as a snapshot has it.
pub(super) struct Saved {
    pub(super) resource: ApiResource,
    pub(super) json: Value,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Create,
    Replace,
    None,
}

/// The objects to restore, in the order in which they are written.
pub(super) fn select(mut all: Vec<Saved>) -> Vec<Saved> {
    let selecting = all.iter().filter(|it| it.is("Service") && it.json["spec"]["selector"].is_object());
    let selecting = Vec::from_iter(selecting.map(|service| service.name().to_owned()));
    all.retain(|it| {
        it.is_restored() && !(it.is("Endpoints") && selecting.iter().any(|name| name == it.name()))
    });
    all.sort_by_key(Saved::rank);
    all
}

impl Saved {
    pub(super) fn new(plural: &str, json: Value) -> Option<Self> {
        let (api_version, kind) =
            (json["apiVersion"].as_str()?.to_owned(), json["kind"].as_str()?.to_owned());
        let (group, version) = api_version.split_once('/').unwrap_or(("", &api_version));
        let (group, version) = (group.to_owned(), version.to_owned());
        Some(Self {
            resource: ApiResource { group, version, api_version, kind, plural: plural.to_owned() },
            json,
        })
    }

    pub(super) fn name(&self) -> &str {
        self.json["metadata"]["name"].as_str().unwrap_or_default()
    }

    /// Whether it has this built-in kind. A custom resource may have the same name.
    pub(super) fn is(&self, kind: &str) -> bool {
        self.resource.kind == kind
            && ["", "apps", "batch", "discovery.k8s.io"].contains(&self.resource.group.as_str())
    }

    /// The object, if it is a Service.
    pub(super) fn service(&self) -> Option<Service> {
        self.is("Service").then(|| Service::deserialize(&self.json).ok()).flatten()
    }

    /// The VIPs that a Service had from a pool, separated by commas.
    fn previous_vips(&self) -> Option<String> {
        Some(vips::from_pool(&self.service()?).join(",")).filter(|vips| !vips.is_empty())
    }

    pub(super) fn owners(&self) -> &[Value] {
        self.json["metadata"]["ownerReferences"].as_array().map_or(&[], Vec::as_slice)
    }

    fn is_restored(&self) -> bool {
        let controller = self.owners().iter().find(|owner| owner["controller"] == true);
        let is_recreated = controller.is_some_and(|owner| {
            RECREATED.iter().any(|kind| self.is(kind)) || self.is(CLAIM) && owner["kind"] == "Pod"
        });
        let has_finished =
            self.is("Pod") && matches!(self.json["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
        let is_left_out = NOT_RESTORED
            .contains(&(self.resource.group.as_str(), self.resource.plural.as_str()))
            || self.is("ConfigMap") && self.name() == "kube-root-ca.crt";
        !(is_recreated || has_finished || is_left_out) && self.json["metadata"]["deletionTimestamp"].is_null()
    }

    /// What pods need comes before the pods. A quota comes last, because it refuses objects until its usage is known.
    fn rank(&self) -> u8 {
        let is_any = |kinds: &[&str]| kinds.iter().any(|kind| self.is(kind));
        match self.resource.group.as_str() {
            _ if self.is("Namespace") => 0,
            // A token Secret is deleted if its ServiceAccount does not exist.
            _ if self.is("ServiceAccount") => 1,
            // A Service that had no VIP could otherwise get that of one which is restored after it.
            _ if self.json["spec"]["type"] == "LoadBalancer"
                && self.json["status"]["loadBalancer"]["ingress"][0].is_null()
                && self.previous_vips().is_none() =>
            {
                3
            }
            _ if self.is("ResourceQuota") => 5,
            _ if is_any(&["Pod", "ReplicationController"]) => 4,
            "" | "rbac.authorization.k8s.io" | "networking.k8s.io" => 2,
            "apps" | "batch" | "autoscaling" => 4,
            _ => 3,
        }
    }

    /// A token that the cluster has signed for a ServiceAccount's UID, possibly with a key that was replaced since.
    fn is_token(&self) -> bool {
        self.is("Secret") && self.json["type"] == "kubernetes.io/service-account-token"
    }

    /// The object to create: what its author wrote, with the defaults.
    pub(super) fn desired(&self) -> Value {
        let mut object = authored(&self.json);
        if let Some(vips) = self.previous_vips() {
            object["metadata"]["annotations"][ANNOTATION_PREVIOUS_ADDRESSES] = vips.into();
        }
        if self.is_token() {
            remove(&mut object, &["data"]);
        } else if self.is(CLAIM) {
            // A clone's source may be gone, and the claim gets its data from the restore.
            remove(&mut object["spec"], &["volumeName", "dataSource", "dataSourceRef"]);
        } else if let Some(ports) = self.service().as_ref().and_then(node_ports::missing_annotation) {
            // In a backup of 0.4.0, only `managedFields` say which node ports nobody has asked for.
            object["metadata"]["annotations"][node_ports::ANNOTATION_ALLOCATED] = ports.into();
        } else if self.is("Pod") {
            remove(&mut object["spec"], &["ephemeralContainers"]);
            let mut managers = self.json["metadata"]["managedFields"].as_array().into_iter().flatten();
            if !managers.any(|it| it["fieldsV1"]["f:spec"]["f:nodeName"].is_object()) {
                remove(&mut object["spec"], &["nodeName"]);
            }
        }
        object
    }

    /// The object that replaces `present`.
    pub(super) fn replacement(&self, present: &Value) -> Value {
        let mut object = self.desired();
        for field in ["resourceVersion", "finalizers", "ownerReferences"] {
            if let Some(value) = present["metadata"].get(field) {
                object["metadata"][field] = value.clone();
            }
        }
        // A Service's cluster IPs cannot change.
        for field in ["clusterIP", "clusterIPs"] {
            if self.is("Service")
                && object["spec"].get(field).is_some()
                && present["spec"].get(field).is_some()
            {
                object["spec"][field] = present["spec"][field].clone();
            }
        }
        object
    }

    pub(super) fn change(&self, present: Option<&Value>) -> Change {
        match present {
            None => Change::Create,
            // These are bound to a volume, a node or a key, and are immutable in what matters.
            Some(_) if self.is(CLAIM) || self.is("Pod") || self.is_token() => Change::None,
            Some(present) if authored(present) == authored(&self.replacement(present)) => Change::None,
            Some(_) => Change::Replace,
        }
    }

    /// Who had set which field. With these, the next `helm upgrade` or server-side apply meets no conflict.
    pub(super) fn managed_fields(&self) -> Vec<&Value> {
        let entries = self.json["metadata"]["managedFields"].as_array().into_iter().flatten();
        entries.filter(|entry| entry["subresource"] != "status").collect()
    }
}

impl std::fmt::Display for Saved {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} {}", self.resource.kind, self.name())
    }
}

/// Removes a Service's cluster IPs, or its node ports, if `refusal` is about them. Returns whether anything was removed.
pub(super) fn release_allocations(service: &mut Value, refusal: &str) -> bool {
    let before = service.clone();
    let spec = &mut service["spec"];
    if refusal.contains("clusterIP") && spec["clusterIP"] != "None" {
        remove(spec, &["clusterIP", "clusterIPs"]);
    }
    if refusal.contains("odePort") {
        remove(spec, &["healthCheckNodePort"]);
        let ports = spec.get_mut("ports").and_then(Value::as_array_mut);
        ports.into_iter().flatten().for_each(|port| remove(port, &["nodePort"]));
    }
    *service != before
}

fn authored(object: &Value) -> Value {
    let (mut object, from) = (object.clone(), &object["metadata"]);
    remove(&mut object, &["status"]);
    let mut annotations = from["annotations"].as_object().cloned().unwrap_or_default();
    annotations.retain(|key, _| !CONTROLLER_ANNOTATIONS.iter().any(|prefix| key.starts_with(prefix)));
    let labels = from["labels"].as_object().cloned().unwrap_or_default();
    object["metadata"] = json!({"name": from["name"], "labels": labels, "annotations": annotations});
    object
}

fn remove(object: &mut Value, fields: &[&str]) {
    if let Some(object) = object.as_object_mut() {
        object.retain(|field, _| !fields.contains(&field.as_str()));
    }
}
