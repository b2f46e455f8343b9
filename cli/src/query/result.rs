//! The result of a query, as the API sends it.

use std::collections::BTreeMap;

use anyhow::Context;
use serde::Deserialize;

#[derive(Debug, Deserialize)]
#[serde(tag = "resultType", content = "result", rename_all = "lowercase")]
pub(super) enum QueryResult {
    Scalar(Point),
    String(Point),
    Vector(Vec<Series>),
    Matrix(Vec<Series>),
}

impl QueryResult {
    pub(super) fn of(answer: &serde_json::Value) -> anyhow::Result<Self> {
        Self::deserialize(&answer["data"]).context("failed to read the server's answer")
    }
}

/// Unix time and a value.
#[derive(Debug, Deserialize)]
pub(super) struct Point(pub(super) f64, pub(super) String);

impl Point {
    pub(super) fn value(&self) -> f64 {
        self.1.parse().unwrap_or(f64::NAN)
    }
}

#[derive(Debug, Deserialize)]
pub(super) struct Series {
    pub(super) metric: BTreeMap<String, String>,
    /// In a vector.
    pub(super) value: Option<Point>,
    /// In a matrix.
    #[serde(default)]
    pub(super) values: Vec<Point>,
}
