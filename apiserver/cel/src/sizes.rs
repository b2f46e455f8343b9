//! Functions whose result or work can be much larger than their arguments. They are charged before they run.
//!
//! `budget::charge` sees a value only after it has been created. For most functions that is early enough, because
//! their result is not much larger than the arguments, which were charged before. These functions could exhaust the
//! memory in one call.

use std::sync::Arc;

use kube_cel::cel::extractors::{Arguments, This};
use kube_cel::cel::{Context, ResolveResult, Value};

use crate::budget::{MAX_MADE, reserve};
use crate::{library, strings};

/// An upper bound for the bytes that a call produces or the comparisons that it makes, given its target (for methods)
/// and arguments.
type Size = fn(&[Value]) -> u64;

/// Calls a method by its name.
type Call = fn(&str, &[Value]) -> ResolveResult;

/// The methods.
const METHODS: [(&str, Size, Call); 11] = [
    ("replace", replace, strings::method),
    ("join", join, strings::method),
    ("split", split, strings::method),
    ("substring", |values| length(values, 0), strings::method),
    ("find", |values| length(values, 0), strings::method),
    ("findAll", find_all, strings::method),
    ("format", format, strings::method),
    ("indexOf", pairs, strings::method),
    ("lastIndexOf", pairs, strings::method),
    ("flatten", flatten, library::method),
    ("distinct", |values| length(values, 0).saturating_mul(length(values, 0)), library::method),
];

/// The namespaced functions.
const FUNCTIONS: [(&str, Size); 4] = [
    ("lists.range", range),
    ("sets.contains", pairs),
    ("sets.equivalent", |values| pairs(values).saturating_mul(2)),
    ("sets.intersects", pairs),
];

/// The memory for a list element that is a string of its own, in bytes.
const ELEMENT: u64 = 64;

/// Replaces the original functions by guarded ones.
pub(crate) fn register(base: &mut Context<'_>) {
    for (name, size, call) in METHODS {
        base.add_function(name, move |This(target): This<Value>, Arguments(args): Arguments| {
            let values: Vec<Value> = std::iter::once(target).chain(args.iter().cloned()).collect();
            reserve(size(&values))?;
            call(name, &values)
        });
    }
    for (name, size) in FUNCTIONS {
        base.add_function(name, move |Arguments(args): Arguments| {
            reserve(size(&args))?;
            library::function(name, &args)
        });
    }
}

fn size_of(length: usize) -> u64 {
    u64::try_from(length).unwrap_or(u64::MAX)
}

/// The bytes of a string or the elements of a list; 1 for anything else.
fn length(values: &[Value], at: usize) -> u64 {
    match values.get(at) {
        Some(Value::String(text)) => size_of(text.len()),
        Some(Value::List(items)) => size_of(items.len()),
        _ => 1,
    }
}

fn text(values: &[Value], at: usize) -> Option<&Arc<String>> {
    match values.get(at) {
        Some(Value::String(text)) => Some(text),
        _ => None,
    }
}

/// The argument that limits the number of results, if there is one.
fn limit(values: &[Value], at: usize) -> u64 {
    match values.get(at) {
        Some(Value::Int(number)) => u64::try_from(*number).unwrap_or(u64::MAX),
        _ => u64::MAX,
    }
}

/// How many times the first argument occurs in the target.
fn occurrences(values: &[Value]) -> u64 {
    let found = text(values, 0).zip(text(values, 1));
    found.map_or(0, |(target, wanted)| size_of(target.matches(wanted.as_str()).count()))
}

fn replace(values: &[Value]) -> u64 {
    let times = occurrences(values).min(limit(values, 3));
    length(values, 0).saturating_add(times.saturating_mul(length(values, 2)))
}

fn split(values: &[Value]) -> u64 {
    let pieces = occurrences(values).saturating_add(1).min(limit(values, 2));
    length(values, 0).saturating_add(pieces.saturating_mul(ELEMENT))
}

fn find_all(values: &[Value]) -> u64 {
    let most = length(values, 0).saturating_add(1).min(limit(values, 2));
    length(values, 0).saturating_add(most.saturating_mul(ELEMENT))
}

fn join(values: &[Value]) -> u64 {
    let separators = length(values, 0).saturating_mul(text(values, 1).map_or(0, |text| size_of(text.len())));
    separators.saturating_add(shown(&values[..1]))
}

/// Strings can be formatted in hexadecimal, which doubles their length, and each precision adds that many decimals.
fn format(values: &[Value]) -> u64 {
    let Some(format) = text(values, 0) else { return 0 };
    let precisions = format.split("%.").skip(1).map(|rest| {
        let digits = rest.find(|c: char| !c.is_ascii_digit()).map_or(rest, |end| &rest[..end]);
        digits.parse().unwrap_or(u64::MAX)
    });
    let decimals = precisions.fold(0, u64::saturating_add);
    size_of(format.len()).saturating_add(decimals).saturating_add(shown(&values[1..]).saturating_mul(2))
}

fn flatten(values: &[Value]) -> u64 {
    shown(&values[..1])
}

fn range(values: &[Value]) -> u64 {
    match values.first() {
        Some(Value::Int(number)) => u64::try_from(*number).unwrap_or(0).saturating_mul(ELEMENT / 2),
        _ => 0,
    }
}

/// Comparing each element of one list with each of the other.
fn pairs(values: &[Value]) -> u64 {
    length(values, 0).saturating_mul(length(values, 1))
}

/// The approximate length of values as text. A list can contain the same list many times, so a small value can have a
/// very long text; counting stops once the budget is exceeded.
fn shown(values: &[Value]) -> u64 {
    const VALUE: u64 = 32;
    let mut total = 0_u64;
    let mut left: Vec<std::slice::Iter<'_, Value>> = vec![values.iter()];
    while let Some(items) = left.last_mut() {
        match items.next() {
            None => drop(left.pop()),
            Some(Value::String(text)) => total += size_of(text.len()) + VALUE,
            Some(Value::Bytes(bytes)) => total += size_of(bytes.len()).saturating_mul(4),
            Some(Value::List(inner)) => {
                total += VALUE;
                left.push(inner.iter());
            }
            Some(Value::Map(map)) => {
                for (key, value) in map.map.iter() {
                    let one = shown(std::slice::from_ref(value));
                    total = total.saturating_add(one).saturating_add(size_of(key.to_string().len()));
                }
            }
            Some(_) => total += VALUE,
        }
        if total > MAX_MADE {
            return u64::MAX;
        }
    }
    total
}
