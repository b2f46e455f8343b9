//! The schemas of a document: every type that its resources refer to, directly or indirectly.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};

use super::dialect::Dialect;
use super::document::Texts;
use super::names::{list_name, model_name, resource_name, wire_name};
use super::paths::kind_marker;
use super::writer::Writer;
use crate::resource::Resource;
use crate::schema::{
    Constraints, ListType, MapType, Patch, Property, Rule, Schema, SchemaRef, Type, TypeName, Wire,
};
use crate::types;

/// Types that operations refer to whatever their resource is.
const ALWAYS: [&str; 4] =
    ["meta/v1.DeleteOptions", "meta/v1.Status", "meta/v1.ObjectMeta", "meta/v1.ListMeta"];
/// Kinds that clients send or receive in every group. The flag says whether they also exist in the versions of the
/// resources.
const OF_EVERY_GROUP: [(&str, &str, bool); 2] =
    [("meta/v1.DeleteOptions", "DeleteOptions", true), ("meta/v1.Status", "Status", false)];
/// The body of a patch.
pub(super) const PATCH: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.Patch";

/// Where a schema stands, as far as that changes its keywords.
#[derive(Clone, Copy)]
enum Position<'a> {
    /// A named type, or the items of a list or map.
    Plain,
    /// The root of a custom resource.
    Root,
    /// A field, whose description and default take the place of its type's.
    Field(&'a Property),
    /// In `allOf`, `anyOf`, `oneOf` or `not`. Neither it nor its fields say anything of unknown fields.
    Junctor,
    /// A field of such a schema.
    FieldOfJunctor(&'a Property),
}

pub(super) struct Schemas {
    dialect: Dialect,
    done: Texts,
    waiting: Vec<TypeName>,
    /// The groups and versions of the resources.
    versions: BTreeSet<(String, String)>,
}

impl Schemas {
    pub(super) fn new(dialect: Dialect) -> Self {
        let mut schemas =
            Self { dialect, done: Texts::new(), waiting: Vec::new(), versions: BTreeSet::new() };
        schemas.waiting.extend(ALWAYS.iter().filter_map(|name| TypeName::find(name)));
        let patch =
            json!({"type": "object", "description": "A patch in one of the formats of its content type."});
        schemas.done.insert(PATCH.to_owned(), patch.to_string());
        schemas
    }

    /// All schemas, including those of the types that still wait to be written.
    pub(super) fn finish(mut self) -> Texts {
        while let Some(ty) = self.waiting.pop() {
            let name = model_name(ty.as_str());
            if !self.done.contains_key(&name) {
                let schema = Writer::text_of(|out| {
                    self.keywords(out, ty.schema(), Position::Plain);
                    self.name_kind(out, ty.as_str());
                });
                self.done.insert(name, schema);
            }
        }
        self.done
    }

    /// Adds the group, version and kind to the schema of a type that belongs to no resource, such as `DeleteOptions`.
    fn name_kind(&self, out: &mut Writer, ty: &str) {
        let Some((_, kind, everywhere)) = OF_EVERY_GROUP.iter().find(|(known, _, _)| *known == ty) else {
            return;
        };
        let core = (String::new(), "v1".to_owned());
        let others = self.versions.iter().filter(|version| *everywhere && **version != core);
        out.key("x-kubernetes-group-version-kind").array(|out| {
            for (group, version) in [&core].into_iter().chain(others) {
                kind_marker(out, group, version, kind);
            }
        });
    }

    /// The schemas of a resource, of a list of it and of its subresources.
    pub(super) fn add_resource(&mut self, resource: &Resource) {
        self.versions.insert((resource.group.to_string(), resource.version.to_string()));
        let name = resource_name(resource);
        let schema = Writer::text_of(|out| {
            match &resource.schema {
                SchemaRef::Type(ty) => self.keywords(out, ty.schema(), Position::Plain),
                SchemaRef::Inline(schema) if self.dialect == Dialect::V2 && schema.preserve_unknown => {
                    out.key("type").string("object");
                }
                SchemaRef::Inline(schema) => self.keywords(out, schema, Position::Root),
            }
            only_kind(out, &resource.group, &resource.version, &resource.kind);
            if !resource.field_selectors.is_empty() && resource.custom {
                let fields = resource.field_selectors.iter().map(|field| json!({"fieldPath": field.label}));
                out.key("x-kubernetes-selectable-fields").value(fields.collect::<Value>());
            }
        });
        if resource.has_verb("list") {
            self.done.insert(list_name(resource), Writer::text_of(|out| self.list(out, &name, resource)));
        }
        self.done.insert(name, schema);
        for sub in &resource.subresources {
            if let Some(ty) = sub.schema {
                let name = model_name(ty.as_str());
                if !self.done.contains_key(&name) {
                    let schema = Writer::text_of(|out| {
                        self.keywords(out, ty.schema(), Position::Plain);
                        only_kind(out, &sub.group, &sub.version, &sub.kind);
                    });
                    self.done.insert(name, schema);
                }
            }
        }
    }

    fn list(&self, out: &mut Writer, item: &str, resource: &Resource) {
        out.key("description").joined(&[&resource.list_kind, " is a list of ", &resource.kind, "."]);
        out.key("type").string("object");
        out.key("required").strings(["items"]);
        out.key("properties").object(|out| {
            type_meta(out);
            let list_meta = "io.k8s.apimachinery.pkg.apis.meta.v1.ListMeta";
            out.key("metadata").object(|out| self.dialect.reference(out, list_meta));
            out.key("items").object(|out| {
                out.key("type").string("array");
                out.key("items").object(|out| self.dialect.reference(out, item));
            });
        });
        only_kind(out, &resource.group, &resource.version, &resource.list_kind);
    }

    /// Writes the properties that every object has: `apiVersion`, `kind` and `metadata`.
    fn identify(&self, out: &mut Writer) {
        type_meta(out);
        out.key("metadata").object(|out| {
            self.dialect.extended_reference(out, "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta");
            describe(out, types::description("metadata").as_deref());
        });
    }

    fn property(&mut self, out: &mut Writer, property: &Property, position: Position<'_>) {
        let said = property.default().is_some() || property.patch.is_some() || property.description.is_some();
        describe(out, property.description.as_deref());
        match self.named(&property.schema) {
            Some(name) if said => self.dialect.extended_reference(out, &name),
            Some(name) => self.dialect.reference(out, &name),
            None => self.keywords(out, property.schema.get(), position),
        }
        if let Some(default) = property.default() {
            out.key("default").value(default);
        }
        if let Some(patch) = &property.patch {
            patch_extensions(out, patch);
        }
    }

    /// The name of the schema to refer to, if the type has one.
    fn named(&mut self, reference: &SchemaRef) -> Option<String> {
        match reference {
            SchemaRef::Type(ty) => {
                self.waiting.push(*ty);
                Some(model_name(ty.as_str()))
            }
            SchemaRef::Inline(schema) => {
                let name = wire_name(schema.wire)?;
                if !self.done.contains_key(name) {
                    let schema = scalar(schema.wire, self.dialect);
                    self.done.insert(name.to_owned(), schema.to_string());
                }
                Some(name.to_owned())
            }
        }
    }

    fn reference(&mut self, out: &mut Writer, reference: &SchemaRef) {
        out.object(|out| match self.named(reference) {
            Some(name) => self.dialect.reference(out, &name),
            None => self.keywords(out, reference.get(), Position::Plain),
        });
    }

    fn keywords(&mut self, out: &mut Writer, schema: &Schema, position: Position<'_>) {
        let v2 = self.dialect == Dialect::V2;
        let field = match position {
            Position::Field(field) | Position::FieldOfJunctor(field) => Some(field),
            Position::Plain | Position::Root | Position::Junctor => None,
        };
        if field.is_none_or(|field| field.description.is_none()) {
            describe(out, schema.description.as_deref());
        }
        // Version 2 has no nullable values. The type of such a value is left out.
        let silent = v2 && schema.nullable;
        let open = v2 && (schema.preserve_unknown || silent);
        // kubectl and Helm refuse the whole document when one list lacks the type of its items, so `array` is left out
        // then.
        let whole = schema.ty != Type::Array || !v2 || (schema.items.is_some() && !open);
        // Clients that validate by version 2 refuse `null` in the unknown fields of an `object`.
        let untyped = silent || (open && schema.ty == Type::Object);
        if let Some(ty) = type_name(schema.ty).filter(|_| whole && !untyped) {
            out.key("type").string(ty);
        }
        if let Some(format) = &schema.format {
            out.key("format").string(format);
        }
        if let Some(default) = schema.default.as_deref().filter(|_| !v2 && field.is_none()) {
            out.key("default").value(default);
        }
        if !open {
            self.properties(out, schema, position);
            self.structure(out, schema);
        } else if matches!(position, Position::Root) {
            out.key("properties").object(|out| self.identify(out));
        }
        if schema.preserve_unknown && !matches!(position, Position::Junctor | Position::FieldOfJunctor(_)) {
            out.key("x-kubernetes-preserve-unknown-fields").raw("true");
        }
        extensions(out, schema, v2);
        if let Some(limits) = &schema.constraints {
            self.limits(out, limits);
        }
    }

    fn properties(&mut self, out: &mut Writer, schema: &Schema, position: Position<'_>) {
        let is_object = schema.embedded_resource || matches!(position, Position::Root);
        if schema.properties.is_empty() && !is_object {
            return;
        }
        let in_junctor = matches!(position, Position::Junctor);
        out.key("properties").object(|out| {
            if is_object {
                self.identify(out);
            }
            for (name, property) in &schema.properties {
                if is_object && matches!(&**name, "apiVersion" | "kind" | "metadata") {
                    continue;
                }
                let position =
                    if in_junctor { Position::FieldOfJunctor(property) } else { Position::Field(property) };
                out.name(name).object(|out| self.property(out, property, position));
            }
        });
    }

    fn structure(&mut self, out: &mut Writer, schema: &Schema) {
        let needs = |name: &&Arc<str>| {
            // A client that knows only version 2 would report a required field that is `null` as missing.
            self.dialect == Dialect::V3 || !schema.field(name).is_some_and(|field| field.nullable)
        };
        let required: Vec<&Arc<str>> = schema.required.iter().filter(needs).collect();
        if !required.is_empty() {
            out.key("required").strings(required);
        }
        if let Some(items) = &schema.items {
            self.reference(out.key("items"), items);
        }
        if let Some(values) = &schema.additional {
            self.reference(out.key("additionalProperties"), values);
        }
    }

    fn limits(&mut self, out: &mut Writer, limits: &Constraints) {
        let numbers =
            [("minimum", &limits.minimum), ("maximum", &limits.maximum), ("multipleOf", &limits.multiple_of)];
        for (name, number) in numbers {
            if let Some(number) = number {
                out.key(name).value(number);
            }
        }
        let counts = [
            ("minLength", limits.min_length),
            ("maxLength", limits.max_length),
            ("minItems", limits.min_items),
            ("maxItems", limits.max_items),
            ("minProperties", limits.min_properties),
            ("maxProperties", limits.max_properties),
        ];
        for (name, count) in counts {
            if let Some(count) = count {
                out.key(name).value(count);
            }
        }
        let flags = [
            ("exclusiveMinimum", limits.exclusive_minimum),
            ("exclusiveMaximum", limits.exclusive_maximum),
            ("uniqueItems", limits.unique_items),
        ];
        for (name, _) in flags.into_iter().filter(|(_, set)| *set) {
            out.key(name).raw("true");
        }
        if let Some(pattern) = &limits.pattern {
            out.key("pattern").string(&pattern.text);
        }
        if !limits.enumeration.is_empty() {
            out.key("enum").array(|out| limits.enumeration.iter().for_each(|value| out.value(value)));
        }
        if self.dialect == Dialect::V2 {
            return;
        }
        let junctors = [("allOf", &limits.all_of), ("anyOf", &limits.any_of), ("oneOf", &limits.one_of)];
        for (name, nested) in junctors {
            if !nested.is_empty() {
                out.key(name).array(|out| {
                    for schema in nested {
                        out.object(|out| self.keywords(out, schema, Position::Junctor));
                    }
                });
            }
        }
        if let Some(not) = &limits.not {
            out.key("not").object(|out| self.keywords(out, not, Position::Junctor));
        }
    }
}

fn describe(out: &mut Writer, description: Option<&str>) {
    if let Some(description) = description {
        out.key("description").string(description);
    }
}

/// The properties `apiVersion` and `kind`.
fn type_meta(out: &mut Writer) {
    for field in ["apiVersion", "kind"] {
        out.key(field).object(|out| {
            describe(out, types::description(field).as_deref());
            out.key("type").string("string");
        });
    }
}

/// Names the one kind that a schema describes.
fn only_kind(out: &mut Writer, group: &str, version: &str, kind: &str) {
    out.key("x-kubernetes-group-version-kind").array(|out| kind_marker(out, group, version, kind));
}

fn type_name(ty: Type) -> Option<&'static str> {
    Some(match ty {
        Type::Any | Type::IntOrString => return None,
        Type::Boolean => "boolean",
        Type::Integer => "integer",
        Type::Number => "number",
        Type::String => "string",
        Type::Object => "object",
        Type::Array => "array",
    })
}

fn scalar(wire: Wire, dialect: Dialect) -> Value {
    let time = || json!({"type": "string", "format": "date-time"});
    match (wire, dialect) {
        (Wire::Time | Wire::MicroTime, _) => time(),
        (Wire::Quantity, Dialect::V2) => json!({"type": "string"}),
        (Wire::Quantity, Dialect::V3) => json!({"oneOf": [{"type": "string"}, {"type": "number"}]}),
        (Wire::IntOrString, Dialect::V2) => json!({"type": "string", "format": "int-or-string"}),
        (Wire::IntOrString, Dialect::V3) => {
            json!({"format": "int-or-string", "oneOf": [{"type": "integer"}, {"type": "string"}]})
        }
        (Wire::RawExtension, _) => json!({"type": "object"}),
        _ => json!({}),
    }
}

fn patch_extensions(out: &mut Writer, patch: &Patch) {
    if let Some(key) = &patch.merge_key {
        out.key("x-kubernetes-patch-merge-key").string(key);
    }
    let strategies = [("merge", patch.merge), ("replace", patch.replace), ("retainKeys", patch.retain_keys)];
    let named: Vec<&str> = strategies.into_iter().filter(|(_, set)| *set).map(|(name, _)| name).collect();
    if !named.is_empty() {
        out.key("x-kubernetes-patch-strategy").string(&named.join(","));
    }
}

fn extensions(out: &mut Writer, schema: &Schema, v2: bool) {
    let list = match &schema.list {
        ListType::Unsaid => None,
        ListType::Atomic => Some("atomic"),
        ListType::Set => Some("set"),
        ListType::Map { keys } => {
            out.key("x-kubernetes-list-map-keys").strings(keys.iter());
            Some("map")
        }
    };
    if let Some(name) = list {
        out.key("x-kubernetes-list-type").string(name);
    }
    if schema.map == MapType::Atomic {
        out.key("x-kubernetes-map-type").string("atomic");
    }
    let flags = [
        ("x-kubernetes-embedded-resource", schema.embedded_resource),
        ("x-kubernetes-int-or-string", schema.ty == Type::IntOrString),
        ("nullable", schema.nullable && !v2),
    ];
    for (name, _) in flags.into_iter().filter(|(_, set)| *set) {
        out.key(name).raw("true");
    }
    if !schema.rules.is_empty() {
        out.key("x-kubernetes-validations").array(|out| {
            for rule in &schema.rules {
                out.object(|out| rule_fields(out, rule));
            }
        });
    }
}

fn rule_fields(out: &mut Writer, rule: &Rule) {
    out.key("rule").string(&rule.rule);
    let texts = [
        ("message", &rule.message),
        ("messageExpression", &rule.message_expression),
        ("reason", &rule.reason),
        ("fieldPath", &rule.field_path),
    ];
    for (name, text) in texts {
        if let Some(text) = text {
            out.key(name).string(text);
        }
    }
}
