//! The tree that is evaluated. Each of PromQL's types is a type here, and functions are resolved.

use promql_parser::label::Matcher;
use regex::Regex;

use crate::eval::functions::{Elementwise, OverTime};
use crate::eval::statistics::Statistic;
use crate::labels::{Labels, NAME};

#[derive(Debug)]
pub(crate) enum Expression {
    String(String),
    Scalar(Scalar),
    Vector(Vector),
    Range(Range),
}

#[derive(Debug)]
pub(crate) enum Scalar {
    Number(f64),
    Time,
    Binary(Operator, Box<Scalar>, Box<Scalar>),
    OfVector(Box<Vector>),
}

/// An instant vector.
#[derive(Debug)]
pub(crate) enum Vector {
    Select(Selector),
    /// The times of the selected samples instead of their values.
    Timestamp(Selector),
    OfScalar(Scalar),
    OverTime {
        function: OverTime,
        range: Box<Range>,
        parameter: Scalar,
        keep_name: bool,
    },
    Apply(Function, Box<Vector>),
    Binary(Binary, Box<Vector>, Box<Vector>),
    Set(SetOperator, Grouping, Box<Vector>, Box<Vector>),
}

/// What makes an instant vector of one other.
#[derive(Debug)]
pub(crate) enum Function {
    Elementwise(Elementwise, [Scalar; 2]),
    /// A binary operator with a scalar on one side.
    WithScalar {
        operator: Operator,
        return_bool: bool,
        scalar: Scalar,
        scalar_is_left: bool,
    },
    Aggregate(Statistic, Scalar, Grouping),
    Top {
        k: Scalar,
        descending: bool,
        grouping: Grouping,
    },
    CountValues(String, Grouping),
    HistogramQuantile(Scalar),
    Absent(Labels),
    Sort {
        descending: bool,
    },
    LabelReplace {
        destination: String,
        replacement: String,
        source: String,
        regex: Regex,
    },
    LabelJoin {
        destination: String,
        separator: String,
        sources: Vec<String>,
    },
}

/// A range vector. Durations are milliseconds.
#[derive(Debug)]
pub(crate) struct Range {
    pub(crate) source: Source,
    pub(crate) duration: i64,
    pub(crate) shift: Shift,
}

#[derive(Debug)]
pub(crate) enum Source {
    Select(Vec<Matcher>),
    Subquery { vector: Vector, step: i64 },
}

#[derive(Debug)]
pub(crate) struct Selector {
    pub(crate) matchers: Vec<Matcher>,
    pub(crate) shift: Shift,
}

/// The modifiers `@` and `offset`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shift {
    pub(crate) at: Option<At>,
    pub(crate) offset: i64,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum At {
    Start,
    End,
    Time(i64),
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Operator {
    Arithmetic(fn(f64, f64) -> f64),
    /// Unlike other arithmetic it keeps the name of the metric in Prometheus 2.42.
    Atan2,
    Comparison(fn(f64, f64) -> bool),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SetOperator {
    And,
    Or,
    Unless,
}

/// An operator between two vectors.
#[derive(Debug)]
pub(crate) struct Binary {
    pub(crate) operator: Operator,
    pub(crate) return_bool: bool,
    pub(crate) matching: Grouping,
    /// The labels of `group_left` or `group_right`; `None` for one-to-one matching.
    pub(crate) include: Option<Vec<String>>,
    pub(crate) group_right: bool,
}

/// `by` and `on`, or `without` and `ignoring`.
#[derive(Debug)]
pub(crate) enum Grouping {
    Only(Vec<String>),
    Without(Vec<String>),
}

impl Grouping {
    pub(crate) fn keeps(&self, label: &str) -> bool {
        match self {
            Self::Only(names) => names.iter().any(|name| name == label),
            Self::Without(names) => names.iter().all(|name| name != label),
        }
    }

    /// The labels of the group that a series is in. The name counts only if it is asked for.
    pub(crate) fn group_of(&self, labels: &Labels) -> Labels {
        labels.filter(|label| self.keeps(label) && (label != NAME || matches!(self, Self::Only(_))))
    }
}
