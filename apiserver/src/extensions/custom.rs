//! The strategy of custom resources: evaluates the CEL rules of their schema, and adapts stored objects to a schema
//! that has changed since.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use litek8s_cel::{Rules, has_rules};
use litek8s_machinery::field::{FieldError, Path};
use litek8s_machinery::object::metadata;
use litek8s_machinery::schema::{Schema, SchemaRef};
use litek8s_machinery::{decode, defaults};
use serde_json::Value;

use super::conversion::Converter;
use super::embedded;
use crate::api::strategy::{Strategy, WriteContext};
use crate::request::MAX_BODY;
use crate::response::Failure;

/// The strategy of one version of a custom resource.
pub(super) struct CustomObjects {
    /// The uid of the CustomResourceDefinition.
    definition: String,
    definition_hash: u64,
    schema: SchemaRef,
    /// The schema of the storage version, if that is another one.
    storage_schema: Option<SchemaRef>,
    /// Whether the schema has embedded objects. Few have.
    has_embedded: bool,
    /// Compiled by the first write.
    rules: OnceLock<Rules>,
    /// Whether the schema may have changed since the definition was created, so that stored objects may lack defaults
    /// or have fields that no longer exist.
    has_changed: bool,
    /// The conversion webhook, if there is one.
    converter: Option<Arc<Converter>>,
}

impl CustomObjects {
    /// The strategy of one version of `definition`.
    pub(super) fn new(
        definition: &Value,
        definition_hash: u64,
        schema: SchemaRef,
        storage_schema: Option<SchemaRef>,
        has_changed: bool,
        converter: Option<Arc<Converter>>,
    ) -> Self {
        let definition = metadata::text(definition, "uid").to_owned();
        let has_embedded = embedded::occurs_in(schema.get());
        CustomObjects {
            definition,
            definition_hash,
            schema,
            storage_schema,
            has_embedded,
            rules: OnceLock::new(),
            has_changed,
            converter,
        }
    }
}

impl Strategy for CustomObjects {
    fn definition(&self) -> Option<&str> {
        Some(&self.definition)
    }

    fn definition_hash(&self) -> Option<u64> {
        Some(self.definition_hash)
    }

    fn prepare_create(&self, cx: &WriteContext<'_>, object: &mut Value) -> Result<(), Failure> {
        self.prepare_update(cx, object, &Value::Null)
    }

    fn prepare_update(&self, cx: &WriteContext<'_>, object: &mut Value, old: &Value) -> Result<(), Failure> {
        if !cx.subresource.is_empty() {
            return Ok(());
        }
        if self.has_embedded {
            embedded::normalize(self.schema.get(), object);
        }
        let standard = ["kubernetes", "orphan", "foregroundDeletion"];
        let known: BTreeSet<&str> = metadata::finalizers(old).into_iter().chain(standard).collect();
        for name in metadata::finalizers(object) {
            if !name.contains('/') && !known.contains(name) {
                let path = if name.contains('.') { " including a path (/)" } else { "" };
                cx.warnings.add(format!(
                    "metadata.finalizers: {name:?}: prefer a domain-qualified finalizer name{path} to avoid accidental \
                     conflicts with other finalizer writers"
                ));
            }
        }
        Ok(())
    }

    fn validate(&self, cx: &WriteContext<'_>, object: &Value, old: Option<&Value>) -> Vec<FieldError> {
        let rules = self.rules.get_or_init(|| {
            let (rules, errors) = Rules::compile(&self.schema, "spec.versions.schema.openAPIV3Schema");
            for error in errors {
                tracing::error!(%error, resource = %cx.resource.group_resource(), "failed to compile a stored validation rule, skipping it");
            }
            rules
        });
        let mut errors = rules.check(object, old);
        if self.has_embedded {
            errors.extend(embedded::validate(self.schema.get(), object, old));
        }
        errors
    }

    fn unchecked(&self) -> Option<FieldError> {
        let detail = "some validation rules were not checked because the object was invalid; correct the existing errors to complete validation";
        has_rules(self.schema.get()).then(|| FieldError::invalid(Path::root(), Value::Null, detail))
    }

    fn on_read(&self, object: &mut Value) {
        decode::prune(self.schema.get(), object);
        fill_defaults(self.schema.get(), object);
    }

    /// As upstream, an object gets the defaults of the version that it is stored in.
    fn on_read_from_other_version(&self, object: &mut Value) {
        let Some(stored) = &self.storage_schema else { return self.on_read(object) };
        fill_defaults(stored.get(), object);
        decode::prune(self.schema.get(), object);
    }

    fn on_store_in_other_version(&self, object: &mut Value) {
        if let Some(stored) = &self.storage_schema {
            decode::prune(stored.get(), object);
        }
    }

    fn converts(&self) -> bool {
        self.converter.is_some()
    }

    fn convert(&self, objects: &[&Value], to: &str) -> Option<Result<Vec<Value>, Failure>> {
        self.converter.as_ref().map(|converter| converter.convert(objects, to))
    }

    fn rewrites_reads(&self) -> bool {
        self.has_changed
    }

    /// A changed schema may have made an owned field atomic.
    fn needs_managed_fields(&self) -> bool {
        self.has_changed
    }
}

fn fill_defaults(schema: &Schema, object: &mut Value) {
    defaults::drop_nulls(schema, object);
    if let Err(error) = defaults::apply_within(schema, object, MAX_BODY) {
        tracing::warn!(%error, name = metadata::text(object, "name"), "a stored object is shown without all its defaults");
    }
}
