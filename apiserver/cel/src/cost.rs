//! The estimated worst-case cost of the CEL rules of a definition, derived from the size limits in its schema.
//! kube-apiserver refuses definitions by this estimate, so the numbers here are the same as upstream's. The actual
//! cost of a rule is limited at run time (`budget`).

mod estimate;
mod functions;
mod kind;
mod place;
mod size;
mod table;

use litek8s_machinery::field::FieldError;
use litek8s_machinery::schema::{Schema, Type};

use estimate::Estimator;
use place::{Known, Place, REQUEST};

/// The limit for one expression.
const EXPRESSION: u64 = 10_000_000;
/// The limit for all expressions of a schema together.
const SCHEMA: u64 = 100_000_000;
/// How many of the most expensive rules are named if the total is too high.
const NAMED: usize = 4;

/// How many times a value at some position of the schema can occur in one object; `None` if the schema does not limit
/// it.
pub(crate) type Times = Option<u64>;

/// How many times the elements or fields of a value can occur, given how many times the value itself can.
pub(crate) fn times_inside(schema: &Schema, outside: Times) -> Times {
    let limits = schema.constraints.as_deref();
    let each = match schema.ty {
        Type::Object if schema.additional.is_some() => limits.and_then(|limits| limits.max_properties),
        Type::Array => limits.and_then(|limits| limits.max_items),
        _ => Some(1),
    };
    Some(outside?.saturating_mul(each?))
}

/// The costs of all rules of one schema.
#[derive(Default)]
pub(crate) struct Costs {
    known: Known,
    total: u64,
    /// The most expensive rules, with their paths.
    dearest: Vec<(u64, String)>,
}

impl Costs {
    /// Adds the cost of a rule at `schema`; an error if the rule alone costs too much.
    pub(crate) fn rule(
        &mut self,
        text: &str,
        schema: &Schema,
        is_root: bool,
        old_is_optional: bool,
        times: Times,
        path: &str,
    ) -> Result<(), FieldError> {
        let place = Place::Of { schema, resource: is_root || schema.embedded_resource };
        // If the schema sets no limit, assume a request of maximum size that is filled with the smallest possible
        // values.
        let fit = || place.smallest(&self.known).map_or(1, |smallest| REQUEST / smallest.saturating_add(1));
        let times = times.unwrap_or_else(fit);
        let cost = self.most(text, place, old_is_optional).saturating_mul(times);
        self.count(cost, "estimated rule cost", path)
    }

    /// Adds the cost of a `messageExpression`, which is evaluated at most once.
    pub(crate) fn message(
        &mut self,
        text: &str,
        schema: &Schema,
        is_root: bool,
        path: &str,
    ) -> Result<(), FieldError> {
        let place = Place::Of { schema, resource: is_root || schema.embedded_resource };
        let cost = self.most(text, place, false);
        self.count(cost, "estimated messageExpression cost", path)
    }

    fn most(&self, text: &str, place: Place<'_>, old_is_optional: bool) -> u64 {
        // Invalid expressions have been refused before.
        let Ok(expression) = crate::program::parse(text) else { return 0 };
        Estimator::new(place, old_is_optional, &self.known).value(&expression).cost
    }

    fn count(&mut self, cost: u64, what: &str, path: &str) -> Result<(), FieldError> {
        self.total = self.total.saturating_add(cost);
        if cost >= SCHEMA / 100 {
            self.dearest.push((cost, path.to_owned()));
            self.dearest.sort_by_key(|(cost, _)| std::cmp::Reverse(*cost));
            self.dearest.truncate(NAMED);
        }
        if cost <= EXPRESSION {
            return Ok(());
        }
        Err(FieldError::forbidden(path, exceeded(what, cost, EXPRESSION)))
    }

    /// The errors if all rules together cost too much.
    pub(crate) fn finish(self, path: &str) -> Vec<FieldError> {
        if self.total <= SCHEMA {
            return Vec::new();
        }
        let part =
            "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
        let mut errors: Vec<FieldError> =
            self.dearest.iter().map(|(_, path)| FieldError::forbidden(path.as_str(), part)).collect();
        let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        errors.push(FieldError::forbidden(path, exceeded(what, self.total, SCHEMA)));
        errors
    }
}

#[expect(clippy::cast_precision_loss, reason = "a factor for people")]
fn exceeded(what: &str, cost: u64, limit: u64) -> String {
    let factor = cost as f64 / limit as f64;
    let factor = if factor > 100.0 {
        "more than 100x".to_owned()
    } else if factor < 1.5 {
        // Six digits, so that a factor just above 1 is not shown as 1.0.
        format!("{factor:.6}x")
    } else {
        format!("{factor:.1}x")
    };
    format!(
        "{what} exceeds budget by factor of {factor} (try simplifying the rule, or adding maxItems, maxProperties, and \
         maxLength where arrays, maps, and strings are declared)"
    )
}

#[cfg(test)]
mod tests;
