//! The registry as admission sees it.

use std::sync::Arc;

use litek8s_machinery::resource::Resource;
use litek8s_store::{GroupResource, Object};
use serde_json::Value;

use super::registry::{Registry, Served};
use crate::admission::{Catalog, ServedResource};
use crate::response::Failure;

impl Served {
    /// This resource for the attributes of a write.
    pub(crate) fn for_admission(self: &Arc<Self>) -> Arc<dyn ServedResource> {
        self.clone()
    }
}

impl ServedResource for Served {
    fn resource(&self) -> &Resource {
        &self.resource
    }

    fn key(&self) -> &GroupResource {
        &self.key
    }

    fn api_version(&self) -> &str {
        &self.api_version
    }

    fn decode(&self, object: &Object) -> Result<Value, Failure> {
        self.value(object)
    }

    fn convert_to_storage(&self, value: &mut Value) -> Result<(), Failure> {
        self.stored(value).map(drop)
    }

    fn convert_from_storage(&self, value: Value) -> Result<Value, Failure> {
        self.shown(value)
    }
}

impl Catalog for Registry {
    fn by_resource(&self, group: &str, version: &str, plural: &str) -> Option<Arc<dyn ServedResource>> {
        self.get(group, version, plural).as_ref().map(Served::for_admission)
    }

    fn by_kind(&self, group: &str, version: &str, kind: &str) -> Option<Arc<dyn ServedResource>> {
        self.table().by_kind(group, version, kind).map(Served::for_admission)
    }

    fn stored_under(&self, key: &GroupResource) -> Vec<Arc<dyn ServedResource>> {
        self.table().resources().filter(|served| served.key == *key).map(Served::for_admission).collect()
    }
}
