//! Finds operators whose operand types do not match, such as a number and a string, as far as schemas and literals
//! tell. This is no full type checker: expressions that may be valid pass, and fail when they are evaluated.

use kube_cel::cel::common::ast::{CallExpr, Expr, IdedExpr, LiteralValue};
use litek8s_machinery::schema::{Schema, Type};

/// The operators whose operands have to be of one type, or both be numbers.
const OPERATORS: [&str; 10] = ["_+_", "_-_", "_*_", "_/_", "_<_", "_<=_", "_>_", "_>=_", "_==_", "_!=_"];

/// The error for an operator with operands that do not match, in the words of cel-go. `schemas` are the operands'
/// schemas, where they are known.
pub(crate) fn mismatch(call: &CallExpr, schemas: &[Option<&Schema>]) -> Option<String> {
    let ([left, right], [of_left, of_right]) = (call.args.as_slice(), schemas) else { return None };
    if !OPERATORS.contains(&&*call.func_name) {
        return None;
    }
    let (left, right) = (scalar(left, *of_left)?, scalar(right, *of_right)?);
    let is_number = |name| matches!(name, "int" | "uint" | "double");
    let fit = left == right || (is_number(left) && is_number(right));
    (!fit).then(|| {
        format!("found no matching overload for '{}' applied to '({left}, {right})'", call.func_name)
    })
}

/// The CEL name of a scalar's type, if it is known.
fn scalar(expression: &IdedExpr, schema: Option<&Schema>) -> Option<&'static str> {
    if let Expr::Literal(literal) = &expression.expr {
        return match literal {
            LiteralValue::Boolean(_) => Some("bool"),
            LiteralValue::Int(_) => Some("int"),
            LiteralValue::UInt(_) => Some("uint"),
            LiteralValue::Double(_) => Some("double"),
            LiteralValue::String(_) => Some("string"),
            LiteralValue::Bytes(_) | LiteralValue::Null => None,
        };
    }
    let schema = schema?;
    match schema.ty {
        Type::Boolean => Some("bool"),
        Type::Integer => Some("int"),
        Type::Number => Some("double"),
        // With a format it may be a timestamp or duration.
        Type::String if schema.format.is_none() => Some("string"),
        Type::String | Type::Any | Type::IntOrString | Type::Array | Type::Object => None,
    }
}
