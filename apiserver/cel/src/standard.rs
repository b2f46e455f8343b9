//! The standard functions that the interpreter lacks for some types, or gets wrong. Most get their operand converted to
//! one for which they are right.

use std::sync::Arc;

use chrono::{DateTime, FixedOffset};
use kube_cel::cel::common::ast::{CallExpr, Expr, IdedExpr};
use kube_cel::cel::extractors::{Arguments, This};
use kube_cel::cel::{Context, ExecutionError, Value};

const FOR_INT: &str = "@forInt";
const FOR_UINT: &str = "@forUint";
const FOR_STRING: &str = "@forString";
const IN_ZONE: &str = "@inZone";

/// The Unix times of the years 1 to 9999.
const TIMES: std::ops::Range<i64> = -62_135_596_800..253_402_300_800;

type Evaluated = Result<Value, ExecutionError>;

pub(crate) fn register(base: &mut Context<'_>) {
    base.add_function(FOR_INT, for_int);
    base.add_function(FOR_STRING, for_string);
    base.add_function(FOR_UINT, for_uint);
    base.add_function(IN_ZONE, in_zone);
    base.add_function("timestamp", timestamp);
    base.add_function("size", size);
    base.add_function("bytes", bytes);
}

/// Has the operand of a call converted, if its function needs that. It becomes the call's target, because these
/// functions report the error of an argument as a missing argument.
pub(crate) fn convert_operand(call: &mut CallExpr) {
    let converter = match (call.func_name.as_str(), call.target.is_some()) {
        ("int", false) => FOR_INT,
        ("string", false) => FOR_STRING,
        ("uint", false) => FOR_UINT,
        (
            "getFullYear" | "getMonth" | "getDayOfYear" | "getDayOfMonth" | "getDate" | "getDayOfWeek"
            | "getHours" | "getMinutes" | "getSeconds" | "getMilliseconds",
            true,
        ) => IN_ZONE,
        ("size" | "double", false) if call.args.len() == 1 => {
            call.target = call.args.pop().map(Box::new);
            return;
        }
        _ => return,
    };
    let args = call.target.take().map(|target| *target).into_iter().chain(call.args.drain(..)).collect();
    let operand = IdedExpr {
        id: 0,
        expr: Expr::Call(CallExpr { func_name: converter.to_owned(), target: None, args }),
    };
    call.target = Some(Box::new(operand));
}

/// That of a string is its number of code points.
fn size(This(value): This<Value>) -> Evaluated {
    let size = match value {
        Value::String(text) => text.chars().count(),
        Value::Bytes(bytes) => bytes.len(),
        Value::List(items) => items.len(),
        Value::Map(map) => map.map.len(),
        _ => return Err(ExecutionError::NoSuchOverload),
    };
    Ok(Value::Int(i64::try_from(size).unwrap_or(i64::MAX)))
}

fn bytes(value: Value) -> Evaluated {
    match value {
        Value::String(text) => Ok(Value::Bytes(Arc::new(text.as_bytes().to_vec()))),
        Value::Bytes(_) => Ok(value),
        _ => Err(ExecutionError::NoSuchOverload),
    }
}

fn for_int(value: Value) -> Evaluated {
    match value {
        Value::Timestamp(time) => Ok(Value::Int(time.timestamp())),
        Value::Float(number) if number.is_nan() || number.abs() >= 2_f64.powi(63) => {
            Err(ExecutionError::function_error("int", "integer overflow"))
        }
        _ => Ok(value),
    }
}

fn for_uint(value: Value) -> Evaluated {
    match value {
        Value::Float(number) if !(0.0..2_f64.powi(64)).contains(&number) => {
            Err(ExecutionError::function_error("uint", "unsigned integer overflow"))
        }
        _ => Ok(value),
    }
}

fn for_string(value: Value) -> Evaluated {
    match value {
        Value::String(_) | Value::Opaque(_) => Ok(value),
        _ => to_text(&value).map(Value::from),
    }
}

/// A scalar as `string` converts it.
pub(crate) fn to_text(value: &Value) -> Result<String, ExecutionError> {
    Ok(match value {
        Value::String(text) => text.to_string(),
        Value::Bool(truth) => truth.to_string(),
        Value::Int(number) => number.to_string(),
        Value::UInt(number) => number.to_string(),
        Value::Float(number) => shortest(*number),
        Value::Timestamp(time) => rfc3339(time),
        Value::Duration(length) => format!("{}s", length.as_seconds_f64()),
        Value::Bytes(bytes) => String::from_utf8(bytes.to_vec())
            .map_err(|_| ExecutionError::function_error("string", "invalid UTF-8 in bytes"))?,
        _ => return Err(ExecutionError::NoSuchOverload),
    })
}

/// Go's `%g`.
fn shortest(number: f64) -> String {
    let text = format!("{number:e}");
    match text.split_once('e').map(|(mantissa, exponent)| (mantissa, exponent.parse::<i16>())) {
        Some((mantissa, Ok(exponent @ (..-4 | 6..)))) => format!("{mantissa}e{exponent:+03}"),
        _ if number == f64::INFINITY => "+Inf".to_owned(),
        _ if number == f64::NEG_INFINITY => "-Inf".to_owned(),
        _ => number.to_string(),
    }
}

fn timestamp(value: Value) -> Evaluated {
    in_range(match value {
        Value::Timestamp(_) => value,
        Value::String(text) => kube_cel::cel::functions::timestamp(text)?,
        Value::Int(seconds) => {
            Value::Timestamp(DateTime::from_timestamp(seconds, 0).ok_or_else(time_overflow)?.fixed_offset())
        }
        _ => return Err(ExecutionError::NoSuchOverload),
    })
}

/// Refuses a timestamp or a duration that cel-go cannot represent.
pub(crate) fn in_range(value: Value) -> Evaluated {
    match value {
        Value::Timestamp(time) if !TIMES.contains(&time.timestamp()) => Err(time_overflow()),
        Value::Duration(length) if length.num_nanoseconds().is_none() => {
            Err(ExecutionError::function_error("duration", "integer overflow"))
        }
        _ => Ok(value),
    }
}

fn time_overflow() -> ExecutionError {
    ExecutionError::function_error("timestamp", "timestamp overflow")
}

/// Without zeros at the end of the fraction.
fn rfc3339(time: &DateTime<FixedOffset>) -> String {
    let text = time.to_rfc3339_opts(chrono::SecondsFormat::Nanos, true);
    let (local, zone) = text.split_at(text.rfind(['Z', '+', '-']).unwrap_or(text.len()));
    format!("{}{zone}", local.trim_end_matches('0').trim_end_matches('.'))
}

/// A timestamp in a time zone, by default UTC. Durations have some of the same getters, and pass.
fn in_zone(Arguments(arguments): Arguments) -> Evaluated {
    let (time, zone) = match arguments.as_slice() {
        [Value::Timestamp(time)] => (time, "00:00"),
        [Value::Timestamp(time), Value::String(zone)] => (time, zone.as_str()),
        [other] => return Ok(other.clone()),
        _ => return Err(ExecutionError::NoSuchOverload),
    };
    let offset = offset(zone, time.timestamp()).and_then(FixedOffset::east_opt);
    let offset = offset
        .ok_or_else(|| ExecutionError::function_error("timestamp", format!("unknown time zone {zone}")))?;
    Ok(Value::Timestamp(time.with_timezone(&offset)))
}

/// The seconds east of UTC of `[+-]HH:MM`, or of an IANA zone at a Unix time.
fn offset(zone: &str, at: i64) -> Option<i32> {
    let Some((hours, minutes)) = zone.split_once(':') else {
        let zone = jiff::tz::TimeZone::get(zone).ok()?;
        return Some(zone.to_offset(jiff::Timestamp::from_second(at).ok()?).seconds());
    };
    let seconds =
        i32::from(hours.parse::<i8>().ok()?).abs() * 3600 + i32::from(minutes.parse::<u8>().ok()?) * 60;
    Some(if zone.starts_with('-') { -seconds } else { seconds })
}
