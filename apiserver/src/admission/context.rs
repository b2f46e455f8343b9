//! All that admission can use of the server. It can read the store and call webhooks, but write nothing.

use std::sync::Arc;

use litek8s_machinery::resource::Resource;
use litek8s_store::{GroupResource, Object, View};
use serde_json::Value;

use super::Admission;
use super::configuration::Configuration;
use crate::authorization::Authorizer;
use crate::egress::Dialer;
use crate::metrics::AdmissionMetrics;
use crate::request::{Annotations, UserInfo, Warnings};
use crate::response::Failure;

/// The request that is admitted, and the parts of the server that plugins need.
pub(crate) struct Context<'a> {
    /// The state the write is based on.
    pub(crate) view: &'a View,
    pub(crate) resource: &'a Resource,
    /// Empty for the object itself.
    pub(crate) subresource: &'a str,
    /// Empty for cluster-scoped objects.
    pub(crate) namespace: &'a str,
    pub(crate) user: &'a UserInfo,
    pub(crate) warnings: &'a Warnings,
    pub(crate) annotations: &'a Annotations,
    pub(crate) dry_run: bool,
    /// Whether network policy is switched on.
    pub(crate) network_policy: bool,
    /// How long a pod tolerates by default a node that is not ready, and one that is unreachable.
    pub(crate) toleration_seconds: [u32; 2],
    pub(crate) configuration: &'a Configuration,
    pub(crate) admission: &'a Admission,
    pub(crate) authorizer: &'a Authorizer,
    pub(crate) catalog: &'a dyn Catalog,
    pub(crate) dialer: &'a Dialer,
    pub(crate) metrics: &'a AdmissionMetrics,
}

/// Finds the resources that are served.
pub(crate) trait Catalog: Sync {
    /// The resource at `/apis/GROUP/VERSION/PLURAL`.
    fn by_resource(&self, group: &str, version: &str, plural: &str) -> Option<Arc<dyn ServedResource>>;

    /// The resource of a kind in the given version, or in any version when that is empty.
    fn by_kind(&self, group: &str, version: &str, kind: &str) -> Option<Arc<dyn ServedResource>>;

    /// All resources that serve the objects stored under `key`, for `matchPolicy: Equivalent`.
    fn stored_under(&self, key: &GroupResource) -> Vec<Arc<dyn ServedResource>>;
}

/// A resource in one version.
pub(crate) trait ServedResource: Send + Sync {
    fn resource(&self) -> &Resource;

    /// The key under which the store has its objects.
    fn key(&self) -> &GroupResource;

    fn api_version(&self) -> &str;

    /// A stored object in this version.
    fn decode(&self, object: &Object) -> Result<Value, Failure>;

    /// Converts an object of this version to the storage version, and removes its resourceVersion.
    fn convert_to_storage(&self, value: &mut Value) -> Result<(), Failure>;

    /// Converts an object of the storage version to this one.
    fn convert_from_storage(&self, value: Value) -> Result<Value, Failure>;
}
