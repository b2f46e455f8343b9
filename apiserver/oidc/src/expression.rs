//! The CEL expressions of a configuration. Each sees one variable: a token's `claims`, or the `user` made of them.

use std::sync::Arc;

use kube_cel::cel::Value as Cel;
use litek8s_cel::{Program, dynamic, to_cel, to_json};
use litek8s_machinery::field::FieldError;
use serde_json::Value;

use crate::token::Claims;

pub(crate) const CLAIMS: &str = "claims";
pub(crate) const USER: &str = "user";

pub(crate) struct Expression {
    pub(crate) text: String,
    variable: &'static str,
    program: Program,
}

impl Expression {
    /// Needs a large stack.
    pub(crate) fn compile(path: &str, text: &str, variable: &'static str) -> Result<Self, FieldError> {
        let program = Program::compile_escaped(text, variable)
            .map_err(|error| FieldError::invalid(path, text, format!("compilation failed: {error}")))?;
        Ok(Self { text: text.to_owned(), variable, program })
    }

    /// Whether the expression names a field of its variable. Needs a large stack.
    pub(crate) fn selects(&self, field: &str) -> bool {
        litek8s_cel::selects(&self.text, self.variable, field)
    }

    pub(crate) fn evaluate(&self, input: &Cel) -> Result<Value, String> {
        let bindings = vec![(self.variable, input.clone())];
        let result = dynamic::evaluate(bindings, Arc::default(), self.program.depth(), |scope| {
            let value = self.program.run(scope).map_err(|error| dynamic::describe(&error))?;
            if dynamic::exhausted() {
                Err("cost limit exceeded".to_owned())
            } else {
                to_json(&value).map_err(|error| error.to_string())
            }
        });
        let result = result.unwrap_or_else(|| Err("no thread could be started".to_owned()));
        result.map_err(|error| format!("failed to evaluate '{}': {error}", self.text))
    }
}

/// The variable `claims`. All its numbers are doubles, as in kube-apiserver.
pub(crate) fn claims_value(claims: &Claims) -> Cel {
    fn widen(value: &mut Value) {
        match value {
            Value::Number(number) => *value = Value::from(number.as_f64()),
            Value::Array(items) => items.iter_mut().for_each(widen),
            Value::Object(fields) => fields.values_mut().for_each(widen),
            Value::Null | Value::Bool(_) | Value::String(_) => {}
        }
    }
    let mut claims = Value::Object(claims.clone());
    widen(&mut claims);
    to_cel(&claims, None)
}
