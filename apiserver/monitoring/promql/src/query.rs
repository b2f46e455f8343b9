//! A parsed query. Everything that cannot be evaluated is refused here, whatever the store holds.

mod call;
mod compile;
mod limits;
#[cfg(test)]
mod tests;
pub(crate) mod tree;

use std::ops::RangeInclusive;

use crate::budget::Budget;
use crate::eval::{self, Value};
use crate::labels::Labels;
use crate::store::Store;
use crate::{Error, Result};
use tree::{Expression, Vector};

/// A query that can be evaluated.
#[derive(Debug)]
pub struct Query(Expression);

impl Query {
    /// Parses PromQL.
    ///
    /// # Errors
    /// [`Error::Invalid`] and [`Error::Unsupported`].
    pub fn parse(text: &str) -> Result<Self> {
        limits::check(text)?;
        // The limits exclude the known panics of the parser. Another one must not end the caller's thread.
        let parsed = std::panic::catch_unwind(|| promql_parser::parser::parse(text))
            .unwrap_or_else(|_| Err("the parser failed".to_owned()))
            .map_err(|why| Error::Invalid(format!("parse error: {why}")))?;
        compile::expression(&parsed).map(Self)
    }

    /// Evaluates it at one time. `cancelled` is asked again and again, and ends the evaluation.
    ///
    /// # Errors
    /// [`Error::Execution`], [`Error::TooLarge`] and [`Error::Cancelled`]; [`Error::Invalid`] for a time out of range.
    pub fn instant(&self, store: &Store, time: i64, cancelled: &dyn Fn() -> bool) -> Result<Value> {
        eval::instant(&self.0, store, time, &Budget::new(cancelled))
    }

    /// Evaluates it every `step` milliseconds. The result is a [`Value::Matrix`].
    ///
    /// # Errors
    /// As [`Query::instant`]; [`Error::Invalid`] for more than [`MAX_STEPS`](crate::MAX_STEPS), and unless the query
    /// is a scalar or an instant vector.
    pub fn range(
        &self,
        store: &Store,
        during: &RangeInclusive<i64>,
        step: i64,
        cancelled: &dyn Fn() -> bool,
    ) -> Result<Value> {
        eval::range(&self.0, store, during, step, &Budget::new(cancelled))
    }

    /// Shows `visit` the series that this selector matches, of the targets that were scraped `during` these times.
    ///
    /// # Errors
    /// [`Error::Invalid`] unless the query is a selector, [`Error::Cancelled`], and those of `visit`.
    pub fn series(
        &self,
        store: &Store,
        during: &RangeInclusive<i64>,
        cancelled: &dyn Fn() -> bool,
        visit: &mut dyn FnMut(Labels) -> Result<()>,
    ) -> Result<()> {
        let Expression::Vector(Vector::Select(selector)) = &self.0 else {
            return Err(Error::Invalid(r#"expected a selector such as up{job="agent"}"#.to_owned()));
        };
        store.visit(&selector.matchers, during, &Budget::new(cancelled), visit)
    }
}
