//! `duration`, `quantity` and `cidr`, which read texts as kube-apiserver does. The libraries' own functions ignore what
//! follows a duration, take spaces around a quantity and leading zeros in a range, and overflow on large exponents.

use std::sync::Arc;

use kube_cel::cel::extractors::This;
use kube_cel::cel::{Context, ExecutionError, Value};
use litek8s_machinery::{duration, quantity};

use crate::library;

/// Larger quantities count as this many billionths, so that the library can add and compare them.
const MAX_NANOS: i128 = 10_i128.pow(36);

pub(crate) fn register(context: &mut Context<'_>) {
    context.add_function("duration", to_duration);
    context.add_function("quantity", to_quantity);
    context.add_function("isQuantity", |text: Arc<String>| quantity::is_quantity(&text));
    context.add_function("isInteger", is_integer);
    context.add_function("cidr", to_cidr);
    context.add_function("isCIDR", |text: Arc<String>| to_cidr(text).is_ok());
}

fn to_duration(value: Value) -> Result<Value, ExecutionError> {
    if let Value::Duration(_) = value {
        return Ok(value);
    }
    let Value::String(text) = value else { return Err(ExecutionError::NoSuchOverload) };
    let nanos = duration::parse(&text).ok_or_else(|| {
        ExecutionError::function_error(
            "duration",
            "type conversion error from 'string' to 'google.protobuf.Duration'",
        )
    })?;
    Ok(Value::Duration(chrono::Duration::nanoseconds(nanos)))
}

fn to_quantity(text: Arc<String>) -> Result<Value, ExecutionError> {
    if !quantity::is_quantity(&text) {
        let why =
            "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'";
        return Err(ExecutionError::function_error("quantity", why));
    }
    let huge = if text.starts_with('-') { -MAX_NANOS } else { MAX_NANOS };
    let nanos = quantity::nanos(&text).unwrap_or(huge).clamp(-MAX_NANOS, MAX_NANOS);
    library::function("quantity", &[format!("{nanos}n").into()])
}

/// Whether `asInteger` succeeds. The library's answer ignores the range.
fn is_integer(This(quantity): This<Value>) -> Result<bool, ExecutionError> {
    let target = [quantity];
    Ok(library::method("isInteger", &target)? == Value::Bool(true)
        && library::method("asInteger", &target).is_ok())
}

fn to_cidr(text: Arc<String>) -> Result<Value, ExecutionError> {
    let is_plain = text.split_once('/').is_some_and(|(address, length)| {
        address.parse::<std::net::IpAddr>().is_ok() && (length == "0" || !length.starts_with('0'))
    });
    if !is_plain {
        return Err(ExecutionError::function_error(
            "cidr",
            format!("network address parse error in {text:?}"),
        ));
    }
    library::function("cidr", &[Value::String(text)])
}

#[cfg(test)]
mod tests {
    use kube_cel::cel::Program;

    use super::*;

    fn evaluate(expression: &str) -> Option<Value> {
        crate::functions::with_scope(|scope| Program::compile(expression).unwrap().execute(scope).ok())
    }

    #[test]
    fn texts_are_read_as_upstream_reads_them() {
        for holds in [
            "duration('+1.5h') == duration('90m')",
            "duration('1µs') == duration('1000ns')",
            "quantity('1.5Gi') == quantity('1536Mi')",
            "quantity('0.1n') == quantity('1n')",
            "quantity('1e99').isGreaterThan(quantity('1m'))",
            "quantity('2k').add(1).asInteger() == 2001",
            "!isQuantity(' 1') && !isQuantity('1K')",
            "isCIDR('10.0.0.1/8') && isCIDR('::/0') && !isCIDR('010.0.0.0/8') && !isCIDR('10.0.0.0/08')",
            "cidr('10.0.0.0/8').containsIP('10.1.2.3')",
        ] {
            assert_eq!(evaluate(holds), Some(Value::Bool(true)), "{holds}");
        }
        for fails in
            ["duration('1h30')", "duration('1d')", "duration('1e3s')", "quantity('1 ')", "cidr('10.0.0.0')"]
        {
            assert_eq!(evaluate(fails), None, "{fails}");
        }
    }
}
