//! The functions of optional values that the interpreter lacks, or whose alternative it evaluates without need.

use std::sync::Arc;

use kube_cel::cel::extractors::This;
use kube_cel::cel::objects::OptionalValue;
use kube_cel::cel::{Context, ExecutionError, FunctionContext, ResolveResult, Value};

use crate::types::downcast;

pub(crate) fn register(base: &mut Context<'_>) {
    base.add_function("or", |call: &FunctionContext<'_, '_>| or_else(call, |value| optional(Some(value))));
    base.add_function("orValue", |call: &FunctionContext<'_, '_>| or_else(call, |value| value));
    base.add_function("optional.unwrap", present);
    base.add_function("unwrapOpt", present);
}

pub(crate) fn optional(value: Option<Value>) -> Value {
    Value::Opaque(Arc::new(value.map_or_else(OptionalValue::none, OptionalValue::of)))
}

fn content(value: &Value) -> Result<Option<Value>, ExecutionError> {
    Ok(downcast::<OptionalValue>(value).ok_or(ExecutionError::NoSuchOverload)?.value().cloned())
}

fn or_else(call: &FunctionContext<'_, '_>, wrap: fn(Value) -> Value) -> ResolveResult {
    let (Some(target), [alternative]) = (&call.this, call.args) else {
        return Err(ExecutionError::NoSuchOverload);
    };
    content(target)?.map(wrap).map_or_else(|| Value::resolve(alternative, call.ptx), Ok)
}

fn present(This(items): This<Arc<Vec<Value>>>) -> ResolveResult {
    items.iter().filter_map(|item| content(item).transpose()).collect::<Result<Vec<_>, _>>().map(Value::from)
}
