//! Rows as JSON text that is made once for a revision of an object. A template has gaps for ages, which are filled in
//! for each request.

use std::sync::Arc;

use jiff::Timestamp;

use super::cell::Cell;
use super::{age, pod, printer};
use crate::json::Projection;
use crate::resource::{ColumnSource, Resource};

/// Stands before and after the moment of an age, in Unix milliseconds. JSON has no unescaped control characters.
const GAP: u8 = 0x01;

/// Makes the templates of one resource's rows.
#[derive(Debug)]
pub struct RowPrinter {
    resource: Arc<Resource>,
    /// The fields that the columns read.
    projection: Projection,
}

impl RowPrinter {
    /// The printer for the columns of a resource.
    pub fn new(resource: Arc<Resource>) -> Self {
        let mut paths: Vec<Vec<&str>> = Vec::new();
        let mut projection = Projection::default();
        for column in &resource.columns {
            match &column.source {
                ColumnSource::Age => paths.push(vec!["metadata", "creationTimestamp"]),
                ColumnSource::Path { path, .. } => paths.push(path.leading_fields().collect()),
                ColumnSource::Printer(name) => match printer::reads(name) {
                    Some(read) => paths.extend(read.into_iter().map(|path| path.split('.').collect())),
                    None => projection = Projection::all_except(&["metadata", "managedFields"]),
                },
            }
        }
        paths.into_iter().for_each(|path| projection.keep(path));
        Self { resource, projection }
    }

    /// The template of an object's row, for [`put_row`]; `None` if the text is not JSON.
    pub fn template(&self, json: &[u8]) -> Option<Vec<u8>> {
        let object = self.projection.parse(json)?;
        let mut out = br#"{"cells":["#.to_vec();
        for (index, column) in self.resource.columns.iter().enumerate() {
            if index > 0 {
                out.push(b',');
            }
            match super::cell(column, &object) {
                Cell::Fixed(value) => serde_json::to_writer(&mut out, &value).ok()?,
                Cell::Age { before, since, after } => {
                    let (gap, millis) = (char::from(GAP), since.as_millisecond());
                    out.extend(format!("\"{before}{gap}{millis}{gap}{after}\"").into_bytes());
                }
            }
        }
        out.push(b']');
        if let Some(conditions) = pod::conditions(&self.resource, &object) {
            out.extend_from_slice(br#","conditions":"#);
            serde_json::to_writer(&mut out, &conditions).ok()?;
        }
        out.shrink_to_fit();
        Some(out)
    }
}

/// Appends a row as it is shown at `now`, without its `object` and its closing brace.
pub fn put_row(out: &mut Vec<u8>, template: &[u8], now: Timestamp) {
    for (index, part) in template.split(|byte| *byte == GAP).enumerate() {
        if index.is_multiple_of(2) {
            out.extend_from_slice(part);
            continue;
        }
        let millis = std::str::from_utf8(part).ok().and_then(|digits| digits.parse().ok());
        let since = millis.and_then(|millis| Timestamp::from_millisecond(millis).ok()).unwrap_or(now);
        out.extend_from_slice(age::human_duration(age::seconds_between(since, now)).as_bytes());
    }
}
