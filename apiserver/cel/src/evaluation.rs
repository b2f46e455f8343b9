//! The operators that the interpreter evaluates differently from cel-go, as functions: selection, equality, `in`, `all`
//! and `exists`. They evaluate their own operands, so that a large object is not copied to be looked into.

use kube_cel::cel::common::ast::{
    CallExpr, ComprehensionExpr, Expr, IdedExpr, LiteralValue, SelectExpr, operators,
};
use kube_cel::cel::common::types::{CelList, CelOptional, CelString};
use kube_cel::cel::common::value::Val;
use kube_cel::cel::objects::Key;
use kube_cel::cel::{Context, ExecutionError, FunctionContext, Value};

use crate::budget::step;
use crate::macros::RESULT;
use crate::optionals::optional;

const HAS: &str = "@has";
const INDEX: &str = "@index";
const OPTIONAL_INDEX: &str = "@optionalIndex";
const EQUALS: &str = "@equals";
const NOT_EQUALS: &str = "@notEquals";
const IS_IN: &str = "@isIn";
/// Its argument is a comprehension for which [`is_quantifier`] holds.
pub(crate) const QUANTIFIER: &str = "@quantifier";

type Evaluated = Result<Value, ExecutionError>;

pub(crate) fn register(base: &mut Context<'_>) {
    base.add_function(HAS, has);
    base.add_function(INDEX, index);
    base.add_function(OPTIONAL_INDEX, optional_index);
    base.add_function(EQUALS, equals);
    base.add_function(NOT_EQUALS, not_equals);
    base.add_function(IS_IN, is_in);
    base.add_function(QUANTIFIER, quantifier);
}

/// `a.b` as `a['b']`, which passes through an optional value. The interpreter's own selection gives `false` for
/// anything but a map.
pub(crate) fn selection(select: SelectExpr) -> Expr {
    let field = IdedExpr { id: 0, expr: Expr::Literal(LiteralValue::String(select.field.as_str().into())) };
    let func_name = if select.test { HAS } else { operators::INDEX }.to_owned();
    let mut call = CallExpr { func_name, target: None, args: vec![*select.operand, field] };
    replace_operator(&mut call);
    Expr::Call(call)
}

/// Whether a step follows an optional one, which makes it optional too: `a.?b.c` is `a.?b.?c`.
fn continues_optional(call: &CallExpr) -> bool {
    matches!(call.args.first().map(|it| &it.expr), Some(Expr::Call(operand)) if operand.func_name == OPTIONAL_INDEX)
}

/// Whether a step looks into a variable. Only the interpreter's own operator does so without copying the element.
fn indexes_variable(call: &CallExpr) -> bool {
    match call.args.first().map(|it| &it.expr) {
        Some(Expr::Call(operand)) => operand.func_name == operators::INDEX && indexes_variable(operand),
        operand => matches!(operand, Some(Expr::Ident(_))),
    }
}

/// Replaces the operator of a call, if it is one of these.
pub(crate) fn replace_operator(call: &mut CallExpr) {
    // The interpreter compares these correctly, and faster.
    let has_plain_operand = call.args.iter().any(|it| {
        matches!(
            it.expr,
            Expr::Literal(LiteralValue::String(_) | LiteralValue::Boolean(_) | LiteralValue::Null)
        )
    });
    let function = match call.func_name.as_str() {
        operators::OPT_SELECT | operators::OPT_INDEX => OPTIONAL_INDEX,
        operators::INDEX if continues_optional(call) => OPTIONAL_INDEX,
        operators::INDEX if !has_plain_operand && !indexes_variable(call) => INDEX,
        operators::EQUALS if !has_plain_operand => EQUALS,
        operators::NOT_EQUALS if !has_plain_operand => NOT_EQUALS,
        operators::IN if !has_plain_operand => IS_IN,
        _ => return,
    };
    function.clone_into(&mut call.func_name);
}

/// Whether a comprehension is the expansion of `all` or `exists`.
pub(crate) fn is_quantifier(inner: &ComprehensionExpr) -> bool {
    inner.accu_var == RESULT && matches!(inner.accu_init.expr, Expr::Literal(LiteralValue::Boolean(_)))
}

fn binary<T>(
    call: &FunctionContext<'_, '_>,
    operate: impl FnOnce(&dyn Val, &dyn Val) -> Result<T, ExecutionError>,
) -> Result<T, ExecutionError> {
    let [left, right] = call.args else { return Err(ExecutionError::NoSuchOverload) };
    let (left, right) = (Value::resolve_val(left, call.ptx)?, Value::resolve_val(right, call.ptx)?);
    operate(&*left, &*right)
}

/// Reads the element of a map or a list, which may be optional. Other values, such as `null`, have none. Asking a list
/// for a field is an error.
fn element<T>(
    of: &dyn Val,
    key: &dyn Val,
    read: impl FnOnce(&dyn Val) -> T,
) -> Result<Option<T>, ExecutionError> {
    let Some(of) = of.downcast_ref::<CelOptional>().map_or(Some(of), CelOptional::inner) else {
        return Ok(None);
    };
    if of.downcast_ref::<CelList>().is_some() && key.downcast_ref::<CelString>().is_some() {
        return Err(ExecutionError::NoSuchOverload);
    }
    Ok(look_up(of, key, read).ok())
}

/// Reads an element. A number finds an equal key of any numeric type.
fn look_up<T>(of: &dyn Val, key: &dyn Val, read: impl FnOnce(&dyn Val) -> T) -> Result<T, ExecutionError> {
    let indexer = of.as_indexer().ok_or(ExecutionError::NoSuchOverload)?;
    let found = indexer.get(key).or_else(|error| {
        let get = |key| indexer.get(&*Box::<dyn Val>::try_from(Value::from(key)).ok()?).ok();
        numeric_keys(&to_value(key)?).find_map(get).ok_or(error)
    })?;
    Ok(read(&*found))
}

/// The signed and the unsigned key that equal a number, as far as they exist.
fn numeric_keys(number: &Value) -> impl Iterator<Item = Key> {
    let whole = match *number {
        Value::Int(number) => Some(i128::from(number)),
        Value::UInt(number) => Some(i128::from(number)),
        #[allow(
            clippy::cast_possible_truncation,
            reason = "it has no fraction, and saturates beyond all keys"
        )]
        Value::Float(number) if number.fract() == 0.0 => Some(number as i128),
        _ => None,
    };
    whole.into_iter().flat_map(|it| [it.try_into().map(Key::Int), it.try_into().map(Key::Uint)]).flatten()
}

fn index(call: &FunctionContext<'_, '_>) -> Evaluated {
    binary(call, |of, key| match of.downcast_ref::<CelOptional>() {
        Some(_) => element(of, key, to_value)?.transpose().map(optional),
        None => look_up(of, key, to_value)?,
    })
}

fn has(call: &FunctionContext<'_, '_>) -> Evaluated {
    binary(call, |of, key| Ok(Value::Bool(element(of, key, |_| ())?.is_some())))
}

fn optional_index(call: &FunctionContext<'_, '_>) -> Evaluated {
    binary(call, |of, key| element(of, key, to_value)?.transpose()).map(optional)
}

fn to_value(value: &dyn Val) -> Evaluated {
    Value::try_from(value)
}

/// Only as [`Value`]s are optional values compared, and numbers of different types.
fn are_equal(left: &dyn Val, right: &dyn Val) -> Result<bool, ExecutionError> {
    let is_text = left.downcast_ref::<CelString>().is_some();
    Ok(left.equals(right) || (!is_text && same(&to_value(left)?, &to_value(right)?)))
}

/// Like `==`, but the keys of maps, too, may be numbers of different types.
fn same(left: &Value, right: &Value) -> bool {
    match (left, right) {
        (Value::List(left), Value::List(right)) => {
            left.len() == right.len() && left.iter().zip(right.iter()).all(|(left, right)| same(left, right))
        }
        (Value::Map(left), Value::Map(right)) => {
            let get = |key: &Key| {
                right.map.get(key).or_else(|| numeric_keys(&key.into()).find_map(|key| right.map.get(&key)))
            };
            left.map.len() == right.map.len()
                && left.map.iter().all(|(key, value)| get(key).is_some_and(|other| same(value, other)))
        }
        _ => left == right,
    }
}

fn equals(call: &FunctionContext<'_, '_>) -> Evaluated {
    binary(call, are_equal).map(Value::Bool)
}

fn not_equals(call: &FunctionContext<'_, '_>) -> Evaluated {
    binary(call, are_equal).map(|is_equal| Value::Bool(!is_equal))
}

fn is_in(call: &FunctionContext<'_, '_>) -> Evaluated {
    binary(call, |wanted, among| {
        if wanted.downcast_ref::<CelString>().is_some() {
            return among
                .as_container()
                .ok_or(ExecutionError::NoSuchOverload)?
                .contains(wanted)
                .map(Value::Bool);
        }
        let wanted = to_value(wanted)?;
        let mut items = among.as_iterable().ok_or(ExecutionError::NoSuchOverload)?.iter();
        while let Some(item) = items.next() {
            if same(&to_value(item)?, &wanted) {
                return Ok(Value::Bool(true));
            }
        }
        Ok(Value::Bool(false))
    })
}

/// An element that decides the result does so even after others have failed. The interpreter stops at the first error.
fn quantifier(call: &FunctionContext<'_, '_>) -> Evaluated {
    let [IdedExpr { expr: Expr::Comprehension(inner), .. }] = call.args else {
        return Err(ExecutionError::NoSuchOverload);
    };
    let undecided = Value::resolve(&inner.accu_init, call.ptx)?;
    let range = Value::resolve_val(&inner.iter_range, call.ptx)?;
    let mut items = range.as_iterable().ok_or(ExecutionError::NoSuchOverload)?.iter();
    let (mut scope, mut first_error) = (call.ptx.new_inner_scope(), None);
    scope.add_variable_from_value(RESULT, undecided.clone());
    while let Some(item) = items.next() {
        step(Value::Null)?;
        scope.add_variable_from_value(inner.iter_var.as_str(), to_value(item)?);
        match Value::resolve(&inner.loop_step, &scope) {
            Ok(result) if result == undecided => {}
            Ok(result) => return Ok(result),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    first_error.map_or(Ok(undecided), Err)
}
