//! The figures of one part, in the JSON format that `bench/results_page.py` describes. It never formats or judges them.

use std::path::{Path, PathBuf};

use anyhow::Context;
use serde::Serialize;

use crate::machine::Machine;

/// One figure, with a value for each column that applies to it.
#[derive(Debug, Serialize)]
struct Row {
    what: String,
    unit: &'static str,
    values: Vec<f64>,
}

/// What was measured, and how to measure it again.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Origin {
    /// The flags that change the measurement.
    pub(crate) flags: Vec<String>,
    /// The variables of the environment that change it, as `NAME=value`.
    pub(crate) environment: Vec<String>,
    /// The commit of the checkout.
    pub(crate) commit: String,
    /// The Cargo profile of the measured binary.
    pub(crate) build: String,
}

/// The figures of one part of the benchmark.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    #[serde(flatten)]
    origin: Origin,
    machine: Machine,
    notes: Vec<String>,
    columns: &'static [&'static str],
    rows: Vec<Row>,
}

impl Report {
    /// An empty report with one or two columns of values.
    pub(crate) fn new(origin: Origin, machine: Machine, columns: &'static [&'static str]) -> Self {
        Self { origin, machine, notes: Vec::new(), columns, rows: Vec::new() }
    }

    /// Adds a sentence on what can differ between runs, such as a peer's version. The method is in the head comment.
    pub(crate) fn note(&mut self, text: String) {
        eprintln!("  {text}");
        self.notes.push(text);
    }

    /// Adds a figure and prints it as progress. `second` is the value of the second column.
    pub(crate) fn add(
        &mut self,
        what: impl Into<String>,
        value: f64,
        unit: &'static str,
        second: Option<f64>,
    ) {
        let what = what.into();
        eprintln!("  {what}: {value:.2} {unit}");
        self.rows.push(Row { what, unit, values: std::iter::once(value).chain(second).collect() });
    }

    /// Writes `NAME.json` into a directory.
    ///
    /// # Errors
    /// When the directory or the file cannot be written.
    pub(crate) fn write(&self, directory: &Path, name: &str) -> anyhow::Result<PathBuf> {
        std::fs::create_dir_all(directory).with_context(|| format!("create {}", directory.display()))?;
        let path = directory.join(format!("{name}.json"));
        let text = serde_json::to_string_pretty(self)? + "\n";
        std::fs::write(&path, text).with_context(|| format!("write {}", path.display()))?;
        Ok(path)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_report_has_the_format_of_the_recorded_results() {
        let origin = Origin {
            flags: Vec::new(),
            environment: Vec::new(),
            commit: "0123abcd".into(),
            build: "dist".into(),
        };
        let mut report = Report::new(origin, Machine::read(), &["result", "longest"]);
        report.add("a pause", 1.5, "s", Some(2.5));
        report.add("elections", 0.0, "", None);

        let written = json!(report);
        let recorded: Value = serde_json::from_str(include_str!("../results/sites.json")).unwrap();
        for object in ["", "/machine", "/rows/0"] {
            let [ours, theirs] = [&written, &recorded].map(|file| {
                let mut keys: Vec<_> = file.pointer(object).unwrap().as_object().unwrap().keys().collect();
                keys.sort();
                keys
            });
            assert_eq!(ours, theirs);
        }
        assert_eq!(written["rows"][0]["values"], json!([1.5, 2.5]));
        assert_eq!(written["rows"][1]["values"], json!([0.0]));
    }
}
