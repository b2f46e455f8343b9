//! Turns a call of a function into our tree, or refuses the function by name.

use std::collections::BTreeSet;

use promql_parser::label::{MatchOp, Matcher};
use promql_parser::parser::{Call, Expr};

use super::compile::{expected, expression, label_name, scalar, string, vector};
use super::limits::anchored_regex;
use super::tree::{Expression, Function, Range, Scalar, Source, Vector};
use crate::eval::functions::{self, OverTime};
use crate::eval::statistics;
use crate::labels::{Labels, NAME};
use crate::{Error, Result};

pub(super) fn compile(call: &Call) -> Result<Expression> {
    match call.func.name {
        "time" => Ok(Expression::Scalar(Scalar::Time)),
        "pi" => Ok(Expression::Scalar(Scalar::Number(std::f64::consts::PI))),
        "scalar" => Ok(Expression::Scalar(Scalar::OfVector(vector(argument(call, 0)?)?.into()))),
        "vector" => Ok(Expression::Vector(Vector::OfScalar(scalar(argument(call, 0)?)?))),
        "absent" | "absent_over_time" => absent(call).map(Expression::Vector),
        "timestamp" => timestamp(call).map(Expression::Vector),
        name => match functions::over_time(name) {
            Some(function) => of_range(call, function).map(Expression::Vector),
            None => {
                let function = function(call)?;
                let operand = vector(argument(call, usize::from(name == "histogram_quantile"))?)?;
                Ok(Expression::Vector(Vector::Apply(function, operand.into())))
            }
        },
    }
}

fn argument(call: &Call, at: usize) -> Result<&Expr> {
    let argument = call.args.args.get(at).map(|argument| &**argument);
    argument.ok_or_else(|| Error::Invalid(format!("{}() lacks argument {}", call.func.name, at + 1)))
}

/// An optional scalar. The only one that can be left out is the 1 of `round`.
fn parameter(call: &Call, at: usize) -> Result<Scalar> {
    argument(call, at).map_or(Ok(Scalar::Number(1.0)), scalar)
}

fn range(parsed: &Expr) -> Result<Box<Range>> {
    let Expression::Range(range) = expression(parsed)? else {
        return Err(expected("a range vector", parsed));
    };
    Ok(range.into())
}

fn of_range(call: &Call, function: OverTime) -> Result<Vector> {
    let at = usize::from(call.func.name == "quantile_over_time");
    let (range, parameter) = (range(argument(call, at)?)?, parameter(call, 1 - at)?);
    Ok(Vector::OverTime { function, range, parameter, keep_name: call.func.name == "last_over_time" })
}

/// A function of one instant vector.
fn function(call: &Call) -> Result<Function> {
    Ok(match call.func.name {
        "histogram_quantile" => Function::HistogramQuantile(parameter(call, 0)?),
        name @ ("sort" | "sort_desc") => Function::Sort { descending: name == "sort_desc" },
        "label_replace" => Function::LabelReplace {
            destination: label_name(argument(call, 1)?)?,
            replacement: string(argument(call, 2)?)?,
            source: string(argument(call, 3)?)?,
            regex: anchored_regex(&string(argument(call, 4)?)?)?,
        },
        "label_join" => Function::LabelJoin {
            destination: label_name(argument(call, 1)?)?,
            separator: string(argument(call, 2)?)?,
            sources: call.args.args.iter().skip(3).map(|source| label_name(source)).collect::<Result<_>>()?,
        },
        name => {
            let function = functions::elementwise(name);
            let function = function.ok_or_else(|| Error::Unsupported(format!("the function {name}")))?;
            Function::Elementwise(function, [parameter(call, 1)?, parameter(call, 2)?])
        }
    })
}

/// A selected sample has a time of its own; a computed one has that of the step.
fn timestamp(call: &Call) -> Result<Vector> {
    let operand = vector(argument(call, 0)?)?;
    if let Vector::Select(selector) = operand {
        return Ok(Vector::Timestamp(selector));
    }
    let function = Function::Elementwise(|_, [time, _]| Some(time), [Scalar::Time, Scalar::Time]);
    Ok(Vector::Apply(function, operand.into()))
}

fn absent(call: &Call) -> Result<Vector> {
    if call.func.name == "absent" {
        let operand = vector(argument(call, 0)?)?;
        let labels =
            if let Vector::Select(of) = &operand { implied_labels(&of.matchers) } else { Labels::default() };
        return Ok(Vector::Apply(Function::Absent(labels), operand.into()));
    }
    let range = range(argument(call, 0)?)?;
    let labels = match &range.source {
        Source::Select(matchers) => implied_labels(matchers),
        Source::Subquery { .. } => Labels::default(),
    };
    let function = OverTime::Statistic(statistics::one);
    let present = Vector::OverTime { function, range, parameter: Scalar::Number(0.0), keep_name: true };
    Ok(Vector::Apply(Function::Absent(labels), present.into()))
}

/// The labels that a series of this selector would have.
fn implied_labels(matchers: &[Matcher]) -> Labels {
    let (mut labels, mut seen) = (Labels::default(), BTreeSet::new());
    for matcher in matchers.iter().filter(|matcher| matcher.name != NAME) {
        let known = matcher.op == MatchOp::Equal && seen.insert(&matcher.name);
        labels.set(&matcher.name, if known { &matcher.value } else { "" });
    }
    labels
}
