//! Kubernetes' CEL macros that the parser does not know: comprehensions with two variables, `optMap`, `optFlatMap`
//! and `sortBy`. They expand to the same syntax trees as in cel-go, so that the estimated costs are the same.

use std::sync::Arc;

use kube_cel::cel::common::ast::{
    CallExpr, ComprehensionExpr, EntryExpr, Expr, IdedEntryExpr, IdedExpr, ListExpr, LiteralValue, MapExpr,
    SelectExpr, operators,
};
use kube_cel::cel::objects::{Key, Map, OptionalValue};
use kube_cel::cel::{ExecutionError, Value};

use crate::budget::reserve;

/// The accumulator variable of comprehensions, as the parser names it.
pub(crate) const RESULT: &str = "@result";
/// The function that inserts an entry, or all entries of a map, into a map.
pub(crate) const INSERT: &str = "@insert";
/// The function that sorts a list by a list of keys.
pub(crate) const SORT_BY: &str = "@sortBy";
/// The function that converts a map or a list to a list of pairs.
const ENTRIES: &str = "@entries";
const ENTRY: &str = "@entry";

/// The largest target, in syntax tree nodes, of a macro that duplicates it. Chained macros would otherwise grow the
/// tree exponentially.
const REPEATED: usize = 1000;

/// Expands all macros in an expression.
pub(crate) fn expanded(expression: IdedExpr) -> Result<IdedExpr, String> {
    let IdedExpr { id, expr } = expression;
    let all = |list: Vec<IdedExpr>| list.into_iter().map(expanded).collect::<Result<Vec<_>, _>>();
    let boxed = |one: Box<IdedExpr>| expanded(*one).map(Box::new);
    let expr = match expr {
        Expr::Call(mut call) => {
            call.target = call.target.map(boxed).transpose()?;
            call.args = all(call.args)?;
            called(call)?
        }
        Expr::Comprehension(mut inner) => {
            for part in [
                &mut inner.iter_range,
                &mut inner.accu_init,
                &mut inner.loop_cond,
                &mut inner.loop_step,
                &mut inner.result,
            ] {
                *part = expanded(std::mem::take(part))?;
            }
            Expr::Comprehension(inner)
        }
        Expr::List(mut list) => {
            list.elements = all(list.elements)?;
            Expr::List(list)
        }
        Expr::Map(mut map) => {
            map.entries = entries(map.entries)?;
            Expr::Map(map)
        }
        Expr::Struct(mut literal) => {
            literal.entries = entries(literal.entries)?;
            Expr::Struct(literal)
        }
        Expr::Select(select) if select.field.starts_with('`') => {
            return Err("unsupported syntax: '`'".to_owned());
        }
        Expr::Select(mut select) => {
            select.operand = boxed(select.operand)?;
            well_known_type(&select).map_or(Expr::Select(select), |name| ident(name).expr)
        }
        leaf @ (Expr::Unspecified | Expr::Ident(_) | Expr::Literal(_)) => leaf,
    };
    Ok(IdedExpr { id, expr })
}

/// The short name of the type `google.protobuf.Timestamp` or `google.protobuf.Duration`.
fn well_known_type(select: &SelectExpr) -> Option<&'static str> {
    let Expr::Select(package) = &select.operand.expr else { return None };
    let Expr::Ident(root) = &package.operand.expr else { return None };
    match (root.as_str(), package.field.as_str(), select.field.as_str()) {
        ("google", "protobuf", "Timestamp") => Some("timestamp"),
        ("google", "protobuf", "Duration") => Some("duration"),
        _ => None,
    }
}

fn entries(mut entries: Vec<IdedEntryExpr>) -> Result<Vec<IdedEntryExpr>, String> {
    for entry in &mut entries {
        match &mut entry.expr {
            EntryExpr::StructField(field) => field.value = expanded(std::mem::take(&mut field.value))?,
            EntryExpr::MapEntry(entry) => {
                entry.key = expanded(std::mem::take(&mut entry.key))?;
                entry.value = expanded(std::mem::take(&mut entry.value))?;
            }
        }
    }
    Ok(entries)
}

/// Expands a call if it is a macro.
fn called(mut call: CallExpr) -> Result<Expr, String> {
    let count = call.args.len();
    let known = match call.func_name.as_str() {
        "optMap" | "optFlatMap" | "sortBy" => count == 2,
        "all" | "exists" | "existsOne" | "exists_one" => count == 3,
        "transformList" | "transformMap" | "transformMapEntry" => matches!(count, 3 | 4),
        _ => false,
    };
    let Some(target) = call.target.take_if(|_| known) else { return Ok(Expr::Call(call)) };
    let mut args = call.args.into_iter();
    let first = simple_name(args.next())?;
    let mut next = || args.next().unwrap_or_default();
    Ok(match call.func_name.as_str() {
        name @ ("optMap" | "optFlatMap") => {
            if parts(&target) > REPEATED {
                return Err(format!("{name} of an expression that is too large"));
            }
            let inner = bound(&first, method("value", (*target).clone()), next());
            let inner = if name == "optMap" { function("optional.of", vec![inner]) } else { inner };
            let there = method("hasValue", *target);
            conditional(there, inner, function("optional.none", Vec::new())).expr
        }
        "sortBy" => {
            let list = ident("@list");
            let keys = IdedExpr { id: 0, expr: one_variable(list.clone(), first, next()) };
            bound("@list", *target, function(SORT_BY, vec![list, keys])).expr
        }
        name => {
            let second = simple_name(Some(next()))?;
            if first == second {
                return Err(format!("duplicate variable name: {first}"));
            }
            let (third, fourth) = (next(), (count == 4).then(&mut next));
            let (filter, value) = match fourth {
                Some(value) => (Some(third), value),
                None => (None, third),
            };
            two_variables(name, *target, first, second, filter, value)
        }
    })
}

/// The number of syntax tree nodes of an expression.
fn parts(expression: &IdedExpr) -> usize {
    1 + children(expression).into_iter().map(parts).sum::<usize>()
}

/// The number of levels below the root of an expression.
pub(crate) fn height(expression: &IdedExpr) -> usize {
    children(expression).into_iter().map(|child| 1 + height(child)).max().unwrap_or(0)
}

pub(crate) fn children(expression: &IdedExpr) -> Vec<&IdedExpr> {
    fn of_entry(entry: &IdedEntryExpr) -> Vec<&IdedExpr> {
        match &entry.expr {
            EntryExpr::StructField(field) => vec![&field.value],
            EntryExpr::MapEntry(entry) => vec![&entry.key, &entry.value],
        }
    }
    match &expression.expr {
        Expr::Call(call) => call.target.as_deref().into_iter().chain(&call.args).collect(),
        Expr::Comprehension(inner) => {
            vec![&inner.iter_range, &inner.accu_init, &inner.loop_cond, &inner.loop_step, &inner.result]
        }
        Expr::List(list) => list.elements.iter().collect(),
        Expr::Map(map) => map.entries.iter().flat_map(of_entry).collect(),
        Expr::Struct(literal) => literal.entries.iter().flat_map(of_entry).collect(),
        Expr::Select(select) => vec![&*select.operand],
        Expr::Unspecified | Expr::Ident(_) | Expr::Literal(_) => Vec::new(),
    }
}

fn simple_name(expression: Option<IdedExpr>) -> Result<String, String> {
    match expression {
        Some(IdedExpr { expr: Expr::Ident(name), .. }) if name != RESULT => Ok(name),
        _ => Err("argument must be a simple name".to_owned()),
    }
}

fn two_variables(
    name: &str,
    iter_range: IdedExpr,
    first: String,
    second: String,
    filter: Option<IdedExpr>,
    value: IdedExpr,
) -> Expr {
    let result = || ident(RESULT);
    let (start, condition, step, end) = match name {
        "all" => (
            truth(true),
            function(operators::NOT_STRICTLY_FALSE, vec![result()]),
            function(operators::LOGICAL_AND, vec![result(), value]),
            result(),
        ),
        "exists" => {
            let not = function(operators::LOGICAL_NOT, vec![result()]);
            let step = function(operators::LOGICAL_OR, vec![result(), value]);
            (truth(false), function(operators::NOT_STRICTLY_FALSE, vec![not]), step, result())
        }
        "existsOne" | "exists_one" => {
            let more = function(operators::ADD, vec![result(), number(1)]);
            let one = function(operators::EQUALS, vec![result(), number(1)]);
            (number(0), truth(true), conditional(value, more, result()), one)
        }
        "transformList" => {
            let more = function(operators::ADD, vec![result(), list(vec![value])]);
            (list(Vec::new()), truth(true), more, result())
        }
        _ => {
            let key = (name == "transformMap").then(|| ident(&first));
            let more = std::iter::once(result()).chain(key).chain([value]).collect();
            let empty = IdedExpr { id: 0, expr: Expr::Map(MapExpr::default()) };
            (empty, truth(true), function(INSERT, more), result())
        }
    };
    let step = match filter {
        Some(filter) => conditional(filter, step, result()),
        None => step,
    };
    Expr::Comprehension(Box::new(ComprehensionExpr {
        iter_range,
        iter_var: first,
        iter_var2: Some(second),
        accu_var: RESULT.to_owned(),
        accu_init: start,
        loop_cond: condition,
        loop_step: step,
        result: end,
    }))
}

/// The expansion of `list.map(name, value)`.
fn one_variable(iter_range: IdedExpr, name: String, value: IdedExpr) -> Expr {
    let more = function(operators::ADD, vec![ident(RESULT), list(vec![value])]);
    Expr::Comprehension(Box::new(ComprehensionExpr {
        iter_range,
        iter_var: name,
        iter_var2: None,
        accu_var: RESULT.to_owned(),
        accu_init: list(Vec::new()),
        loop_cond: truth(true),
        loop_step: more,
        result: ident(RESULT),
    }))
}

/// Rewrites a comprehension with two variables to one with a single variable, the only form that the interpreter
/// supports.
pub(crate) fn lowered(mut inner: ComprehensionExpr) -> ComprehensionExpr {
    let Some(second) = inner.iter_var2.take() else { return inner };
    let part = |at: i64| function(operators::INDEX, vec![ident(ENTRY), number(at)]);
    let first = std::mem::replace(&mut inner.iter_var, ENTRY.to_owned());
    inner.loop_step = bound(&first, part(0), bound(&second, part(1), inner.loop_step));
    inner.iter_range = function(ENTRIES, vec![inner.iter_range]);
    inner
}

/// Whether a comprehension only binds a variable.
pub(crate) fn is_binding(inner: &ComprehensionExpr) -> bool {
    let nothing = matches!(&inner.iter_range.expr, Expr::List(list) if list.elements.is_empty());
    let never = matches!(&inner.loop_cond.expr, Expr::Literal(LiteralValue::Boolean(go)) if !*go.inner());
    nothing && never && inner.accu_var != RESULT
}

/// Binds `name` to `value` in `body`, as cel-go does: by a comprehension over an empty list with `value` as its
/// accumulator.
fn bound(name: &str, value: IdedExpr, body: IdedExpr) -> IdedExpr {
    let inner = ComprehensionExpr {
        iter_range: list(Vec::new()),
        iter_var: "#unused".to_owned(),
        iter_var2: None,
        accu_var: name.to_owned(),
        accu_init: value,
        loop_cond: truth(false),
        loop_step: ident(name),
        result: body,
    };
    IdedExpr { id: 0, expr: Expr::Comprehension(Box::new(inner)) }
}

fn ident(name: &str) -> IdedExpr {
    IdedExpr { id: 0, expr: Expr::Ident(name.to_owned()) }
}

fn function(name: &str, args: Vec<IdedExpr>) -> IdedExpr {
    // A namespaced function is represented as a method call on its namespace.
    let (func_name, target) = match name.split_once('.') {
        Some((space, name)) => (name, Some(Box::new(ident(space)))),
        None => (name, None),
    };
    IdedExpr { id: 0, expr: Expr::Call(CallExpr { func_name: func_name.to_owned(), target, args }) }
}

fn method(name: &str, target: IdedExpr) -> IdedExpr {
    let call = CallExpr { func_name: name.to_owned(), target: Some(Box::new(target)), args: Vec::new() };
    IdedExpr { id: 0, expr: Expr::Call(call) }
}

fn conditional(test: IdedExpr, yes: IdedExpr, no: IdedExpr) -> IdedExpr {
    function(operators::CONDITIONAL, vec![test, yes, no])
}

fn list(elements: Vec<IdedExpr>) -> IdedExpr {
    IdedExpr { id: 0, expr: Expr::List(ListExpr::new(elements)) }
}

fn truth(value: bool) -> IdedExpr {
    IdedExpr { id: 0, expr: Expr::Literal(LiteralValue::Boolean(value.into())) }
}

fn number(value: i64) -> IdedExpr {
    IdedExpr { id: 0, expr: Expr::Literal(LiteralValue::Int(value.into())) }
}

/// Registers the functions that the expansions call.
pub(crate) fn register(base: &mut kube_cel::cel::Context<'_>) {
    base.add_function(ENTRIES, pairs);
    base.add_function(INSERT, insert);
    base.add_function(SORT_BY, sort_by);
    base.add_function("optional.ofNonZeroValue", of_non_zero);
}

fn size(length: usize) -> u64 {
    u64::try_from(length).unwrap_or(u64::MAX)
}

/// The pairs of a map (key and value) or of a list (index and value). Maps are iterated in key order, so that results
/// are deterministic.
fn pairs(of: Value) -> Result<Value, ExecutionError> {
    let pair = |key: Value, value: Value| Value::List(Arc::new(vec![key, value]));
    let pairs: Vec<Value> = match of {
        Value::List(items) => {
            reserve(size(items.len()))?;
            (0..).map(Value::Int).zip(items.iter()).map(|(at, item)| pair(at, item.clone())).collect()
        }
        Value::Map(map) => {
            reserve(size(map.map.len()))?;
            let mut all: Vec<(&Key, &Value)> = map.map.iter().collect();
            all.sort_by_key(|(key, _)| *key);
            all.into_iter().map(|(key, value)| pair(from_key(key), value.clone())).collect()
        }
        _ => return Err(ExecutionError::NoSuchOverload),
    };
    Ok(Value::List(Arc::new(pairs)))
}

fn from_key(key: &Key) -> Value {
    match key {
        Key::Int(number) => Value::Int(*number),
        Key::Uint(number) => Value::UInt(*number),
        Key::Bool(truth) => Value::Bool(*truth),
        Key::String(text) => Value::String(text.clone()),
    }
}

fn to_key(value: &Value) -> Result<Key, ExecutionError> {
    match value {
        Value::Int(number) => Ok(Key::Int(*number)),
        Value::UInt(number) => Ok(Key::Uint(*number)),
        Value::Bool(truth) => Ok(Key::Bool(*truth)),
        Value::String(text) => Ok(Key::String(text.clone())),
        _ => Err(ExecutionError::NoSuchOverload),
    }
}

/// Inserts an entry, or all entries of another map, into a map; an error if a key exists already.
fn insert(
    kube_cel::cel::extractors::Arguments(arguments): kube_cel::cel::extractors::Arguments,
) -> Result<Value, ExecutionError> {
    let (into, added) = match arguments.as_slice() {
        [Value::Map(into), key, value] => (into, vec![(to_key(key)?, value.clone())]),
        [Value::Map(into), Value::Map(more)] => {
            (into, more.map.iter().map(|(key, value)| (key.clone(), value.clone())).collect())
        }
        _ => return Err(ExecutionError::NoSuchOverload),
    };
    // The whole map is copied.
    reserve(size(into.map.len() + added.len()).saturating_mul(64))?;
    let mut map = (*into.map).clone();
    for (key, value) in added {
        if map.contains_key(&key) {
            return Err(ExecutionError::function_error(
                "insert",
                format!("insert failed: key {key} already exists"),
            ));
        }
        map.insert(key, value);
    }
    Ok(Value::Map(Map { map: Arc::new(map) }))
}

fn sort_by(list: Value, keys: Value) -> Result<Value, ExecutionError> {
    let (Value::List(items), Value::List(keys)) = (list, keys) else {
        return Err(ExecutionError::NoSuchOverload);
    };
    reserve(size(items.len()).saturating_mul(64))?;
    // Check first: `sort_by` may panic if the keys have no total order.
    if !keys.iter().all(|key| keys.first().is_some_and(|first| key.partial_cmp(first).is_some())) {
        return Err(ExecutionError::function_error("sortBy", "list elements must be comparable"));
    }
    let mut pairs: Vec<(&Value, &Value)> = keys.iter().zip(items.iter()).collect();
    pairs.sort_by(|(a, _), (b, _)| a.partial_cmp(b).unwrap_or(std::cmp::Ordering::Equal));
    Ok(Value::List(Arc::new(pairs.into_iter().map(|(_, item)| item.clone()).collect())))
}

fn of_non_zero(value: Value) -> Result<Value, ExecutionError> {
    let zero = match &value {
        Value::Null => true,
        Value::Bool(truth) => !truth,
        Value::Int(number) => *number == 0,
        Value::UInt(number) => *number == 0,
        Value::Float(number) => *number == 0.0,
        Value::String(text) => text.is_empty(),
        Value::Bytes(bytes) => bytes.is_empty(),
        Value::List(items) => items.is_empty(),
        Value::Map(map) => map.map.is_empty(),
        Value::Duration(length) => length.is_zero(),
        Value::Timestamp(_) | Value::Function(..) | Value::Opaque(_) => false,
    };
    Ok(Value::Opaque(Arc::new(if zero { OptionalValue::none() } else { OptionalValue::of(value) })))
}
