//! Sums, differences and negation, where the interpreter lacks an overload or misses an overflow.

use std::sync::Arc;

use kube_cel::cel::common::ast::{CallExpr, Expr, operators};
use kube_cel::cel::extractors::This;
use kube_cel::cel::{Context, ExecutionError, ResolveResult, Value};

use crate::budget::charge;
use crate::standard::in_range;

const ADD: &str = "@add";
const SUBTRACT: &str = "@subtract";
const NEGATE: &str = "@negate";

pub(crate) fn register(base: &mut Context<'_>) {
    base.add_function(ADD, add);
    base.add_function(SUBTRACT, |left: Value, right: Value| in_range((left - right)?));
    base.add_function(NEGATE, negate);
    base.add_function("sum", sum);
}

/// Replaces the operator of a call, if it is one of these.
pub(crate) fn replace_operator(call: &mut CallExpr) {
    let may_be_of_times = !call.args.iter().any(|it| matches!(it.expr, Expr::Literal(_) | Expr::List(_)));
    let function = match call.func_name.as_str() {
        operators::ADD if may_be_of_times => ADD,
        operators::SUBSTRACT if may_be_of_times => SUBTRACT,
        operators::NEGATE => NEGATE,
        _ => return,
    };
    function.clone_into(&mut call.func_name);
}

fn add(left: Value, right: Value) -> ResolveResult {
    charge(match (left, right) {
        (Value::Bytes(left), Value::Bytes(right)) => Value::Bytes(Arc::new([&left[..], &right[..]].concat())),
        (left, right) => in_range((left + right)?)?,
    })
}

fn negate(value: Value) -> ResolveResult {
    match value {
        Value::Int(_) => Value::Int(0) - value,
        Value::Float(number) => Ok(Value::Float(-number)),
        Value::Duration(length) => in_range(Value::Duration(-length)),
        _ => Err(ExecutionError::NoSuchOverload),
    }
}

fn sum(This(items): This<Arc<Vec<Value>>>) -> ResolveResult {
    match items.as_slice() {
        [] => Ok(Value::Int(0)),
        [first @ (Value::Int(_) | Value::UInt(_) | Value::Float(_) | Value::Duration(_)), rest @ ..] => {
            rest.iter().cloned().try_fold(first.clone(), add)
        }
        _ => Err(ExecutionError::NoSuchOverload),
    }
}
