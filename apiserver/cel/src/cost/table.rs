//! The cost and the type of the result of each function that needs no code of its own in `functions`.

use super::kind::Kind;
use crate::macros::INSERT;

/// The type of a function's result.
#[derive(Clone, Copy)]
pub(super) enum Returns {
    A(Kind),
    /// A list of strings.
    Texts,
    /// The element type of the target list.
    Item,
    /// The type of the target or, without one, of the first argument.
    Same,
    /// The type inside the target's optional.
    Inner,
    /// An optional of this kind.
    Maybe(Kind),
    /// An optional of the argument's type.
    MaybeSame,
    /// An optional of the target's element type.
    MaybeItem,
    /// A list of the type inside a list of optionals.
    Present,
    /// A map from strings to lists of strings.
    Query,
}

/// The cost of a function without that of its arguments.
#[derive(Clone, Copy)]
pub(super) enum Cost {
    /// 1, independent of the arguments.
    One,
    /// Reading the target, or without one the first argument. The result has the same size.
    ReadAndKeep,
    /// Reading the first argument this many times.
    Read(f64),
    /// Visiting each element of a list, or each character of a string.
    Items,
    /// A substring search.
    Contains,
    /// Matching a regular expression.
    Matches,
    Find,
    Replace,
    Split,
    Join,
    /// Comparing each element of one list with each of another, this many times.
    Pairs(f64),
    /// Comparing all elements of a list with each other.
    Sort,
    /// Comparing IP addresses or CIDRs; a string argument is parsed first.
    Address(u64),
}

use Cost::{
    Address, Contains, Find, Items, Join, Matches, One, Pairs, Read, ReadAndKeep, Replace, Sort, Split,
};
use Returns::{A, Inner, Item, Maybe, MaybeItem, MaybeSame, Present, Query, Same, Texts};

/// The table, sorted by name. A test checks that no function of the evaluator is missing: its result would have no
/// known size, so that comparing two such results would exceed every budget.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[(&str, Returns, Cost)] = &[
    ("!_", A(Kind::Bool), One),
    ("-_", Same, One),
    (INSERT, Same, One),
    ("@not_strictly_false", A(Kind::Bool), One),
    ("_%_", Same, One),
    ("_*_", Same, One),
    ("_-_", Same, One),
    ("_/_", Same, One),
    ("add", A(Kind::Quick), One),
    ("asApproximateFloat", A(Kind::Double), One),
    ("asInteger", A(Kind::Int), One),
    ("base64.decode", A(Kind::Bytes), ReadAndKeep),
    ("base64.encode", A(Kind::Text), Read(1.0)),
    ("bool", A(Kind::Bool), One),
    ("charAt", A(Kind::Text), One),
    ("cidr", A(Kind::Address), Read(1.0)),
    ("compareTo", A(Kind::Int), One),
    ("contains", A(Kind::Bool), Contains),
    ("containsCIDR", A(Kind::Bool), Address(7)),
    ("containsIP", A(Kind::Bool), Address(4)),
    ("double", A(Kind::Double), One),
    ("duration", A(Kind::Duration), One),
    ("endsWith", A(Kind::Bool), Read(1.0)),
    ("family", A(Kind::Int), One),
    ("find", A(Kind::Text), Find),
    ("findAll", Texts, Find),
    ("first", MaybeItem, One),
    ("format.named", Maybe(Kind::Format), One),
    ("getDate", A(Kind::Int), One),
    ("getDayOfMonth", A(Kind::Int), One),
    ("getDayOfWeek", A(Kind::Int), One),
    ("getDayOfYear", A(Kind::Int), One),
    ("getEscapedPath", A(Kind::Text), One),
    ("getFullYear", A(Kind::Int), One),
    ("getHost", A(Kind::Text), One),
    ("getHostname", A(Kind::Text), One),
    ("getHours", A(Kind::Int), One),
    ("getMilliseconds", A(Kind::Int), One),
    ("getMinutes", A(Kind::Int), One),
    ("getMonth", A(Kind::Int), One),
    ("getPort", A(Kind::Text), One),
    ("getQuery", Query, One),
    ("getScheme", A(Kind::Text), One),
    ("getSeconds", A(Kind::Int), One),
    ("hasValue", A(Kind::Bool), One),
    ("indexOf", A(Kind::Int), Items),
    ("int", A(Kind::Int), One),
    ("ip.isCanonical", A(Kind::Bool), Read(2.0)),
    ("isCIDR", A(Kind::Bool), Read(1.0)),
    ("isCIDRv4", A(Kind::Bool), Read(1.0)),
    ("isCIDRv6", A(Kind::Bool), Read(1.0)),
    ("isGlobalUnicast", A(Kind::Bool), One),
    ("isGreaterThan", A(Kind::Bool), One),
    ("isIP", A(Kind::Bool), Read(1.0)),
    ("isIPv4", A(Kind::Bool), Read(1.0)),
    ("isIPv6", A(Kind::Bool), Read(1.0)),
    ("isInteger", A(Kind::Bool), One),
    ("isLessThan", A(Kind::Bool), One),
    ("isLinkLocalMulticast", A(Kind::Bool), One),
    ("isLinkLocalUnicast", A(Kind::Bool), One),
    ("isLoopback", A(Kind::Bool), One),
    ("isQuantity", A(Kind::Bool), Read(1.0)),
    ("isSemver", A(Kind::Bool), Read(1.0)),
    ("isSorted", A(Kind::Bool), Items),
    ("isURL", A(Kind::Bool), One),
    ("isUnspecified", A(Kind::Bool), One),
    ("join", A(Kind::Text), Join),
    ("jsonpatch.escapeKey", A(Kind::Text), ReadAndKeep),
    ("last", MaybeItem, One),
    ("lastIndexOf", A(Kind::Int), Items),
    ("lowerAscii", A(Kind::Text), ReadAndKeep),
    ("major", A(Kind::Int), One),
    ("masked", A(Kind::Address), One),
    ("matches", A(Kind::Bool), Matches),
    ("math.abs", A(Kind::Double), One),
    ("math.bitAnd", A(Kind::Int), One),
    ("math.bitNot", A(Kind::Int), One),
    ("math.bitOr", A(Kind::Int), One),
    ("math.bitShiftLeft", A(Kind::Int), One),
    ("math.bitShiftRight", A(Kind::Int), One),
    ("math.bitXor", A(Kind::Int), One),
    ("math.ceil", A(Kind::Double), One),
    ("math.floor", A(Kind::Double), One),
    ("math.greatest", A(Kind::Double), One),
    ("math.isFinite", A(Kind::Bool), One),
    ("math.isInf", A(Kind::Bool), One),
    ("math.isNaN", A(Kind::Bool), One),
    ("math.least", A(Kind::Double), One),
    ("math.round", A(Kind::Double), One),
    ("math.sign", A(Kind::Double), One),
    ("math.sqrt", A(Kind::Double), One),
    ("math.trunc", A(Kind::Double), One),
    ("max", Item, Items),
    ("min", Item, Items),
    ("minor", A(Kind::Int), One),
    ("optional.none", Maybe(Kind::Dynamic), One),
    ("optional.of", MaybeSame, One),
    ("optional.ofNonZeroValue", MaybeSame, One),
    ("optional.unwrap", Present, One),
    ("patch", A(Kind::Int), One),
    ("prefixLength", A(Kind::Int), One),
    ("quantity", A(Kind::Quick), Read(1.0)),
    ("replace", A(Kind::Text), Replace),
    ("semver", A(Kind::Quick), Read(1.0)),
    ("sets.contains", A(Kind::Bool), Pairs(1.0)),
    ("sets.equivalent", A(Kind::Bool), Pairs(2.0)),
    ("sets.intersects", A(Kind::Bool), Pairs(1.0)),
    ("sign", A(Kind::Int), One),
    ("size", A(Kind::Int), One),
    ("sort", Same, Sort),
    ("split", Texts, Split),
    ("startsWith", A(Kind::Bool), Read(1.0)),
    ("sub", A(Kind::Quick), One),
    ("substring", A(Kind::Text), ReadAndKeep),
    ("sum", Item, Items),
    ("timestamp", A(Kind::Time), One),
    ("trim", A(Kind::Text), ReadAndKeep),
    ("type", A(Kind::Other), One),
    ("uint", A(Kind::Int), One),
    ("unwrapOpt", Present, One),
    ("upperAscii", A(Kind::Text), ReadAndKeep),
    ("url", A(Kind::Url), ReadAndKeep),
    ("value", Inner, One),
];
