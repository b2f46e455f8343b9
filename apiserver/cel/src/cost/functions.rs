//! The cost of functions and operators, and the type and size of their results.

use std::rc::Rc;

use super::estimate::{Estimator, Made, sum};
use super::kind::{Kind, Ty};
use super::size::{PATTERN, READING, Size, scaled};
use super::table::Cost::{
    Address, Contains, Find, Items, Join, Matches, One, Pairs, Read, ReadAndKeep, Replace, Sort, Split,
};
use super::table::Returns::{A, Inner, Item, Maybe, MaybeItem, MaybeSame, Present, Query, Same, Texts};
use super::table::{Cost, FUNCTIONS, Returns};
use crate::macros::SORT_BY;

/// The cost of creating a list, without its elements.
const LIST: u64 = 11;
/// The longest string in the definition of a format.
const FORMAT: u64 = 64;
/// The cost of validating a string against a format, per unit of reading the string: the format's pattern has up to
/// 128 characters.
const CHECK: u64 = 32;

/// The result of a call. Its cost includes the arguments and the function itself, but not the target.
pub(super) fn called<'a>(
    name: &str,
    target: Option<&Made<'a>>,
    arguments: &[Made<'a>],
    estimator: &Estimator<'a>,
) -> Made<'a> {
    let given = sum(arguments);
    let (first, second) = (arguments.first(), arguments.get(1));
    let made = |cost: u64, ty: Ty<'a>, size: Option<Size>| Made::new(given.saturating_add(cost), ty, size);
    let truth = |cost: u64| made(cost, Ty::Plain(Kind::Bool), Some(Size::exactly(1)));
    match (name, first, second) {
        ("_?_:_", Some(test), Some(yes)) => return choice(test, yes, &arguments[2..]),
        ("_&&_" | "_||_", ..) => return truth(0),
        ("_==_", Some(a), Some(b)) => return truth(equal(a, b)),
        ("_!=_", Some(a), Some(b)) => return truth(compared(a, b)),
        ("_<_" | "_<=_" | "_>_" | "_>=_", Some(a), Some(b)) => return truth(ordered(a, b)),
        ("_+_", Some(a), Some(b)) => return added(a, b, given),
        ("@in", Some(_), Some(of)) => {
            let each = if of.ty.kind() == Kind::Map { 1 } else { of.size().max };
            return truth(each);
        }
        ("_[?_]", Some(of), Some(_)) => return made(1, of.ty.item().optional(), None),
        ("or", Some(other), None) => {
            return made(1, target.map_or(Ty::DYNAMIC, |one| one.ty.or(&other.ty)), None);
        }
        ("orValue", Some(other), None) => {
            return made(1, target.map_or(Ty::DYNAMIC, |one| one.ty.inner().or(&other.ty)), None);
        }
        ("dyn", Some(of), None) => {
            return Made { cost: given.saturating_add(1), ty: Ty::DYNAMIC, place: None, ..of.clone() };
        }
        ("string", Some(of), None) => {
            let ty = Ty::Plain(Kind::Text);
            // Bytes are read to convert them, and a dynamic value may be bytes.
            return if matches!(of.ty.kind(), Kind::Bytes | Kind::Dynamic) {
                made(of.size().read().max(1), ty, Some(Size { min: of.size().min / 4, max: of.size().max }))
            } else {
                made(1, ty, None)
            };
        }
        ("bytes", Some(of), None) => {
            let size = Size { min: of.size().min, max: of.size().max.saturating_mul(4) };
            return made(of.size().read(), Ty::Plain(Kind::Bytes), Some(size));
        }
        ("strings.quote", Some(of), None) => {
            let size = of.size().times(Size { min: 1, max: 2 }).plus(Size::exactly(2));
            return made(of.size().read(), Ty::Plain(Kind::Text), Some(size));
        }
        ("format", ..) if target.is_some() => {
            return made(target.map_or(1, |target| target.size().read()), Ty::Plain(Kind::Text), None);
        }
        ("ip", ..) => {
            let read = if target.is_some() { 1 } else { first.map_or(1, |text| text.size().read()) };
            return made(read, Ty::Plain(Kind::Address), None);
        }
        ("validate", Some(text), None) => {
            let texts = Ty::List(Rc::new(Ty::Plain(Kind::Text)));
            return made(text.size().read().saturating_mul(CHECK), Ty::Optional(Rc::new(texts)), None);
        }
        (SORT_BY, Some(list), Some(keys)) => {
            let (cost, size) = sorted(keys);
            return made(cost, list.ty.clone(), Some(size));
        }
        ("lists.range", Some(number), None) => {
            let size = Size::exactly(number.number.unwrap_or(u64::MAX));
            return made(size.max.saturating_add(LIST), Ty::List(Rc::new(Ty::Plain(Kind::Int))), Some(size));
        }
        _ => {}
    }
    if let Some(list) = target
        && let Some((cost, size)) = of_list(name, list, arguments)
    {
        return made(cost, list.ty.clone(), Some(size));
    }
    if name.starts_with("format.") && name != "format.named" {
        return made(1, Ty::Plain(Kind::Format), None);
    }
    let Some((_, returns, cost)) = FUNCTIONS.iter().find(|(known, ..)| *known == name) else {
        return made(1, Ty::DYNAMIC, None);
    };
    let (cost, size) = spent(*cost, target, arguments, estimator);
    made(cost, returned(*returns, target, arguments), size)
}

fn returned<'a>(returns: Returns, target: Option<&Made<'a>>, arguments: &[Made<'a>]) -> Ty<'a> {
    let first = || arguments.first().map_or(Ty::DYNAMIC, |argument| argument.ty.clone());
    let on = || target.map_or_else(first, |target| target.ty.clone());
    match returns {
        A(kind) => Ty::Plain(kind),
        Texts => Ty::List(Rc::new(Ty::Plain(Kind::Text))),
        Item => on().item(),
        Same => on(),
        Inner => on().inner(),
        Maybe(kind) => Ty::Optional(Rc::new(Ty::Plain(kind))),
        MaybeSame => Ty::Optional(Rc::new(first())),
        MaybeItem => Ty::Optional(Rc::new(on().item())),
        Present => Ty::List(Rc::new(on().item().inner())),
        Query => Ty::Map(Rc::new(Ty::Plain(Kind::Text)), Rc::new(returned(Texts, target, arguments))),
    }
}

/// The cost of a function, and the size of its result if it is known.
fn spent(
    cost: Cost,
    target: Option<&Made<'_>>,
    arguments: &[Made<'_>],
    estimator: &Estimator<'_>,
) -> (u64, Option<Size>) {
    let argument = |at: usize| arguments.get(at).map_or(Size::UNKNOWN, Made::size);
    let on = target.map_or_else(|| argument(0), Made::size);
    // An empty string costs a step too.
    let read_more = on.plus(Size::exactly(1)).read();
    let pattern = || scaled(argument(0).max, PATTERN);
    match cost {
        One => (1, None),
        ReadAndKeep => (on.read(), Some(on)),
        Read(times) => (scaled(argument(0).max, READING * times), None),
        Items => (looked_at(target, on, estimator), None),
        Contains | Matches if target.is_none() => (1, None),
        Contains => (on.read().saturating_mul(argument(0).read()), None),
        Matches => (read_more.saturating_mul(pattern()), None),
        Find => (read_more.saturating_mul(pattern()), Some(Size::up_to(on.max))),
        Replace => (scaled(on.max, 2.0 * READING), Some(replaced(on, argument(0), argument(1)))),
        Split => {
            let most = arguments.get(1).and_then(|limit| limit.number).unwrap_or(on.max);
            (scaled(on.max, 2.0 * READING), Some(Size::up_to(most)))
        }
        Join => {
            let size = joined(target, on, arguments.first(), estimator);
            (size.read(), Some(size))
        }
        Pairs(times) => (scaled(argument(0).times(argument(1)).max, times).saturating_add(1), None),
        Sort => target.map_or((1, None), |list| {
            let (cost, size) = sorted(list);
            (cost, Some(size))
        }),
        Address(compared) => {
            let text = arguments.first().is_some_and(|argument| argument.ty.kind() == Kind::Text);
            (compared + if text { argument(0).read() } else { 0 }, None)
        }
    }
}

/// The cost of visiting all elements of a list, including reading them if they are strings, or of reading a string.
fn looked_at(target: Option<&Made<'_>>, size: Size, estimator: &Estimator<'_>) -> u64 {
    let Some(list) = target.filter(|target| matches!(target.ty.kind(), Kind::List)) else {
        return size.read();
    };
    let item = list.ty.item().kind();
    let each = if matches!(item, Kind::Text | Kind::Bytes) {
        1_u64.saturating_add(item_size(list, estimator).read())
    } else {
        1
    };
    size.max.saturating_mul(each)
}

/// The size of a list's elements, as its schema position tells.
fn item_size(list: &Made<'_>, estimator: &Estimator<'_>) -> Size {
    let place = list.place.map(|place| place.item());
    place.and_then(|place| place.largest(estimator.known)).map_or(Size::UNKNOWN, Size::up_to)
}

/// The possible sizes after a replacement. The longest result comes from replacing the shortest matches by the
/// longest replacement.
fn replaced(text: Size, old: Size, new: Size) -> Size {
    let most = if old.min == 0 {
        text.max.saturating_add(1).saturating_mul(new.max).saturating_add(text.max)
    } else if new.max <= old.min {
        text.max
    } else {
        text.max.div_ceil(old.min).saturating_mul(new.max)
    };
    let least = if old.max == 0 {
        text.min.saturating_add(1).saturating_mul(new.min).saturating_add(text.min)
    } else if old.max <= new.min {
        text.min
    } else {
        text.min.div_ceil(old.max).saturating_mul(new.min)
    };
    Size { min: least, max: most }
}

fn joined(target: Option<&Made<'_>>, items: Size, by: Option<&Made<'_>>, estimator: &Estimator<'_>) -> Size {
    let texts = target.map_or(Size::UNKNOWN, |list| items.times(item_size(list, estimator)));
    let between = Size { min: items.min.saturating_sub(1), max: items.max.saturating_sub(1) };
    by.map_or(texts, |by| texts.plus(by.size().times(between)))
}

fn sorted(by: &Made<'_>) -> (u64, Size) {
    let reads = matches!(by.ty.item().kind(), Kind::Text | Kind::Bytes | Kind::Dynamic);
    let each = if reads { 2.0 + READING } else { 2.0 };
    let pairs = by.size().times(by.size());
    (scaled(pairs.max, each).saturating_add(LIST), pairs)
}

/// Methods that turn a list into a list.
fn of_list(name: &str, list: &Made<'_>, arguments: &[Made<'_>]) -> Option<(u64, Size)> {
    let number = |at: usize, otherwise: u64| {
        arguments.get(at).map_or(otherwise, |argument| argument.number.unwrap_or(otherwise))
    };
    let size = list.size();
    let (times, size) = match (name, arguments.len()) {
        ("slice", 2) => (1, Size::exactly(number(1, size.max).saturating_sub(number(0, 0)))),
        ("reverse", 0) => (1, size),
        ("flatten", 0) => (1, size),
        ("flatten", 1) => (number(0, u64::MAX), size),
        ("distinct", 0) => (2, size.times(size)),
        _ => return None,
    };
    Some((size.max.saturating_mul(times).saturating_add(LIST), size))
}

fn choice<'a>(test: &Made<'a>, yes: &Made<'a>, no: &[Made<'a>]) -> Made<'a> {
    let Some(no) = no.first() else { return yes.clone() };
    let cost = test.cost.saturating_add(yes.cost.max(no.cost));
    let ty = if yes.ty.kind() == no.ty.kind() { yes.ty.or(&no.ty) } else { Ty::DYNAMIC };
    let parts = yes.parts.zip(no.parts).map(|((a, b), (c, d))| (a.or(c), b.or(d)));
    Made { parts, ..Made::new(cost, ty, Some(yes.size().or(no.size()))) }
}

fn compared(a: &Made<'_>, b: &Made<'_>) -> u64 {
    scaled(a.size().max.min(b.size().max), READING)
}

fn equal(a: &Made<'_>, b: &Made<'_>) -> u64 {
    match (a.ty.kind(), b.ty.kind()) {
        (Kind::Quick, Kind::Quick) | (Kind::Address, Kind::Address) => 1,
        (Kind::Format, Kind::Format) => scaled(FORMAT, READING),
        (Kind::Url, Kind::Url) => b.size.unwrap_or(Size::exactly(1)).read(),
        _ => compared(a, b),
    }
}

fn ordered(a: &Made<'_>, b: &Made<'_>) -> u64 {
    let text = |kind: Kind| matches!(kind, Kind::Text | Kind::Bytes);
    match (a.ty.kind(), b.ty.kind()) {
        (a_kind, b_kind) if text(a_kind) || text(b_kind) => compared(a, b),
        (Kind::Dynamic, Kind::Dynamic) => compared(a, b).max(1),
        _ => 1,
    }
}

fn added<'a>(a: &Made<'a>, b: &Made<'a>, given: u64) -> Made<'a> {
    let size = a.size().plus(b.size());
    let parts = a.parts.zip(b.parts).map(|((a, b), (c, d))| (a.or(c), b.or(d)));
    let kind = if a.ty.kind() == Kind::Dynamic { b.ty.kind() } else { a.ty.kind() };
    let ty = match (&a.ty, &a.parts) {
        // The element type of an empty list literal is unknown; take that of the other list.
        (Ty::List(item), Some(_)) if item.kind() == Kind::Dynamic => b.ty.clone(),
        _ => a.ty.clone(),
    };
    match kind {
        Kind::Text | Kind::Bytes | Kind::Dynamic => {
            Made { parts, ..Made::new(given.saturating_add(size.read()), ty, Some(size)) }
        }
        Kind::List => Made { parts, ..Made::new(given.saturating_add(1), ty, Some(size)) },
        _ => Made::new(given.saturating_add(1), ty, None),
    }
}
