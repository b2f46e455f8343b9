//! What a kind can do beyond its schema, and what it is given for that. The built-in kinds are in
//! [`strategy`](crate::strategy); custom resources have one strategy for all.

use std::net::SocketAddr;
use std::sync::Arc;

use ipnet::IpNet;
use litek8s_machinery::field::FieldError;
use litek8s_machinery::resource::Resource;
use litek8s_store::{Claim, View};
use serde_json::Value;

use crate::admission;
use crate::api::Api;
use crate::api::registry::Registry;
use crate::authorization::{Attributes, Authorizer};
use crate::request::{Annotations, UserInfo, Warnings};
use crate::response::Failure;

/// What a strategy can use while it prepares or validates an object.
pub struct WriteContext<'a> {
    /// Strategies reach the server only through the methods of this context.
    pub(crate) api: &'a Arc<Api>,
    /// The state the write is based on.
    pub view: &'a View,
    /// The resource that is written.
    pub resource: &'a Resource,
    /// The subresource, empty for the object itself.
    pub subresource: &'a str,
    /// The namespace, empty for cluster-scoped objects.
    pub namespace: &'a str,
    /// The user who writes.
    pub user: &'a UserInfo,
    /// Collects the warnings of the response.
    pub warnings: &'a Warnings,
    /// Collects annotations for the audit log.
    pub annotations: &'a Annotations,
    /// The time of the write.
    pub now: jiff::Timestamp,
    /// Whether nothing will be stored.
    pub dry_run: bool,
}

#[expect(clippy::disallowed_fields, reason = "these methods are what strategies may use of it")]
impl WriteContext<'_> {
    /// Decides what the user may do.
    pub(crate) fn authorizer(&self) -> &Authorizer {
        &self.api.authorizer
    }

    /// Whether the user may write this resource in every namespace.
    pub(crate) fn may_write_everywhere(&self) -> bool {
        let (group, resource) = (&*self.resource.group, &*self.resource.plural);
        ["create", "update", "patch"].into_iter().any(|verb| {
            let wanted = Attributes { verb, group, resource, is_resource: true, ..Attributes::default() };
            self.authorizer().authorize(self.user, &wanted, self.view).allowed()
        })
    }

    /// Where the live servers serve the API.
    pub(crate) fn server_addresses(&self) -> Vec<SocketAddr> {
        self.api.servers.now(self.view, self.now).iter().map(|server| server.address).collect()
    }

    /// The resources that are served.
    pub(crate) fn registry(&self) -> &Registry {
        &self.api.registry
    }

    /// The ranges for cluster IPs that the server was started with.
    pub(crate) fn service_cidrs(&self) -> &[IpNet] {
        &self.api.service_cidrs
    }

    /// Whether network policy is switched on.
    pub(crate) fn enforces_network_policy(&self) -> bool {
        !self.api.controllers.disable_network_policy
    }

    /// The ranges of pods.
    pub(crate) fn cluster_cidrs(&self) -> &[IpNet] {
        &self.api.cluster_cidrs
    }

    /// The largest object that can be stored, in bytes of JSON.
    pub(crate) fn max_object(&self) -> usize {
        self.api.max_object
    }

    /// What admission gets for the same write.
    pub(crate) fn for_admission(&self) -> admission::Context<'_> {
        let Self {
            api, view, resource, subresource, namespace, user, warnings, annotations, dry_run, ..
        } = *self;
        admission::Context {
            view,
            resource,
            subresource,
            namespace,
            user,
            warnings,
            annotations,
            dry_run,
            network_policy: !api.controllers.disable_network_policy,
            configuration: &api.hardening.admission,
            toleration_seconds: [
                api.controllers.default_not_ready_toleration_seconds,
                api.controllers.default_unreachable_toleration_seconds,
            ],
            admission: &api.admission,
            authorizer: &api.authorizer,
            catalog: &api.registry,
            dialer: &api.dialer,
            metrics: api.metrics.admission(),
        }
    }
}

/// A change of an object in the store.
#[derive(Debug, Clone, Copy)]
pub enum Change<'a> {
    /// The object was created or updated to this state, in the storage version and without a resourceVersion.
    Stored(&'a Value),
    /// The object was deleted; this was its last state.
    Deleted(&'a Value),
}

/// The behaviour of one kind.
///
/// The `prepare_*` functions change the object before validation, in the order of kube-apiserver. The caller sets the
/// status and the system fields of `metadata`. When a write is retried, all functions are called again.
pub trait Strategy: Send + Sync {
    /// The uid of the CustomResourceDefinition that the kind comes from.
    fn definition(&self) -> Option<&str> {
        None
    }

    /// A hash of all in that definition that affects how the kind is served.
    fn definition_hash(&self) -> Option<u64> {
        None
    }

    /// Whether `DELETE` returns the deleted object instead of a `Status`.
    fn returns_deleted(&self) -> bool {
        false
    }

    /// Whether a create of the same name replaces this object, which the server has made, instead of failing.
    fn is_replaced_by_create(&self, _stored: &litek8s_store::Object) -> bool {
        false
    }

    /// Whether a create keeps the `status` in the request.
    fn keeps_status(&self) -> bool {
        false
    }

    /// Sets the fields of a new object that the server decides.
    fn prepare_create(&self, _cx: &WriteContext<'_>, _object: &mut Value) -> Result<(), Failure> {
        Ok(())
    }

    /// Sets the fields of an updated object that the server decides. `cx.subresource` says which part is written.
    fn prepare_update(
        &self,
        _cx: &WriteContext<'_>,
        _object: &mut Value,
        _old: &Value,
    ) -> Result<(), Failure> {
        Ok(())
    }

    /// Validates the object beyond its schema. `old` is the state that it replaces.
    fn validate(&self, _cx: &WriteContext<'_>, _object: &Value, _old: Option<&Value>) -> Vec<FieldError> {
        Vec::new()
    }

    /// An additional error for an object that violates its schema, for which [`Strategy::validate`] is not called.
    fn unchecked(&self) -> Option<FieldError> {
        None
    }

    /// Checks whether the user may write this content (privilege escalation).
    fn authorize(
        &self,
        _cx: &WriteContext<'_>,
        _object: &Value,
        _old: Option<&Value>,
    ) -> Result<(), Failure> {
        Ok(())
    }

    /// The values that this object holds and no other object may hold, such as cluster IPs and node ports.
    fn claims(&self, _object: &Value) -> Vec<Claim> {
        Vec::new()
    }

    /// Whether a delete without a propagation policy orphans the dependents, as for the oldest kinds.
    fn orphans_by_default(&self) -> bool {
        false
    }

    /// The grace period of a deletion in seconds; `None` when the object is deleted at once.
    ///
    /// `asked` is `gracePeriodSeconds` of the request.
    fn grace_period(&self, _object: &Value, _asked: Option<i64>) -> Option<i64> {
        None
    }

    /// Changes an object that gets its `deletionTimestamp` and remains because of its finalizers.
    fn mark_deleting(&self, _object: &mut Value) {}

    /// Whether something besides `metadata.finalizers` delays the removal, such as a namespace's `spec.finalizers`.
    fn held(&self, _object: &Value) -> bool {
        false
    }

    /// Changes an object between the store and the response, for example to add the defaults of a custom resource.
    fn on_read(&self, _object: &mut Value) {}

    /// In place of [`Strategy::on_read`], for an object that is stored in another version and has no conversion webhook.
    fn on_read_from_other_version(&self, object: &mut Value) {
        self.on_read(object);
    }

    /// Changes an object that was converted to the storage version, before it is stored.
    fn on_store_in_other_version(&self, _object: &mut Value) {}

    /// Whether [`Strategy::convert`] calls a webhook, so that objects are better converted in batches.
    fn converts(&self) -> bool {
        false
    }

    /// Converts objects to the version `to`. `None` if the versions differ in `apiVersion` only.
    fn convert(&self, _objects: &[&Value], _to: &str) -> Option<Result<Vec<Value>, Failure>> {
        None
    }

    /// The objects of a kind that is not stored but computed for every read.
    fn told(&self, _api: &Api) -> Option<View> {
        None
    }

    /// Whether `on_read` changes anything. If not, the stored bytes are sent as they are.
    fn rewrites_reads(&self) -> bool {
        false
    }

    /// For a custom resource: whether the objects of a write must come with their `managedFields`. Those of built-in
    /// kinds may lack them.
    fn needs_managed_fields(&self) -> bool {
        true
    }

    /// Whether [`Self::after_write`] must be called. If not, an object need not be kept while it is stored.
    fn needs_after_write(&self) -> bool {
        true
    }

    /// Called after a change is stored and before the response is sent.
    fn after_write(&self, _api: &Api, _change: Change<'_>) {}
}
