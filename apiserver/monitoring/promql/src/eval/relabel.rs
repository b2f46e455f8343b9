//! `label_replace` and `label_join`.

use regex::Regex;

use super::Evaluator;
use super::series::Series;
use crate::labels::Labels;
use crate::{Error, Result};

/// The longest value that they make, in bytes. Nested calls could otherwise multiply it again and again.
const MAX_VALUE: usize = 16 << 10;

impl Evaluator<'_> {
    /// Sets the label `destination` of each series for which there is a `value`.
    pub(super) fn relabel(
        &self,
        mut all: Vec<Series>,
        destination: &str,
        value: impl Fn(&Labels) -> Result<Option<String>>,
    ) -> Result<Vec<Series>> {
        for series in &mut all {
            self.budget.work(series.labels.bytes())?;
            if let Some(value) = value(&series.labels)? {
                self.budget.allocate(destination.len() + value.len() + 2 * size_of::<String>())?;
                series.labels.set(destination, &value);
            }
        }
        Ok(all)
    }
}

pub(super) fn replace(source: &str, regex: &Regex, replacement: &str) -> Result<Option<String>> {
    let Some(captures) = regex.captures(source) else { return Ok(None) };
    check_length(replacement.len() + replacement.matches('$').count() * source.len())?;
    let mut value = String::new();
    captures.expand(replacement, &mut value);
    Ok(Some(value))
}

pub(super) fn join(labels: &Labels, sources: &[String], separator: &str) -> Result<String> {
    let values: Vec<&str> = sources.iter().map(|source| labels.get(source)).collect();
    check_length(values.iter().map(|value| value.len() + separator.len()).sum())?;
    Ok(values.join(separator))
}

fn check_length(at_most: usize) -> Result<()> {
    match at_most <= MAX_VALUE {
        true => Ok(()),
        false => Err(Error::Execution(format!("a label could become longer than {MAX_VALUE} bytes"))),
    }
}
