//! Resources: what the API serves, under which names, with which verbs and printer columns. Built-in resources are the
//! rows of `types/kinds.txt`, so that a new kind is a new row. [`custom::resources`] makes custom resources from their
//! definitions.

pub mod custom;
mod kinds;

use std::sync::{Arc, OnceLock};

use crate::gvk::{GroupKind, GroupResource, GroupVersion, GroupVersionKind};
use crate::jsonpath::JsonPath;
use crate::schema::SchemaRef;

/// All verbs of the API, in alphabetical order.
pub const ALL_VERBS: [&str; 8] =
    ["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];

/// The rule for the names of a resource's objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum NameRule {
    /// An RFC 1123 subdomain: labels joined by dots, at most 253 bytes.
    #[default]
    Subdomain,
    /// An RFC 1123 label, at most 63 bytes.
    Label,
    /// An RFC 1035 label: like an RFC 1123 label, but it begins with a letter.
    Dns1035,
    /// Any text that is one segment of a URL path.
    PathSegment,
    /// An IP address in its canonical form.
    Address,
}

/// A subresource, such as `log` in `pods/log`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subresource {
    /// The last segment of the path.
    pub name: Arc<str>,
    /// The API group of its kind.
    pub group: Arc<str>,
    /// The version of its kind.
    pub version: Arc<str>,
    /// The kind of its bodies.
    pub kind: Arc<str>,
    /// The supported verbs, sorted.
    pub verbs: Vec<Arc<str>>,
    /// The type of its bodies, if it is a built-in one.
    pub schema: Option<crate::schema::TypeName>,
}

/// Where the cells of a column come from.
#[derive(Debug, Clone)]
pub enum ColumnSource {
    /// The value at a path, or `absent` when there is none.
    Path {
        /// The path.
        path: JsonPath,
        /// The text of the cell when the path matches nothing.
        absent: Arc<str>,
    },
    /// The time since `metadata.creationTimestamp`.
    Age,
    /// A printer of [`crate::table`], by name.
    Printer(Arc<str>),
}

/// A column of a table.
#[derive(Debug, Clone)]
pub struct Column {
    /// The header.
    pub name: Arc<str>,
    /// The OpenAPI type: `string`, `integer`, `number`, `boolean`, `date`.
    pub ty: Arc<str>,
    /// The OpenAPI format; `name` marks the identifying column.
    pub format: Arc<str>,
    /// A description for users.
    pub description: Arc<str>,
    /// 0 shows the column always, a higher number only in wide output.
    pub priority: i64,
    /// Where the cells come from.
    pub source: ColumnSource,
}

/// A field that a field selector may name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldSelector {
    /// The name in a field selector.
    pub label: Arc<str>,
    /// Paths in the object, field names joined by dots. The first path with a value counts.
    pub paths: Vec<Arc<str>>,
}

/// The kind that objects of a resource are stored as, where it is another one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// The stored kind.
    pub kind: GroupVersionKind,
    /// The resource of the stored kind.
    pub resource: GroupResource,
    /// Top-level fields that the stored kind names differently, as pairs of our name and its name.
    pub renames: Vec<(Arc<str>, Arc<str>)>,
}

/// The paths of the scale subresource of a custom resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScalePaths {
    /// The path of the desired number of replicas, as in `.spec.replicas`.
    pub spec_replicas: Arc<str>,
    /// The path of the current number of replicas, as in `.status.replicas`.
    pub status_replicas: Arc<str>,
    /// The path of the serialized label selector, if there is one.
    pub label_selector: Option<Arc<str>>,
}

/// One resource in one version.
#[derive(Debug, Clone)]
pub struct Resource {
    /// The group, `""` for the core group.
    pub group: Arc<str>,
    /// The version.
    pub version: Arc<str>,
    /// The kind.
    pub kind: Arc<str>,
    /// The kind of a list.
    pub list_kind: Arc<str>,
    /// The plural name, which is used in URLs.
    pub plural: Arc<str>,
    /// The singular name.
    pub singular: Arc<str>,
    /// Short names, as in `po`.
    pub short_names: Vec<Arc<str>>,
    /// Categories, as in `all`.
    pub categories: Vec<Arc<str>>,
    /// Whether the objects are namespaced.
    pub namespaced: bool,
    /// The supported verbs, sorted.
    pub verbs: Vec<Arc<str>>,
    /// The subresources, sorted by name, including `status`.
    pub subresources: Vec<Subresource>,
    /// The type of the objects.
    pub schema: SchemaRef,
    /// The printer columns.
    pub columns: Vec<Column>,
    /// Fields that selectors may name besides `metadata.name` and `metadata.namespace`.
    pub field_selectors: Vec<FieldSelector>,
    /// Whether `status` is a subresource, so that only writes to it change the status.
    pub has_status: bool,
    /// Whether `metadata.generation` counts changes of anything but metadata and status.
    pub counts_generation: bool,
    /// Whether a PUT creates an object that does not exist.
    pub creates_on_update: bool,
    /// Whether a PUT may omit `metadata.resourceVersion`.
    pub unconditional_update: bool,
    /// The rule for the names of the objects.
    pub name_rule: NameRule,
    /// The kind that the objects are stored as, where it is another one.
    pub stored: Option<Stored>,
    /// Whether the resource comes from a CustomResourceDefinition.
    pub custom: bool,
    /// The paths of the scale subresource of a custom resource.
    pub scale: Option<ScalePaths>,
    /// The warning for clients that use a deprecated version.
    pub deprecation: Option<Arc<str>>,
}

impl Resource {
    /// Group, version and kind.
    pub fn gvk(&self) -> GroupVersionKind {
        GroupVersionKind::new(self.group.clone(), self.version.clone(), self.kind.clone())
    }

    /// Group and version.
    pub fn group_version(&self) -> GroupVersion {
        GroupVersion::new(self.group.clone(), self.version.clone())
    }

    /// Group and plural name, which identify the resource in most messages.
    pub fn group_resource(&self) -> GroupResource {
        GroupResource::new(self.group.clone(), self.plural.clone())
    }

    /// Group and kind, which identify the resource in messages about invalid objects.
    pub fn group_kind(&self) -> GroupKind {
        GroupKind::new(self.group.clone(), self.kind.clone())
    }

    /// The `apiVersion` of the objects.
    pub fn api_version(&self) -> String {
        self.group_version().to_string()
    }

    /// Whether the resource supports this verb.
    pub fn has_verb(&self, verb: &str) -> bool {
        self.verbs.iter().any(|known| &**known == verb)
    }

    /// The subresource with this name.
    pub fn subresource(&self, name: &str) -> Option<&Subresource> {
        self.subresources.iter().find(|sub| &*sub.name == name)
    }

    /// Whether field selectors may use this label.
    pub fn is_selectable(&self, label: &str) -> bool {
        match label {
            "metadata.name" => true,
            "metadata.namespace" => self.namespaced,
            _ => self.field_selector(label).is_some(),
        }
    }

    /// The selectable field with this label, other than name and namespace.
    pub fn field_selector(&self, label: &str) -> Option<&FieldSelector> {
        self.field_selectors.iter().find(|field| &*field.label == label)
    }
}

/// All built-in resources, in the order of the table. Parsed once.
pub fn builtin() -> &'static [Arc<Resource>] {
    static BUILTIN: OnceLock<Vec<Arc<Resource>>> = OnceLock::new();
    BUILTIN.get_or_init(|| kinds::read().into_iter().map(Arc::new).collect())
}

/// The built-in resource of this group, version and kind.
pub fn find_kind(kind: &GroupVersionKind) -> Option<&'static Arc<Resource>> {
    builtin().iter().find(|resource| {
        resource.kind == kind.kind && resource.group == kind.group && resource.version == kind.version
    })
}

/// The type of a kind that a request body may have: a served one, or one of meta/v1 such as DeleteOptions and Status,
/// which exist in every group.
pub fn type_of(kind: &GroupVersionKind) -> Option<crate::schema::TypeName> {
    let package = kinds::package(&kind.group);
    crate::types::find(&format!("{package}/{}.{}", kind.version, kind.kind))
        .or_else(|| crate::types::find(&format!("meta/v1.{}", kind.kind)))
}

#[cfg(test)]
mod tests;
