//! Turns the parser's tree into ours: selectors, operators and aggregations.

use std::time::{Duration, UNIX_EPOCH};

use promql_parser::label::{MatchOp, Matcher};
use promql_parser::parser::{
    AggregateExpr, AtModifier, BinaryExpr, Expr, LabelModifier, Offset, VectorMatchCardinality,
    VectorSelector,
};

use super::call;
use super::tree::{
    At, Binary, Expression, Function, Grouping, Operator, Range, Scalar, Selector, SetOperator, Shift,
    Source, Vector,
};
use crate::eval::statistics;
use crate::labels::{NAME, is_label_name};
use crate::number::seconds_to_millis;
use crate::{Error, Result};

/// The step of a subquery that names none: Prometheus' default evaluation interval.
const DEFAULT_STEP: Duration = Duration::from_secs(60);

pub(super) fn expression(parsed: &Expr) -> Result<Expression> {
    match parsed {
        Expr::NumberLiteral(number) => Ok(Expression::Scalar(Scalar::Number(number.val))),
        Expr::StringLiteral(text) => Ok(Expression::String(text.val.clone())),
        Expr::Paren(inner) => expression(&inner.expr),
        Expr::Unary(inner) => negation(&inner.expr),
        Expr::Binary(parsed) => binary(parsed),
        Expr::Aggregate(parsed) => aggregation(parsed).map(Expression::Vector),
        Expr::Call(parsed) => call::compile(parsed),
        Expr::VectorSelector(parsed) => Ok(Expression::Vector(Vector::Select(selector(parsed)?))),
        Expr::MatrixSelector(parsed) => {
            let Selector { matchers, shift } = selector(&parsed.vs)?;
            Ok(Expression::Range(Range {
                source: Source::Select(matchers),
                duration: positive(parsed.range)?,
                shift,
            }))
        }
        Expr::Subquery(parsed) => {
            let step = positive(parsed.step.unwrap_or(DEFAULT_STEP))?;
            Ok(Expression::Range(Range {
                source: Source::Subquery { vector: vector(&parsed.expr)?, step },
                duration: positive(parsed.range)?,
                shift: shift(parsed.at.as_ref(), parsed.offset.as_ref())?,
            }))
        }
        Expr::Extension(extension) => Err(Error::Unsupported(extension.expr.name().to_owned())),
    }
}

pub(super) fn expected(kind: &str, found: &Expr) -> Error {
    Error::Invalid(format!("expected {kind}, got {found}"))
}

pub(super) fn scalar(parsed: &Expr) -> Result<Scalar> {
    let Expression::Scalar(scalar) = expression(parsed)? else { return Err(expected("a scalar", parsed)) };
    Ok(scalar)
}

pub(super) fn vector(parsed: &Expr) -> Result<Vector> {
    let Expression::Vector(vector) = expression(parsed)? else {
        return Err(expected("an instant vector", parsed));
    };
    Ok(vector)
}

pub(super) fn string(parsed: &Expr) -> Result<String> {
    let Expression::String(text) = expression(parsed)? else { return Err(expected("a string", parsed)) };
    Ok(text)
}

pub(super) fn label_name(parsed: &Expr) -> Result<String> {
    Some(string(parsed)?).filter(|name| is_label_name(name)).ok_or_else(|| expected("a label name", parsed))
}

fn selector(parsed: &VectorSelector) -> Result<Selector> {
    if !parsed.matchers.or_matchers.is_empty() {
        return Err(Error::Unsupported("`or` between label matchers".to_owned()));
    }
    let mut matchers = parsed.matchers.matchers.clone();
    matchers.extend(parsed.name.iter().map(|name| Matcher::new(MatchOp::Equal, NAME, name)));
    Ok(Selector { matchers, shift: shift(parsed.at.as_ref(), parsed.offset.as_ref())? })
}

fn shift(at: Option<&AtModifier>, offset: Option<&Offset>) -> Result<Shift> {
    let at = match at {
        None => None,
        Some(AtModifier::Start) => Some(At::Start),
        Some(AtModifier::End) => Some(At::End),
        Some(AtModifier::At(time)) => Some(At::Time(match time.duration_since(UNIX_EPOCH) {
            Ok(after) => millis(after)?,
            Err(before) => -millis(before.duration())?,
        })),
    };
    let offset = match offset {
        None => 0,
        Some(Offset::Pos(back)) => millis(*back)?,
        Some(Offset::Neg(forward)) => -millis(*forward)?,
    };
    Ok(Shift { at, offset })
}

fn millis(duration: Duration) -> Result<i64> {
    let seconds = duration.as_secs_f64();
    seconds_to_millis(seconds).ok_or_else(|| Error::Invalid(format!("{seconds} s is out of range")))
}

fn positive(duration: Duration) -> Result<i64> {
    let millis = Some(millis(duration)?).filter(|millis| *millis > 0);
    millis.ok_or_else(|| Error::Invalid("a range or step must be at least 1ms".to_owned()))
}

fn grouping(modifier: &LabelModifier) -> Grouping {
    match modifier {
        LabelModifier::Include(names) => Grouping::Only(names.labels.clone()),
        LabelModifier::Exclude(names) => Grouping::Without(names.labels.clone()),
    }
}

fn negation(parsed: &Expr) -> Result<Expression> {
    let operator = Operator::Arithmetic(|left, right| left * right);
    with_scalar(operator, false, Scalar::Number(-1.0), true, expression(parsed)?)
        .ok_or_else(|| expected("a scalar or an instant vector", parsed))
}

/// An operator with a scalar on one side; `None` if `other` cannot be an operand.
fn with_scalar(
    operator: Operator,
    return_bool: bool,
    scalar: Scalar,
    scalar_is_left: bool,
    other: Expression,
) -> Option<Expression> {
    match other {
        Expression::Scalar(other) => {
            let (left, right) = if scalar_is_left { (scalar, other) } else { (other, scalar) };
            Some(Expression::Scalar(Scalar::Binary(operator, left.into(), right.into())))
        }
        Expression::Vector(vector) => {
            let function = Function::WithScalar { operator, return_bool, scalar, scalar_is_left };
            Some(Expression::Vector(Vector::Apply(function, vector.into())))
        }
        Expression::String(_) | Expression::Range(_) => None,
    }
}

fn operator(symbol: &str) -> Result<Operator> {
    Ok(match symbol {
        "+" => Operator::Arithmetic(|left, right| left + right),
        "-" => Operator::Arithmetic(|left, right| left - right),
        "*" => Operator::Arithmetic(|left, right| left * right),
        "/" => Operator::Arithmetic(|left, right| left / right),
        "%" => Operator::Arithmetic(|left, right| left % right),
        "^" => Operator::Arithmetic(f64::powf),
        "atan2" => Operator::Atan2,
        "==" => Operator::Comparison(|left, right| left == right),
        "!=" => Operator::Comparison(|left, right| left != right),
        "<" => Operator::Comparison(|left, right| left < right),
        "<=" => Operator::Comparison(|left, right| left <= right),
        ">" => Operator::Comparison(|left, right| left > right),
        ">=" => Operator::Comparison(|left, right| left >= right),
        _ => return Err(Error::Unsupported(format!("the operator {symbol}"))),
    })
}

fn binary(parsed: &BinaryExpr) -> Result<Expression> {
    let modifier = parsed.modifier.clone().unwrap_or_default();
    if modifier.fill_values.lhs.or(modifier.fill_values.rhs).is_some() {
        return Err(Error::Unsupported("the modifier fill".to_owned()));
    }
    let matching = modifier.matching.as_ref().map_or(Grouping::Without(Vec::new()), grouping);
    let symbol = parsed.op.to_string();
    let sets = [("and", SetOperator::And), ("or", SetOperator::Or), ("unless", SetOperator::Unless)];
    if let Some((_, set)) = sets.into_iter().find(|(name, _)| *name == symbol) {
        let (left, right) = (vector(&parsed.lhs)?, vector(&parsed.rhs)?);
        return Ok(Expression::Vector(Vector::Set(set, matching, left.into(), right.into())));
    }
    let (operator, return_bool) = (operator(&symbol)?, modifier.return_bool);
    let compiled = match (expression(&parsed.lhs)?, expression(&parsed.rhs)?) {
        (Expression::Scalar(left), right) => with_scalar(operator, return_bool, left, true, right),
        (left, Expression::Scalar(right)) => with_scalar(operator, return_bool, right, false, left),
        (Expression::Vector(left), Expression::Vector(right)) => {
            let include = modifier.card.labels().map(|names| names.labels.clone());
            let group_right = matches!(modifier.card, VectorMatchCardinality::OneToMany(_));
            let binary = Binary { operator, return_bool, matching, include, group_right };
            Some(Expression::Vector(Vector::Binary(binary, left.into(), right.into())))
        }
        _ => None,
    };
    compiled.ok_or_else(|| Error::Invalid(format!("{symbol} needs scalars or instant vectors")))
}

fn aggregation(parsed: &AggregateExpr) -> Result<Vector> {
    let name = parsed.op.to_string();
    let mut grouping = parsed.modifier.as_ref().map_or(Grouping::Only(Vec::new()), grouping);
    let function = match (name.as_str(), parsed.param.as_deref()) {
        ("topk" | "bottomk", Some(k)) => {
            Function::Top { k: scalar(k)?, descending: name == "topk", grouping }
        }
        ("count_values", Some(label)) => {
            let label = label_name(label)?;
            if let Grouping::Only(names) = &mut grouping {
                names.push(label.clone());
            }
            Function::CountValues(label, grouping)
        }
        (name, parameter) => {
            let statistic = statistics::of_series(name);
            let statistic = statistic.ok_or_else(|| Error::Unsupported(format!("the aggregation {name}")))?;
            Function::Aggregate(statistic, parameter.map_or(Ok(Scalar::Number(0.0)), scalar)?, grouping)
        }
    };
    Ok(Vector::Apply(function, vector(&parsed.expr)?.into()))
}
