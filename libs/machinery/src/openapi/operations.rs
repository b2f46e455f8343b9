//! One operation of a path: its parameters, body and responses, and the extensions that name its action and kind.

use std::sync::OnceLock;

use super::dialect::Dialect;
use super::names::{list_name, model_name, resource_name};
use super::paths::kind_marker;
use super::schemas::PATCH;
use super::writer::Writer;
use crate::resource::{Resource, Subresource};

/// The request body of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Body {
    None,
    Object,
    Patch,
    DeleteOptions,
}

pub(super) struct Operation<'a> {
    resource: &'a Resource,
    verb: &'static str,
    method: &'static str,
    sub: Option<&'a Subresource>,
    /// Whether the operation covers all namespaces.
    everywhere: bool,
    pub(super) body: Body,
    /// The value of `x-kubernetes-action`, where it follows neither from the verb nor from the method.
    pub(super) action: Option<&'static str>,
}

const STATUS: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.Status";
const DELETE_OPTIONS: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.DeleteOptions";
const RESPONSE_TYPES: [&str; 2] = ["application/json", "application/yaml"];

/// Query parameters: name, type and description.
const WRITE: [(&str, &str, &str); 3] = [
    ("dryRun", "string", "'All' makes a change that is checked and answered, and not kept."),
    ("fieldManager", "string", "The name of who changes the fields, 128 characters at most."),
    ("fieldValidation", "string", "What unknown and repeated fields are: Ignore, Warn or Strict."),
];
const FORCE: (&str, &str, &str) = ("force", "boolean", "Takes over fields of other managers; apply only.");
const DELETE: [(&str, &str, &str); 4] = [
    ("dryRun", "string", "'All' makes a change that is checked and answered, and not kept."),
    ("gracePeriodSeconds", "integer", "Seconds until the object is deleted; zero deletes it at once."),
    ("orphanDependents", "boolean", "Deprecated: use propagationPolicy."),
    ("propagationPolicy", "string", "What becomes of dependents: Orphan, Background or Foreground."),
];
const LIST: [(&str, &str, &str); 10] = [
    ("allowWatchBookmarks", "boolean", "Lets a watch send bookmarks."),
    ("continue", "string", "The token at which a paginated list continues."),
    ("fieldSelector", "string", "Limits the list by fields."),
    ("labelSelector", "string", "Limits the list by labels."),
    ("limit", "integer", "The most items of one answer."),
    ("resourceVersion", "string", "How fresh the list must be."),
    ("resourceVersionMatch", "string", "How resourceVersion is meant."),
    ("sendInitialEvents", "boolean", "Begins a watch with the objects there are."),
    ("timeoutSeconds", "integer", "Ends a list or watch after so many seconds."),
    ("watch", "boolean", "Watches for changes instead of listing."),
];

impl<'a> Operation<'a> {
    pub(super) fn new(resource: &'a Resource, verb: &'static str, method: &'static str) -> Self {
        let body = match verb {
            "create" | "update" => Body::Object,
            "patch" => Body::Patch,
            "delete" | "deletecollection" => Body::DeleteOptions,
            _ => Body::None,
        };
        Self { resource, verb, method, sub: None, everywhere: false, body, action: None }
    }

    pub(super) fn subresource(mut self, sub: &'a Subresource) -> Self {
        self.sub = Some(sub);
        self
    }

    pub(super) fn everywhere(mut self) -> Self {
        self.everywhere = true;
        self
    }

    /// Writes the operation as a field of its path.
    pub(super) fn write(&self, out: &mut Writer, dialect: Dialect) {
        let (group, version, kind) = match self.sub {
            Some(sub) => (&sub.group, &sub.version, &sub.kind),
            None => (&self.resource.group, &self.resource.version, &self.resource.kind),
        };
        let action = self.action.unwrap_or(match self.verb {
            "list" | "deletecollection" => self.verb,
            _ => self.method,
        });
        out.key(self.method).object(|out| {
            out.key("operationId").string(&self.id());
            out.key("tags").strings([self.tag()]);
            out.key("description").string(&self.description());
            self.parameters(out, dialect);
            self.request(out, dialect);
            out.key("responses").object(|out| self.responses(out, dialect));
            out.key("x-kubernetes-action").string(action);
            kind_marker(out.key("x-kubernetes-group-version-kind"), group, version, kind);
        });
    }

    fn tag(&self) -> String {
        let short = self.resource.group.trim_end_matches(".k8s.io");
        let group: String = if short.is_empty() { "core".into() } else { camel(short, false) };
        format!("{group}_{}", self.resource.version)
    }

    /// The `operationId`. Generated clients name their functions after it.
    fn id(&self) -> String {
        let (verb, before, after) = match self.verb {
            _ if self.action == Some("connect") && self.sub.is_some_and(|sub| &*sub.name != "log") => {
                ("connect", "", camel(self.method, true))
            }
            "get" => ("read", "", String::new()),
            "update" => ("replace", "", String::new()),
            "deletecollection" => ("delete", "Collection", String::new()),
            other => (other, "", String::new()),
        };
        let short = self.resource.group.trim_end_matches(".k8s.io");
        let group = if short.is_empty() { "Core".to_owned() } else { camel(short, true) };
        let version = camel(&self.resource.version, true);
        let scope = if self.resource.namespaced && !self.everywhere { "Namespaced" } else { "" };
        let sub = self.sub.map(|sub| camel(&sub.name, true)).unwrap_or_default();
        let tail = if self.everywhere { "ForAllNamespaces" } else { "" };
        format!("{verb}{group}{version}{before}{after}{scope}{}{sub}{tail}", self.resource.kind)
    }

    fn description(&self) -> String {
        let kind = &self.resource.kind;
        let sub = self.sub.map(|sub| format!("{} of ", sub.name)).unwrap_or_default();
        match self.verb {
            "list" => format!("list or watch objects of kind {kind}"),
            "create" => format!("create {sub}a {kind}"),
            "get" => format!("read {sub}the specified {kind}"),
            "update" => format!("replace {sub}the specified {kind}"),
            "patch" => format!("partially update {sub}the specified {kind}"),
            "deletecollection" => format!("delete collection of {kind}"),
            _ => format!("delete {sub}a {kind}"),
        }
    }

    fn parameters(&self, out: &mut Writer, dialect: Dialect) {
        let query = query_parameters(self.verb, dialect);
        let body = if dialect == Dialect::V2 { self.body_model() } else { None };
        // Clients that decode the document into structs and encode it again lose an empty list, so it is left out.
        if query.is_none() && body.is_none() {
            return;
        }
        out.key("parameters").array(|out| {
            if let Some(model) = body {
                out.object(|out| {
                    out.key("name").string("body");
                    out.key("in").string("body");
                    out.key("schema").object(|out| dialect.reference(out, &model));
                    self.require_body(out);
                });
            }
            query.iter().for_each(|text| out.raw(text));
        });
    }

    /// The name of the schema of the objects that this operation reads or writes.
    fn model(&self) -> String {
        match self.sub {
            Some(sub) => {
                sub.schema.map_or_else(|| resource_name(self.resource), |ty| model_name(ty.as_str()))
            }
            None => resource_name(self.resource),
        }
    }

    /// The name of the schema of the request body.
    fn body_model(&self) -> Option<String> {
        match self.body {
            Body::None => None,
            Body::Object => Some(self.model()),
            Body::Patch => Some(PATCH.to_owned()),
            Body::DeleteOptions => Some(DELETE_OPTIONS.to_owned()),
        }
    }

    fn require_body(&self, out: &mut Writer) {
        if self.body != Body::DeleteOptions {
            out.key("required").raw("true");
        }
    }

    fn request(&self, out: &mut Writer, dialect: Dialect) {
        let Some(model) = self.body_model() else { return };
        let types: Vec<&str> = match self.body {
            Body::Patch if self.resource.custom => {
                vec![
                    "application/apply-patch+yaml",
                    "application/json-patch+json",
                    "application/merge-patch+json",
                ]
            }
            Body::Patch => vec![
                "application/apply-patch+yaml",
                "application/json-patch+json",
                "application/merge-patch+json",
                "application/strategic-merge-patch+json",
            ],
            Body::None | Body::Object | Body::DeleteOptions => vec!["*/*"],
        };
        match dialect {
            Dialect::V3 => out.key("requestBody").object(|out| {
                content(out, &types, &model);
                self.require_body(out);
            }),
            Dialect::V2 => {
                out.key("consumes").strings(types);
                out.key("produces").strings(RESPONSE_TYPES);
            }
        }
    }

    fn responses(&self, out: &mut Writer, dialect: Dialect) {
        let model = match self.verb {
            "list" => list_name(self.resource),
            "delete" | "deletecollection" => STATUS.to_owned(),
            _ => self.model(),
        };
        let successes: &[(&str, &str)] = match self.verb {
            "create" => &[("200", "OK"), ("201", "Created"), ("202", "Accepted")],
            "update" | "patch" => &[("200", "OK"), ("201", "Created")],
            "delete" => &[("200", "OK"), ("202", "Accepted")],
            _ => &[("200", "OK")],
        };
        for (code, description) in successes {
            out.key(code).object(|out| {
                out.key("description").string(description);
                match (self.body, self.action, dialect) {
                    (Body::None, Some("connect"), _) => {}
                    (_, _, Dialect::V2) => out.key("schema").object(|out| dialect.reference(out, &model)),
                    (_, _, Dialect::V3) => content(out, &RESPONSE_TYPES, &model),
                }
            });
        }
        out.key("401").raw(r#"{"description":"Unauthorized"}"#);
    }
}

/// The query parameters of a verb as the items of an array. They are the same for all resources, and half of their paths.
fn query_parameters(verb: &str, dialect: Dialect) -> Option<&'static str> {
    static TEXTS: [[OnceLock<String>; 5]; 2] = [const { [const { OnceLock::new() }; 5] }; 2];
    let (slot, parts): (usize, [&[_]; 2]) = match verb {
        "list" => (0, [&LIST, &[]]),
        "create" | "update" => (1, [&WRITE, &[]]),
        "patch" => (2, [&WRITE, &[FORCE]]),
        "delete" => (3, [&DELETE, &[]]),
        // Without `watch`.
        "deletecollection" => (4, [&DELETE, &LIST[..LIST.len() - 1]]),
        _ => return None,
    };
    let write = |out: &mut Writer| {
        for (name, ty, text) in parts.into_iter().flatten() {
            dialect.parameter(out, name, "query", ty, text);
        }
    };
    Some(TEXTS[dialect as usize][slot].get_or_init(|| Writer::items_of(write)))
}

/// The field `content` of version 3: one schema in several media types.
fn content(out: &mut Writer, types: &[&'static str], model: &str) {
    out.key("content").object(|out| {
        for ty in types {
            out.key(ty).object(|out| out.key("schema").object(|out| Dialect::V3.reference(out, model)));
        }
    });
}

/// `rbac.authorization` → `RbacAuthorization`.
fn camel(text: &str, first_upper: bool) -> String {
    let mut out = String::with_capacity(text.len());
    let mut upper = first_upper;
    for c in text.chars() {
        if c.is_ascii_alphanumeric() {
            out.push(if upper { c.to_ascii_uppercase() } else { c });
            upper = false;
        } else {
            upper = true;
        }
    }
    out
}
