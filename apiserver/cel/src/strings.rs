//! The overloads of the string methods. The library's own ignore surplus and mistyped arguments, clamp offsets, and
//! read patterns in Rust's dialect.

use kube_cel::cel::Value::{Int, List, String as Text};
use kube_cel::cel::{ExecutionError, ResolveResult, Value};

use crate::{formatting, library, patterns};

/// Calls a method of the first value.
pub(crate) fn method(name: &str, values: &[Value]) -> ResolveResult {
    match (name, values) {
        ("format", [Text(template), List(arguments)]) => {
            formatting::format(template, arguments).map(Value::from)
        }
        ("find", [Text(text), Text(pattern)]) => {
            Ok(patterns::find(text, pattern, 1)?.pop().unwrap_or_default().into())
        }
        ("findAll", [Text(text), Text(pattern), rest @ ..]) => {
            Ok(patterns::find(text, pattern, limit(rest)?)?.into())
        }
        ("split", [Text(text), Text(separator), rest @ ..]) => {
            Ok(split(text, separator, limit(rest)?).into())
        }
        ("indexOf" | "lastIndexOf", [Text(text), Text(wanted), Int(offset)]) => {
            match usize::try_from(*offset) {
                _ if wanted.is_empty() => Ok(Int(*offset)),
                Ok(offset) if offset < text.chars().count() => library::method(name, values),
                Ok(_) => Ok(Int(-1)),
                Err(_) => Err(ExecutionError::function_error(name, format!("index out of range: {offset}"))),
            }
        }
        ("join", [List(items)] | [List(items), Text(_)])
            if items.iter().all(|item| matches!(item, Text(_))) =>
        {
            library::method(name, values)
        }
        ("indexOf" | "lastIndexOf", [Text(_), Text(_)] | [List(_), _])
        | ("replace", [Text(_), Text(_), Text(_)] | [Text(_), Text(_), Text(_), Int(_)])
        | ("substring", [Text(_), Int(_)] | [Text(_), Int(_), Int(_)]) => library::method(name, values),
        _ => Err(ExecutionError::NoSuchOverload),
    }
}

/// The optional last argument that limits the number of results. A negative one does not.
fn limit(rest: &[Value]) -> Result<usize, ExecutionError> {
    match rest {
        [] => Ok(usize::MAX),
        [Int(most)] => Ok(usize::try_from(*most).unwrap_or(usize::MAX)),
        _ => Err(ExecutionError::NoSuchOverload),
    }
}

fn split<'a>(text: &'a str, separator: &str, most: usize) -> Vec<&'a str> {
    if separator.is_empty() && most > 0 {
        // Rust also finds the empty separator at both ends.
        return text.splitn(most.saturating_add(1), "").filter(|piece| !piece.is_empty()).collect();
    }
    text.splitn(most, separator).collect()
}
