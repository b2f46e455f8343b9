//! Estimates the worst-case cost of one expression by a walk over its syntax tree, which tracks the type, the schema
//! position and the size of every value.
//!
//! Whether a definition is accepted depends on this number, so it must equal kube-apiserver's, oddities included:
//! values that do not come from the schema have no position, and values derived from them are treated as if they were
//! at the position of `self`.

use kube_cel::cel::common::ast::{
    CallExpr, ComprehensionExpr, EntryExpr, Expr, IdedExpr, LiteralValue, SelectExpr,
};

use super::functions;
use super::kind::{Kind, Ty};
use super::place::{Known, Place};
use super::size::Size;
use crate::macros::is_binding;

/// The cost of reading a variable or a field.
const LOOK: u64 = 1;
const MAKE_LIST: u64 = 10;
const MAKE_MAP: u64 = 30;
const MAKE_OBJECT: u64 = 40;

/// The result of an expression, and what it costs to compute.
#[derive(Debug, Clone)]
pub(super) struct Made<'a> {
    pub(super) cost: u64,
    pub(super) ty: Ty<'a>,
    /// The schema position that the value was read from; `None` if the expression created it.
    pub(super) place: Option<Place<'a>>,
    pub(super) size: Option<Size>,
    /// The sizes of the keys and values of a list or map that the expression created.
    pub(super) parts: Option<(Size, Size)>,
    /// The value of an integer literal.
    pub(super) number: Option<u64>,
}

impl<'a> Made<'a> {
    pub(super) fn new(cost: u64, ty: Ty<'a>, size: Option<Size>) -> Self {
        Self { cost, ty, place: None, size, parts: None, number: None }
    }

    pub(super) fn size(&self) -> Size {
        self.size.unwrap_or(Size::UNKNOWN)
    }
}

/// Estimates expressions for one rule.
pub(super) struct Estimator<'a> {
    /// The schema position of the rule.
    pub(super) root: Place<'a>,
    pub(super) known: &'a Known,
    /// The variables in scope, the innermost last.
    pub(super) names: Vec<(String, Made<'a>)>,
}

impl<'a> Estimator<'a> {
    /// An estimator for a rule at `root`.
    pub(super) fn new(root: Place<'a>, old_is_optional: bool, known: &'a Known) -> Self {
        let mut estimator = Self { root, known, names: Vec::new() };
        let value = estimator.seen(Ty::At(root), Some(root), None);
        let mut old = value.clone();
        if old_is_optional {
            old.ty = Ty::Optional(std::rc::Rc::new(old.ty));
        }
        estimator.names = vec![("self".to_owned(), value), ("oldSelf".to_owned(), old)];
        estimator
    }

    /// A value that is read. Its size comes from the schema, otherwise from its type, otherwise from `else_size`.
    fn seen(&self, ty: Ty<'a>, place: Option<Place<'a>>, else_size: Option<Size>) -> Made<'a> {
        let by_place = place.and_then(|place| place.largest(self.known)).map(Size::up_to);
        let by_type = || ty.is_scalar().then(|| Size::exactly(1));
        let size = by_place.or_else(by_type).or(else_size);
        Made { place, ..Made::new(LOOK, ty, size) }
    }

    /// The schema position of a part of a value; that of the rule if the value has none.
    fn inside(&self, of: Option<Place<'a>>, step: impl FnOnce(Place<'a>) -> Place<'a>) -> Option<Place<'a>> {
        Some(of.map_or(self.root, step))
    }

    pub(super) fn value(&mut self, expression: &IdedExpr) -> Made<'a> {
        match &expression.expr {
            Expr::Unspecified => Made::new(0, Ty::DYNAMIC, None),
            Expr::Literal(literal) => written(literal),
            Expr::Ident(name) => self.name(name),
            Expr::Select(select) => self.select(select),
            Expr::List(list) => {
                let items = list.elements.iter().enumerate();
                let items: Vec<Made<'a>> =
                    items.map(|(at, item)| self.element(item, list.optional_indices.contains(&at))).collect();
                let size = items.iter().map(Made::size).reduce(Size::or).unwrap_or(Size::exactly(0));
                let ty = items.first().map_or(Ty::DYNAMIC, |item| item.ty.clone());
                let length = Size::exactly(count(items.len()));
                let mut made =
                    Made::new(MAKE_LIST.saturating_add(sum(&items)), Ty::List(ty.into()), Some(length));
                made.parts = Some((Size::exactly(1), size));
                made
            }
            Expr::Map(map) => {
                let entries = map.entries.iter().filter_map(|entry| match &entry.expr {
                    EntryExpr::MapEntry(entry) => {
                        Some((self.value(&entry.key), self.element(&entry.value, entry.optional)))
                    }
                    EntryExpr::StructField(_) => None,
                });
                let (keys, values): (Vec<Made<'a>>, Vec<Made<'a>>) = entries.unzip();
                let size = |made: &[Made<'a>]| {
                    made.iter().map(Made::size).reduce(Size::or).unwrap_or(Size::exactly(0))
                };
                let ty = |made: &[Made<'a>]| made.first().map_or(Ty::DYNAMIC, |one| one.ty.clone()).into();
                let cost = MAKE_MAP.saturating_add(sum(&keys)).saturating_add(sum(&values));
                let length = Size::exactly(count(keys.len()));
                let mut made = Made::new(cost, Ty::Map(ty(&keys), ty(&values)), Some(length));
                made.parts = Some((size(&keys), size(&values)));
                made
            }
            Expr::Struct(literal) => {
                let fields = literal.entries.iter().filter_map(|entry| match &entry.expr {
                    EntryExpr::StructField(field) => Some(self.value(&field.value)),
                    EntryExpr::MapEntry(_) => None,
                });
                let fields: Vec<Made<'a>> = fields.collect();
                Made::new(MAKE_OBJECT.saturating_add(sum(&fields)), Ty::DYNAMIC, None)
            }
            Expr::Call(call) => self.call(call),
            Expr::Comprehension(inner) if is_binding(inner) => self.binding(inner),
            Expr::Comprehension(inner) => self.repeated(inner),
        }
    }

    /// An element of a literal. `[?a]` has the content of the optional `a`.
    fn element(&mut self, expression: &IdedExpr, is_optional: bool) -> Made<'a> {
        let made = self.value(expression);
        if is_optional { Made { ty: made.ty.inner(), ..made } } else { made }
    }

    fn name(&mut self, name: &str) -> Made<'a> {
        match self.names.iter().rev().find(|(known, _)| known == name) {
            Some((_, known)) => {
                let (ty, place, size, parts) = (known.ty.clone(), known.place, known.size, known.parts);
                Made { parts, ..self.seen(ty, place, size) }
            }
            // An unbound identifier is the name of a type.
            None => self.seen(Ty::Plain(Kind::Other), Some(self.root), None),
        }
    }

    fn select(&mut self, select: &SelectExpr) -> Made<'a> {
        let operand = self.value(&select.operand);
        if select.test {
            return Made::new(operand.cost, Ty::Plain(Kind::Bool), Some(Size::exactly(1)));
        }
        let looked = if matches!(operand.ty.kind(), Kind::Map | Kind::Object) { LOOK } else { 0 };
        let place = self.inside(operand.place, |place| match place.kind() {
            Kind::Map => Place::Nowhere,
            _ => place.field(&select.field),
        });
        let made = self.seen(operand.ty.field(&select.field), place, None);
        Made { cost: operand.cost.saturating_add(looked), ..made }
    }

    fn call(&mut self, call: &CallExpr) -> Made<'a> {
        // A namespaced function such as `sets.contains` is parsed as a method call on an identifier.
        let space = call.target.as_deref().and_then(|target| match &target.expr {
            Expr::Ident(space) if !self.names.iter().any(|(known, _)| known == space) => Some(space),
            _ => None,
        });
        let name = match space {
            Some(space) => format!("{space}.{}", call.func_name),
            None => call.func_name.clone(),
        };
        let target = if space.is_some() { None } else { call.target.as_deref() };
        let target = target.map(|target| self.value(target));
        let arguments: Vec<Made<'a>> = call.args.iter().map(|argument| self.value(argument)).collect();
        if name == "_[_]"
            && let [of, _] = arguments.as_slice()
        {
            let place = self.inside(of.place, Place::item);
            let mut made = self.seen(of.ty.item(), place, None);
            made.size = of.parts.map(|(_, value)| value).or(made.size);
            return Made { cost: sum(&arguments).saturating_add(1), ..made };
        }
        let mut made = match (name.as_str(), call.args.get(1).map(|field| &field.expr), arguments.first()) {
            ("_?._", Some(Expr::Literal(LiteralValue::String(field))), Some(of)) => {
                Made::new(of.cost.saturating_add(1), of.ty.field(field.inner()).optional(), None)
            }
            _ => functions::called(&name, target.as_ref(), &arguments, self),
        };
        if made.size.is_none() && made.ty.is_scalar() {
            made.size = Some(Size::exactly(1));
        }
        made.cost = made.cost.saturating_add(target.map_or(0, |target| target.cost));
        made
    }

    /// A variable binding (`cel.bind`).
    fn binding(&mut self, inner: &ComprehensionExpr) -> Made<'a> {
        let value = self.value(&inner.accu_init);
        let cost = MAKE_LIST.saturating_add(value.cost);
        self.names.push((inner.accu_var.clone(), value));
        let result = self.value(&inner.result);
        self.names.pop();
        Made { place: None, cost: cost.saturating_add(result.cost), ..result }
    }

    fn repeated(&mut self, inner: &ComprehensionExpr) -> Made<'a> {
        let range = self.value(&inner.iter_range);
        let start = self.value(&inner.accu_init);
        let is_list = range.ty.kind() == Kind::List;
        let key = {
            let place = self.inside(range.place, Place::key);
            self.seen(range.ty.key(), place, range.parts.map(|(key, _)| key))
        };
        let item = {
            let place = self.inside(range.place, Place::item);
            self.seen(range.ty.item(), place, range.parts.map(|(_, value)| value))
        };
        let before = self.names.len();
        self.names.push((inner.accu_var.clone(), Made { place: None, ..start.clone() }));
        match &inner.iter_var2 {
            Some(second) => {
                self.names.push((inner.iter_var.clone(), key));
                self.names.push((second.clone(), item));
            }
            None => self.names.push((inner.iter_var.clone(), if is_list { item } else { key })),
        }
        let condition = self.value(&inner.loop_cond);
        let step = self.value(&inner.loop_step);
        self.names.truncate(before + 1);
        let result = self.value(&inner.result);
        self.names.truncate(before);
        let once = step.cost.saturating_add(condition.cost);
        let length = range.size();
        let cost = range
            .cost
            .saturating_add(start.cost)
            .saturating_add(result.cost)
            .saturating_add(length.max.saturating_mul(once));
        let collects = matches!(inner.accu_init.expr, Expr::List(_) | Expr::Map(_));
        let (ty, size, parts) =
            if collects { (step.ty, Some(length), step.parts) } else { (result.ty, start.size, None) };
        Made { parts, ..Made::new(cost, ty, size) }
    }
}

fn written<'a>(literal: &LiteralValue) -> Made<'a> {
    let (kind, size) = match literal {
        LiteralValue::Boolean(_) => (Kind::Bool, 1),
        LiteralValue::Int(_) | LiteralValue::UInt(_) => (Kind::Int, 1),
        LiteralValue::Double(_) => (Kind::Double, 1),
        LiteralValue::Null => (Kind::Other, 1),
        LiteralValue::String(text) => (Kind::Text, count(text.inner().chars().count())),
        LiteralValue::Bytes(bytes) => (Kind::Bytes, count(bytes.inner().len())),
    };
    let mut made = Made::new(0, Ty::Plain(kind), Some(Size::exactly(size)));
    if let LiteralValue::Int(number) = literal {
        made.number = u64::try_from(*number.inner()).ok();
    }
    made
}

pub(super) fn sum(made: &[Made<'_>]) -> u64 {
    made.iter().map(|made| made.cost).fold(0, u64::saturating_add)
}

fn count(length: usize) -> u64 {
    u64::try_from(length).unwrap_or(u64::MAX)
}
