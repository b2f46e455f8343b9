//! The attributes of one write as plugins, policies and webhooks see them, and the `request` of an AdmissionReview
//! made of them.

use std::borrow::Cow;
use std::sync::Arc;

use litek8s_machinery::gvk::GroupResource;
use litek8s_machinery::object::metadata;
use litek8s_machinery::status::Status;
use litek8s_store::{GroupResource as StoreResource, ObjectKey};
use serde_json::{Map, Value, json};

use crate::admission::{Context, ServedResource};
use crate::response::Failure;

/// The operation, as admission rules name it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Create,
    Update,
    Delete,
    /// A stream to the object is opened (`exec`, `attach`, `portforward`, `proxy`); admission checks the stream's
    /// options.
    Connect,
}

impl Operation {
    /// The name in admission rules and AdmissionReviews.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Create => "CREATE",
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
            Self::Connect => "CONNECT",
        }
    }
}

/// Resources that configure admission. Policies and webhooks never see writes to them, so that an administrator can
/// always repair a broken configuration.
const EXEMPT: [&str; 6] = [
    "mutatingwebhookconfigurations",
    "validatingwebhookconfigurations",
    "validatingadmissionpolicies",
    "validatingadmissionpolicybindings",
    "mutatingadmissionpolicies",
    "mutatingadmissionpolicybindings",
];

/// Review resources, as (group, plural): the server answers them and stores nothing. Policies never see them, because
/// a policy on them could break authentication or authorization of the whole cluster (`exclusion.Excluded` upstream).
/// Webhooks do see them.
const REVIEWS: [(&str, &str); 6] = [
    ("authentication.k8s.io", "selfsubjectreviews"),
    ("authentication.k8s.io", "tokenreviews"),
    ("authorization.k8s.io", "localsubjectaccessreviews"),
    ("authorization.k8s.io", "selfsubjectaccessreviews"),
    ("authorization.k8s.io", "selfsubjectrulesreviews"),
    ("authorization.k8s.io", "subjectaccessreviews"),
];

/// Subresources whose request body is of another kind than the object that they change. Policies and webhooks see the
/// body (see [`super::body`]), not the changed object.
const OTHER_KINDS: [&str; 3] = ["scale", "binding", "eviction"];

/// One write.
pub(crate) struct Attributes<'a> {
    pub(crate) cx: &'a Context<'a>,
    /// The resource in the version that the request names.
    pub(crate) served: &'a Arc<dyn ServedResource>,
    pub(crate) operation: Operation,
    /// The object's name; empty as long as `generateName` has not been resolved.
    pub(crate) name: &'a str,
    /// The stored object before an update or a delete.
    pub(crate) old: Option<&'a Value>,
    /// The request's options, e.g. a `CreateOptions` object.
    pub(crate) options: &'a Value,
}

impl Attributes<'_> {
    /// Records one phase of the admission of this write in the metrics.
    pub(super) fn step(&self, r#type: &'static str, rejected: bool, took: std::time::Duration) {
        self.cx.metrics.step(r#type, self.operation.as_str(), rejected, took);
    }

    /// Records one plugin's work on this write in the metrics.
    pub(super) fn plugin(
        &self,
        name: &'static str,
        r#type: &'static str,
        rejected: bool,
        took: std::time::Duration,
    ) {
        self.cx.metrics.plugin(name, r#type, self.operation.as_str(), rejected, took);
    }

    /// Whether neither policies nor webhooks are called for this resource.
    pub(super) fn is_exempt(&self) -> bool {
        let resource = self.cx.resource;
        *resource.group == *"admissionregistration.k8s.io" && EXEMPT.contains(&&*resource.plural)
    }

    /// Whether this write creates an object of the given resource.
    pub(super) fn creates(&self, group: &str, plural: &str) -> bool {
        let resource = self.cx.resource;
        self.operation == Operation::Create
            && self.cx.subresource.is_empty()
            && *resource.group == *group
            && *resource.plural == *plural
    }

    /// Whether the request body is of another kind than the object.
    pub(super) fn is_of_other_kind(&self) -> bool {
        OTHER_KINDS.contains(&self.cx.subresource)
    }

    /// Whether policies are not called for this resource; webhooks may still be.
    pub(super) fn is_free_of_policies(&self) -> bool {
        let resource = self.cx.resource;
        self.is_exempt() || REVIEWS.contains(&(&*resource.group, &*resource.plural))
    }

    /// Whether the object is a Namespace.
    pub(super) fn is_namespace(&self) -> bool {
        self.cx.resource.group.is_empty() && *self.cx.resource.plural == *"namespaces"
    }

    /// The labels that a `namespaceSelector` is matched against; `None` for cluster-scoped objects. For a Namespace
    /// these are its own labels.
    pub(super) fn namespace_labels(&self, object: Option<&Value>) -> Option<Map<String, Value>> {
        let labels = |object: &Value| {
            metadata::field(object, "labels").and_then(Value::as_object).cloned().unwrap_or_default()
        };
        if self.is_namespace() {
            return Some(object.or(self.old).map(labels).unwrap_or_default());
        }
        if self.cx.namespace.is_empty() {
            return None;
        }
        let stored = self.stored_namespace().into_iter().flat_map(|namespace| &namespace.meta.labels);
        Some(stored.map(|(name, value)| (name.clone(), Value::from(value.as_str()))).collect())
    }

    /// The Namespace of the object; `None` for cluster-scoped objects or when the Namespace does not exist.
    pub(super) fn namespace_object(&self) -> Option<Value> {
        serde_json::from_slice(&self.stored_namespace()?.json).ok()
    }

    fn stored_namespace(&self) -> Option<&litek8s_store::Object> {
        let key = ObjectKey::new(StoreResource::new("", "namespaces"), "", self.cx.namespace);
        self.cx.view.get(&key).map(|namespace| &**namespace)
    }

    /// The `request` of an AdmissionReview, in the version `served`, without `uid`, `object` and `oldObject`.
    pub(super) fn request(&self, served: &Arc<dyn ServedResource>) -> Value {
        let own = self.served.resource();
        let kind = |of: &Arc<dyn ServedResource>| {
            let resource = of.resource();
            match resource.subresource(self.cx.subresource).filter(|s| !s.kind.is_empty()) {
                Some(sub) if *sub.kind != *resource.kind => {
                    json!({"group": sub.group, "version": sub.version, "kind": sub.kind})
                }
                _ => json!({"group": resource.group, "version": resource.version, "kind": resource.kind}),
            }
        };
        let plural = |of: &Arc<dyn ServedResource>| {
            let resource = of.resource();
            json!({"group": resource.group, "version": resource.version, "resource": resource.plural})
        };
        let user = self.cx.user;
        let mut info = json!({"username": user.name, "groups": user.groups});
        if !user.uid.is_empty() {
            info["uid"] = json!(user.uid);
        }
        if !user.extra.is_empty() {
            info["extra"] = json!(user.extra);
        }
        let mut request = json!({
            "kind": kind(served),
            "resource": plural(served),
            "requestKind": kind(self.served),
            "requestResource": plural(self.served),
            "operation": self.operation.as_str(),
            "userInfo": info,
            "dryRun": self.cx.dry_run,
            "options": self.options,
        });
        let namespace = if self.is_namespace() { self.name } else { self.cx.namespace };
        for (field, text) in [
            ("subResource", self.cx.subresource),
            ("requestSubResource", self.cx.subresource),
            ("name", self.name),
            ("namespace", namespace),
        ] {
            if !text.is_empty() {
                request[field] = json!(text);
            }
        }
        debug_assert!(!own.plural.is_empty());
        request
    }

    /// A 403 Status for the object with upstream's message.
    pub(super) fn forbidden(&self, why: impl AsRef<str>) -> Failure {
        let resource = self.cx.resource;
        let gr = GroupResource::new(resource.group.clone(), resource.plural.clone());
        Status::forbidden(&gr, self.name, why)
    }

    /// Adds an annotation to the request's audit event.
    pub(super) fn annotate(&self, key: &str, value: &str) {
        self.cx.annotations.add(key, value);
    }
}

/// Converts an object between versions of its resource.
pub(super) fn converted<'a>(
    value: &'a Value,
    from: &Arc<dyn ServedResource>,
    to: &Arc<dyn ServedResource>,
) -> Result<Cow<'a, Value>, Failure> {
    if from.api_version() == to.api_version() {
        return Ok(Cow::Borrowed(value));
    }
    let mut value = value.clone();
    let revision = metadata::field(&value, "resourceVersion").cloned();
    from.convert_to_storage(&mut value)?;
    let mut value = to.convert_from_storage(value)?;
    metadata::set(&mut value, "resourceVersion", revision);
    Ok(Cow::Owned(value))
}
