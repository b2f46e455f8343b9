//! Types as values, which can be compared and printed.

use std::collections::HashMap;
use std::sync::Arc;

use kube_cel::cel::objects::Opaque;
use kube_cel::cel::{Context, ResolveResult, Value};

const TIMESTAMP: &str = "google.protobuf.Timestamp";
const DURATION: &str = "google.protobuf.Duration";

/// The identifiers that name a type, or a package of types.
pub(crate) const TYPES: [&str; 14] = [
    "int",
    "uint",
    "double",
    "bool",
    "string",
    "bytes",
    "list",
    "map",
    "null_type",
    "timestamp",
    "duration",
    "optional_type",
    "type",
    "net",
];

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Type(pub(crate) String);

impl Opaque for Type {
    fn runtime_type_name(&self) -> &str {
        "type"
    }
}

pub(crate) fn register(base: &mut Context<'_>) {
    base.add_function("type", |value: Value| -> ResolveResult { Ok(named(name_of(&value))) });
    for name in TYPES {
        let value = match name {
            "timestamp" => named(TIMESTAMP),
            "duration" => named(DURATION),
            "net" => HashMap::from([("IP", named("net.IP")), ("CIDR", named("net.CIDR"))]).into(),
            _ => named(name),
        };
        base.add_variable_from_value(name, value);
    }
}

fn named(name: &str) -> Value {
    Value::Opaque(Arc::new(Type(name.to_owned())))
}

/// The name of a value's type.
pub(crate) fn name_of(value: &Value) -> &str {
    match value {
        Value::Int(_) => "int",
        Value::UInt(_) => "uint",
        Value::Float(_) => "double",
        Value::Bool(_) => "bool",
        Value::String(_) => "string",
        Value::Bytes(_) => "bytes",
        Value::List(_) => "list",
        Value::Map(_) => "map",
        Value::Null => "null_type",
        Value::Timestamp(_) => TIMESTAMP,
        Value::Duration(_) => DURATION,
        Value::Function(..) => "function",
        Value::Opaque(opaque) => opaque.runtime_type_name(),
    }
}

/// The content of an opaque value, if it is a `T`.
pub(crate) fn downcast<T: Opaque>(value: &Value) -> Option<&T> {
    let Value::Opaque(opaque) = value else { return None };
    opaque.downcast_ref()
}
