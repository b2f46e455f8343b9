//! Writes the JSON of a successful answer, without a tree, and within a limit.

use std::fmt::Write;

use litek8s_promql::{Error, Labels, Value, format_value};
use serde_json::json;

/// The largest answer, in bytes.
const MAX_ANSWER: usize = 16 << 20;

/// An answer that is being written.
pub(super) struct Answer(String);

/// Checks the size of an answer, or of what is kept for it.
pub(super) fn check_size(bytes: usize) -> Result<(), Error> {
    match bytes <= MAX_ANSWER {
        true => Ok(()),
        false => Err(Error::Execution(format!(
            "the answer is larger than {} MiB: select fewer series, or use a longer step",
            MAX_ANSWER >> 20
        ))),
    }
}

impl Answer {
    /// `data` writes the field of that name.
    pub(super) fn write(
        warnings: &[String],
        data: impl FnOnce(&mut Self) -> Result<(), Error>,
    ) -> Result<String, Error> {
        let mut answer = Self(r#"{"status":"success","data":"#.to_owned());
        data(&mut answer)?;
        if !warnings.is_empty() {
            answer.push(format_args!(r#","warnings":{}"#, json!(warnings)))?;
        }
        answer.push("}")?;
        Ok(answer.0)
    }

    pub(super) fn push(&mut self, json: impl std::fmt::Display) -> Result<(), Error> {
        // Writing to a String cannot fail.
        let _ = write!(self.0, "{json}");
        check_size(self.0.len())
    }

    pub(super) fn list<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        mut write: impl FnMut(&mut Self, T) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.push("[")?;
        for (at, item) in items.into_iter().enumerate() {
            self.push(if at == 0 { "" } else { "," })?;
            write(self, item)?;
        }
        self.push("]")
    }

    pub(super) fn labels(&mut self, labels: &Labels) -> Result<(), Error> {
        self.push(labels.iter().collect::<serde_json::Value>())
    }

    /// The result of a query. `time` is that of an instant query.
    pub(super) fn value(&mut self, value: &Value, time: i64) -> Result<(), Error> {
        let kind = match value {
            Value::String(_) => "string",
            Value::Scalar(_) => "scalar",
            Value::Vector(_) => "vector",
            Value::Matrix(_) => "matrix",
        };
        self.push(format_args!(r#"{{"resultType":"{kind}","result":"#))?;
        match value {
            Value::String(text) => self.push(format_args!("[{},{}]", seconds(time), json!(text)))?,
            Value::Scalar(value) => self.sample(time, *value)?,
            Value::Vector(all) => self.list(all, |answer, (labels, value)| {
                answer.series(labels, "value", |answer| answer.sample(time, *value))
            })?,
            Value::Matrix(all) => self.list(all, |answer, (labels, samples)| {
                answer.series(labels, "values", |answer| {
                    answer.list(samples, |answer, sample| answer.sample(sample.time, sample.value))
                })
            })?,
        }
        self.push("}")
    }

    fn series(
        &mut self,
        labels: &Labels,
        field: &str,
        write: impl FnOnce(&mut Self) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.push(r#"{"metric":"#)?;
        self.labels(labels)?;
        self.push(format_args!(r#","{field}":"#))?;
        write(self)?;
        self.push("}")
    }

    fn sample(&mut self, time: i64, value: f64) -> Result<(), Error> {
        self.push(format_args!(r#"[{},"{}"]"#, seconds(time), format_value(value)))
    }
}

fn seconds(millis: i64) -> f64 {
    millis as f64 / 1000.0
}
