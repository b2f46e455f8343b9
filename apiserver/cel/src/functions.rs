//! The functions that rules may call: the standard library of CEL, the Kubernetes libraries, and the functions that
//! enforce the budget.

use std::sync::Arc;

use kube_cel::KubeCelExt;
use kube_cel::cel::common::ast::{CallExpr, Expr, IdedExpr};
use kube_cel::cel::{Context, ExecutionError, Value};

use crate::authorizer;
use crate::budget::{charge, step};
use crate::dynamic::{VARIABLE, variable};
use crate::macros;
use crate::patterns::matches;
use crate::sizes;

pub(crate) const STEP: &str = "@step";
pub(crate) const CHARGE: &str = "@charge";

/// `dyn`: disables static type checks. This interpreter has none.
fn anything(value: Value) -> Result<Value, ExecutionError> {
    Ok(value)
}

fn to_bool(value: Value) -> Result<Value, ExecutionError> {
    let truth = match &value {
        Value::Bool(truth) => *truth,
        Value::String(text) => match text.as_str() {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => true,
            "0" | "f" | "F" | "false" | "FALSE" | "False" => false,
            other => {
                let message = format!("type conversion error from '{other}' to 'bool'");
                return Err(ExecutionError::function_error("bool", message));
            }
        },
        _ => return Err(ExecutionError::NoSuchOverload),
    };
    Ok(Value::Bool(truth))
}

/// Escapes a key for use in a JSON pointer (RFC 6901).
fn escape_key(key: Arc<String>) -> String {
    key.replace('~', "~0").replace('/', "~1")
}

thread_local! {
    /// Registering several hundred functions is expensive, so each thread does it only once.
    static BASE: Context<'static> = {
        let mut base = Context::default().with_all();
        base.add_function(STEP, step);
        base.add_function(CHARGE, charge);
        base.add_function("matches", matches);
        base.add_function("jsonpatch.escapeKey", escape_key);
        base.add_function(VARIABLE, variable);
        authorizer::register(&mut base);
        crate::parsers::register(&mut base);
        sizes::register(&mut base);
        macros::register(&mut base);
        crate::evaluation::register(&mut base);
        crate::standard::register(&mut base);
        crate::arithmetic::register(&mut base);
        crate::named_formats::register(&mut base);
        crate::optionals::register(&mut base);
        crate::types::register(&mut base);
        crate::urls::register(&mut base);
        base.add_function("dyn", anything);
        base.add_function("bool", to_bool);
        base
    };
}

/// Runs `act` with a new scope that has all functions and no variables.
pub(crate) fn with_scope<T>(act: impl FnOnce(&mut Context<'_>) -> T) -> T {
    BASE.with(|base| act(&mut base.new_inner_scope()))
}

/// Whether a function with this name exists.
pub(crate) fn exists(name: &str) -> bool {
    // A call without arguments fails with `UndeclaredReference` only if the function does not exist.
    let call = CallExpr { func_name: name.to_owned(), target: None, args: Vec::new() };
    let probe = IdedExpr { id: 0, expr: Expr::Call(call) };
    with_scope(|scope| !matches!(Value::resolve(&probe, scope), Err(ExecutionError::UndeclaredReference(_))))
}
