//! `format` in version 2 of cel-go's string extension, which Kubernetes pins. Unlike later versions and the language's
//! definition, it prints doubles for the locale en-US, and the elements of lists and maps as literals.

use data_encoding::HEXLOWER;
use kube_cel::cel::{ExecutionError, Value};
use litek8s_reconcile::strconv::quote;

use crate::budget::reserve;
use crate::standard::to_text;
use crate::types::{Type, downcast, name_of};

const DEFAULT_PRECISION: u16 = 6;

type Printed = Result<String, ExecutionError>;

pub(crate) fn format(template: &str, arguments: &[Value]) -> Printed {
    let (mut out, mut rest, mut index) = (String::new(), template, 0);
    while let Some((before, after)) = rest.split_once('%') {
        out.push_str(before);
        if let Some(after) = after.strip_prefix('%') {
            out.push('%');
            rest = after;
            continue;
        }
        let argument = arguments.get(index).ok_or_else(|| error(format!("index {index} out of range")))?;
        let (precision, verb, after) =
            clause(after).ok_or_else(|| error("could not parse formatting clause"))?;
        out.push_str(&charged(print(verb, precision.into(), argument)?)?);
        (rest, index) = (after, index + 1);
    }
    Ok(out + rest)
}

fn error(message: impl ToString) -> ExecutionError {
    ExecutionError::function_error("format", message)
}

/// Escapes and large doubles are longer than what was reserved for their values.
fn charged(text: String) -> Printed {
    reserve(u64::try_from(text.len()).unwrap_or(u64::MAX)).map(|()| text)
}

/// The precision and the verb that follow a `%`, and the rest of the text.
fn clause(text: &str) -> Option<(u16, char, &str)> {
    let (precision, mut rest) = match text.strip_prefix('.') {
        Some(text) => {
            let (digits, rest) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
            (digits.parse().ok()?, rest.chars())
        }
        None => (DEFAULT_PRECISION, text.chars()),
    };
    Some((precision, rest.next()?, rest.as_str()))
}

fn print(verb: char, precision: usize, value: &Value) -> Printed {
    let printed = match (verb, value) {
        ('s', _) => return plain(value),
        ('X', _) => Some(print('x', precision, value)?.to_ascii_uppercase()),
        ('x', Value::String(text)) => Some(HEXLOWER.encode(text.as_bytes())),
        ('x', Value::Bytes(bytes)) => Some(HEXLOWER.encode(bytes)),
        ('b', Value::Bool(truth)) => integer(verb, "", u64::from(*truth)),
        (_, Value::Int(number)) => integer(verb, if *number < 0 { "-" } else { "" }, number.unsigned_abs()),
        (_, Value::UInt(number)) => integer(verb, "", *number),
        (_, Value::Float(number)) => double(verb, precision, *number),
        (_, Value::String(text)) if matches!(text.as_str(), "NaN" | "Infinity" | "-Infinity") => {
            text.parse().ok().and_then(|number| double(verb, precision, number))
        }
        _ => None,
    };
    printed.ok_or_else(|| error(format!("%{verb} cannot format a value of type {}", name_of(value))))
}

fn integer(verb: char, sign: &str, magnitude: u64) -> Option<String> {
    match verb {
        'd' => Some(format!("{sign}{magnitude}")),
        'b' => Some(format!("{sign}{magnitude:b}")),
        'o' => Some(format!("{sign}{magnitude:o}")),
        'x' => Some(format!("{sign}{magnitude:x}")),
        _ => None,
    }
}

fn double(verb: char, precision: usize, number: f64) -> Option<String> {
    let magnitude = match verb {
        'f' | 'e' if number.is_nan() => "NaN".to_owned(),
        'f' | 'e' if number.is_infinite() => "∞".to_owned(),
        'f' => with_commas(format!("{:.precision$}", number.abs())),
        'e' => scientific(number.abs())?,
        _ => return None,
    };
    let text = if number < 0.0 { format!("-{magnitude}") } else { magnitude };
    // cel-go takes the precision of `%e` as a width.
    Some(if verb == 'e' { format!("{text:>precision$}") } else { text })
}

fn with_commas(mut digits: String) -> String {
    let mut at = digits.find('.').unwrap_or(digits.len());
    while at > 3 {
        at -= 3;
        digits.insert(at, ',');
    }
    digits
}

/// Such as `1.500000×10⁻⁰³`.
fn scientific(number: f64) -> Option<String> {
    let text = format!("{number:.6e}");
    let (mantissa, exponent) = text.split_once('e')?;
    let (sign, digits) = exponent.strip_prefix('-').map_or(("", exponent), |digits| ("⁻", digits));
    let raise = |digit: u8| "⁰¹²³⁴⁵⁶⁷⁸⁹".chars().nth(usize::from(digit - b'0'));
    let raised: String = format!("{digits:0>2}").bytes().filter_map(raise).collect();
    Some(format!("{mantissa}×10{sign}{raised}"))
}

/// A value as `%s` prints it.
fn plain(value: &Value) -> Printed {
    match value {
        Value::Null => Ok("null".to_owned()),
        Value::List(items) => {
            Ok(format!("[{}]", items.iter().map(literal).collect::<Result<Vec<_>, _>>()?.join(", ")))
        }
        Value::Map(map) => {
            let entries = map.map.iter().map(|(key, value)| Ok([literal(&key.into())?, literal(value)?]));
            let mut entries = entries.collect::<Result<Vec<_>, ExecutionError>>()?;
            entries.sort();
            let entries: Vec<_> = entries.into_iter().map(|entry| entry.join(":")).collect();
            Ok(format!("{{{}}}", entries.join(", ")))
        }
        _ => downcast(value).map_or_else(|| to_text(value), |Type(name)| Ok(name.clone())),
    }
}

/// A value within a list or a map.
fn literal(value: &Value) -> Printed {
    let text = plain(value)?;
    charged(match value {
        Value::Float(number) if number.is_finite() => format!("{number:.6}"),
        Value::Float(_) | Value::String(_) => quote(&text),
        Value::Bytes(_) => format!("b{}", quote(&text)),
        Value::Timestamp(_) => format!("timestamp(\"{text}\")"),
        Value::Duration(_) => format!("duration(\"{text}\")"),
        _ => return Ok(text),
    })
}
