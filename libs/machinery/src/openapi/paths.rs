//! The paths of a resource and the operations at each path.

use super::dialect::Dialect;
use super::operations::{Body, Operation};
use super::writer::Writer;
use crate::resource::{Resource, Subresource};

/// Every path of a resource with the JSON text of its operations.
pub(super) fn of(resource: &Resource, dialect: Dialect) -> Vec<(String, String)> {
    let root = match &*resource.group {
        "" => format!("/api/{}", resource.version),
        group => format!("/apis/{group}/{}", resource.version),
    };
    let plural = &resource.plural;
    let collection = if resource.namespaced {
        format!("{root}/namespaces/{{namespace}}/{plural}")
    } else {
        format!("{root}/{plural}")
    };
    let mut items = Vec::new();
    let mut push = |path: String, operations: Vec<Operation<'_>>| {
        if !operations.is_empty() {
            let item = Writer::text_with_capacity(1536 * operations.len() + 512, |out| {
                for operation in operations {
                    operation.write(out, dialect);
                }
                out.key("parameters").array(|out| path_parameters(out, &path, dialect));
            });
            items.push((path, item));
        }
    };
    let of_collection = [("list", "get"), ("create", "post"), ("deletecollection", "delete")];
    push(collection.clone(), operations(resource, &of_collection));
    let of_object = [("get", "get"), ("update", "put"), ("patch", "patch"), ("delete", "delete")];
    push(format!("{collection}/{{name}}"), operations(resource, &of_object));
    for sub in &resource.subresources {
        push(format!("{collection}/{{name}}/{}", sub.name), subresource_operations(resource, sub));
    }
    if resource.namespaced && resource.has_verb("list") {
        push(format!("{root}/{plural}"), vec![Operation::new(resource, "list", "get").everywhere()]);
    }
    items
}

fn path_parameters(out: &mut Writer, path: &str, dialect: Dialect) {
    for (name, description) in [("name", "name of the object"), ("namespace", "namespace of the object")] {
        if path.contains(&format!("{{{name}}}")) {
            dialect.parameter(out, name, "path", "string", description);
        }
    }
    dialect.parameter(out, "pretty", "query", "string", "If 'true', the output is indented.");
}

/// The operations of those verbs, each with its method, that the resource has.
fn operations<'a>(resource: &'a Resource, verbs: &[(&'static str, &'static str)]) -> Vec<Operation<'a>> {
    let offered = verbs.iter().filter(|(verb, _)| resource.has_verb(verb));
    offered.map(|(verb, method)| Operation::new(resource, verb, method)).collect()
}

fn subresource_operations<'a>(resource: &'a Resource, sub: &'a Subresource) -> Vec<Operation<'a>> {
    let streams = matches!(&*sub.name, "exec" | "attach" | "portforward" | "proxy" | "log");
    let mut operations = Vec::new();
    let methods =
        [("get", "get"), ("update", "put"), ("patch", "patch"), ("create", "post"), ("delete", "delete")];
    for (verb, method) in methods {
        if sub.verbs.iter().any(|known| &**known == verb) {
            let mut operation = Operation::new(resource, verb, method).subresource(sub);
            if streams {
                operation.body = Body::None;
                operation.action = Some("connect");
            }
            operations.push(operation);
        }
    }
    operations
}

/// A value of `x-kubernetes-group-version-kind`: the kind that an operation or a schema is about.
pub(super) fn kind_marker(out: &mut Writer, group: &str, version: &str, kind: &str) {
    out.object(|out| {
        out.key("group").string(group);
        out.key("version").string(version);
        out.key("kind").string(kind);
    });
}
