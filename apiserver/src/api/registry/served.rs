//! One resource in one version, as requests find it: its descriptor and behaviour, and the conversion between the
//! stored and the served form. The store is never read here.

mod encoder;

use std::borrow::Cow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use http::HeaderMap;
use litek8s_machinery::apply::DetachedManagers;
use litek8s_machinery::decode::is_damaged;
use litek8s_machinery::gvk::GroupVersion;
use litek8s_machinery::resource::Resource;
use litek8s_machinery::status::Status;
use litek8s_machinery::table::RowPrinter;
use litek8s_store::{GroupResource, Object, ObjectKey};
use serde_json::Value;

pub(crate) use encoder::Encoder;

use super::CustomVersion;
use crate::api::strategy::Strategy;
use crate::metrics::RequestLabels;
use crate::request::RequestInfo;
use crate::response::Failure;
use crate::watch_cache::{Indices, SelectableFields, Subscriptions};

/// The [`Served::id`] of the next resource.
static NEXT_ID: AtomicU64 = AtomicU64::new(1);

/// A resource in one version, with its behaviour.
pub struct Served {
    /// The descriptor.
    pub resource: Arc<Resource>,
    /// The key under which the store has its objects.
    pub key: GroupResource,
    /// The served `apiVersion`: `v1` or `GROUP/VERSION`.
    pub api_version: Arc<str>,
    /// The `apiVersion` of stored objects.
    pub storage_version: Arc<str>,
    /// The behaviour of the resource.
    pub strategy: Arc<dyn Strategy>,
    /// Tells this resource from all others of the process, also from those of earlier states of its definition.
    id: u64,
    selectable: OnceLock<Arc<SelectableFields>>,
    subscriptions: OnceLock<Arc<Subscriptions>>,
    indices: OnceLock<Indices>,
    rows: OnceLock<RowPrinter>,
    /// The `kind` as it stands in stored JSON.
    kind_field: Vec<u8>,
    /// The beginning of stored JSON in this version. Objects that begin otherwise are converted.
    prefix: Vec<u8>,
    /// The beginning of the JSON that is stored now.
    storage_prefix: Vec<u8>,
}

impl Served {
    /// A built-in resource: stored in the version it is served in, unless its row names another kind.
    pub(crate) fn builtin(resource: Arc<Resource>, strategy: Arc<dyn Strategy>) -> Self {
        let storage = match &resource.stored {
            Some(stored) => stored.kind.api_version(),
            None => resource.api_version(),
        };
        Self::new(resource, storage, strategy)
    }

    /// A version of a custom resource.
    pub(crate) fn custom(version: &CustomVersion) -> Self {
        let storage = GroupVersion::new(version.resource.group.clone(), version.storage_version.clone());
        Self::new(version.resource.clone(), storage.to_string(), version.strategy.clone())
    }

    fn new(resource: Arc<Resource>, storage: String, strategy: Arc<dyn Strategy>) -> Self {
        let api_version = resource.api_version();
        let key = match &resource.stored {
            Some(stored) => GroupResource::new(&stored.resource.group, &stored.resource.resource),
            None => GroupResource::new(&resource.group, &resource.plural),
        };
        let prefix = |version: &str| format!("{{\"apiVersion\":{},", Value::from(version)).into_bytes();
        Self {
            key,
            prefix: prefix(&api_version),
            storage_prefix: prefix(&storage),
            storage_version: Arc::from(storage),
            api_version: Arc::from(api_version),
            strategy,
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            selectable: OnceLock::new(),
            subscriptions: OnceLock::new(),
            indices: OnceLock::new(),
            rows: OnceLock::new(),
            kind_field: format!("\"kind\":{},", Value::from(&*resource.kind)).into_bytes(),
            resource,
        }
    }

    /// The key of an object.
    pub fn object_key(&self, namespace: &str, name: &str) -> ObjectKey {
        let namespace = if self.resource.namespaced { namespace } else { "" };
        ObjectKey { resource: self.key.clone(), namespace: Arc::from(namespace), name: Arc::from(name) }
    }

    /// The fields that selectors can name.
    pub(crate) fn selectable(&self) -> &Arc<SelectableFields> {
        self.selectable.get_or_init(|| Arc::new(SelectableFields::of(&self.resource)))
    }

    /// The subscriptions of the watchers that select some of the objects.
    pub(crate) fn subscriptions(&self) -> &Arc<Subscriptions> {
        let new = || Arc::new(Subscriptions::new(self.key.clone(), self.selectable().clone()));
        self.subscriptions.get_or_init(new)
    }

    /// The indices for lists that select some of the objects.
    pub(crate) fn indices(&self) -> &Indices {
        self.indices.get_or_init(|| Indices::new(self.key.clone(), self.selectable().clone()))
    }

    /// Frees the indices that no list has used since the last call.
    pub(crate) fn remove_unused_indices(&self) {
        self.indices.get().into_iter().for_each(Indices::remove_unused);
    }

    /// Whether this version serves the object exactly as it is stored. The object remembers a yes.
    fn is_stored_form(&self, object: &Object) -> bool {
        if object.derived.is_verbatim(self.id) {
            return true;
        }
        let is_verbatim = !self.strategy.rewrites_reads()
            && object.json.starts_with(&self.prefix)
            && !is_damaged(&self.resource, &object.json);
        if is_verbatim {
            object.derived.set_verbatim(self.id);
        }
        is_verbatim
    }

    /// Notes that the object was just written through this resource, so that no read has to look for damage in it.
    pub(crate) fn mark_written(&self, object: &Object) {
        if !self.resource.custom && self.api_version == self.storage_version {
            object.derived.set_verbatim(self.id);
        }
    }

    /// The object as this version serves it: the stored bytes themselves when nothing has to change.
    pub fn read<'a>(&self, object: &'a Object) -> Result<Cow<'a, Bytes>, Failure> {
        if self.is_stored_form(object) {
            return Ok(Cow::Borrowed(&object.json));
        }
        Ok(Cow::Owned(Bytes::from(self.value(object)?.to_string())))
    }

    /// The object as this version serves it, parsed.
    pub fn value(&self, object: &Object) -> Result<Value, Failure> {
        let stored = parsed(object)?;
        if self.is_stored_form(object) { Ok(stored) } else { self.shown(stored) }
    }

    /// Whether a conversion or the strategy may read the `managedFields` of a write.
    pub(crate) fn needs_managed_fields(&self) -> bool {
        self.api_version != self.storage_version
            || (self.resource.custom && self.strategy.needs_managed_fields())
    }

    /// Like [`Self::value`], with the `managedFields` apart; `None` unless the object is served as it is stored.
    pub(crate) fn split(&self, object: &Object) -> Option<(Value, DetachedManagers)> {
        self.is_stored_form(object).then(|| DetachedManagers::split(&object.json))?
    }

    /// Turns a stored value into what this version serves, converting it if necessary.
    pub(crate) fn shown(&self, mut value: Value) -> Result<Value, Failure> {
        if value["apiVersion"] != *self.api_version {
            self.convert(&mut value, &self.api_version)?;
        }
        self.show(&mut value);
        Ok(value)
    }

    fn convert(&self, value: &mut Value, to: &str) -> Result<(), Failure> {
        if let Some(converted) = self.strategy.convert(&[&*value], to) {
            *value = converted?.pop().unwrap_or_default();
        }
        Ok(())
    }

    /// Turns a stored value that is converted already into what this version serves.
    fn show(&self, value: &mut Value) {
        let is_other = value["apiVersion"] != *self.api_version;
        if let Some(stored) = self.resource.stored.as_ref().filter(|_| is_other) {
            rename(value, stored.renames.iter().map(|(ours, theirs)| (&**theirs, &**ours)));
        }
        value["apiVersion"] = Value::from(&*self.api_version);
        litek8s_machinery::decode::mend(&self.resource, value);
        match (self.strategy.rewrites_reads(), is_other) {
            (true, true) => self.strategy.on_read_from_other_version(value),
            (true, false) => self.strategy.on_read(value),
            (false, _) => {}
        }
    }

    /// Whether `shown`, the served form of the object, would be stored exactly as the object is.
    ///
    /// It would not if the object was stored in another version or by an older schema. Clients migrate objects to the
    /// current storage version by writing them without a change.
    pub(crate) fn is_stored_as(&self, object: &Object, shown: &Value) -> Result<bool, Failure> {
        // A field such as `addressType` or `allowVolumeExpansion` stands before `apiVersion`.
        if !object.json.starts_with(&self.storage_prefix)
            && parsed(object)?["apiVersion"] != *self.storage_version
        {
            return Ok(false);
        }
        if !self.strategy.rewrites_reads() {
            return Ok(true);
        }
        let (mut stored, mut again) = (parsed(object)?, shown.clone());
        self.stored(&mut again)?;
        if let Some(metadata) = stored["metadata"].as_object_mut() {
            metadata.remove("resourceVersion");
        }
        Ok(stored == again)
    }

    /// The bytes to store for a served value. The value itself becomes the stored form: in the storage version and
    /// without a resourceVersion.
    pub(crate) fn stored(&self, value: &mut Value) -> Result<Bytes, Failure> {
        self.stored_with(value, None)
    }

    /// [`Self::stored`] for a value whose `managedFields` may be apart.
    pub(crate) fn stored_with(
        &self,
        value: &mut Value,
        managers: Option<&DetachedManagers>,
    ) -> Result<Bytes, Failure> {
        if let Some(metadata) = value["metadata"].as_object_mut() {
            metadata.remove("resourceVersion");
        }
        if let Some(stored) = &self.resource.stored {
            rename(value, stored.renames.iter().map(|(ours, theirs)| (&**ours, &**theirs)));
        }
        if self.api_version != self.storage_version {
            self.convert(value, &self.storage_version)?;
            self.strategy.on_store_in_other_version(value);
        }
        if value["apiVersion"] != *self.storage_version {
            value["apiVersion"] = Value::from(&*self.storage_version);
        }
        Ok(managers.map_or_else(|| litek8s_machinery::json::to_vec(value), |it| it.to_vec(value)).into())
    }
}

fn parsed(object: &Object) -> Result<Value, Failure> {
    litek8s_machinery::json::parse(&object.json)
        .ok_or_else(|| Status::internal(format!("{} cannot be read", object.key.name)))
}

fn rename<'a>(value: &mut Value, names: impl Iterator<Item = (&'a str, &'a str)>) {
    let Some(map) = value.as_object_mut() else { return };
    for (from, to) in names {
        if let Some(moved) = map.remove(from) {
            map.insert(to.to_owned(), moved);
        }
    }
}

impl RequestLabels {
    /// The labels of a request. Names are taken only from `served`, the resource that the request is for.
    pub fn of(info: &RequestInfo, served: Option<&Served>, headers: &HeaderMap) -> Self {
        Self::of_resource(info, served.map(|served| &*served.resource), headers)
    }
}
