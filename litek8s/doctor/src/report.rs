//! The result of a diagnosis, and its text. Pure.

use std::collections::BTreeMap;
use std::fmt;

use litek8s_controllers::inspect::printable;
use serde::Serialize;

use crate::api::Listed;
use crate::{Area, Finding, Severity};

const AREAS: [Area; 8] = [
    Area::Servers,
    Area::Nodes,
    Area::Runtime,
    Area::Mesh,
    Area::Relays,
    Area::Services,
    Area::Dns,
    Area::Vips,
];
/// The most findings of one kind. One more counts the rest.
const MAX_ALIKE: usize = 20;
const NOT_CHECKED: &str = "not checked";

/// What a diagnosis has found.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct Report {
    /// Every area, with what was seen of it.
    pub areas: Vec<AreaSummary>,
    /// Errors, then warnings, then what could not be checked.
    pub findings: Vec<Finding>,
}

/// What was seen of one area.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct AreaSummary {
    /// The area.
    pub area: Area,
    /// In words, such as `3 of 3 ready`.
    pub summary: String,
}

impl Report {
    /// How many findings have this severity.
    pub fn count(&self, severity: Severity) -> usize {
        self.findings.iter().filter(|finding| finding.severity == severity).count()
    }

    pub(crate) fn add(&mut self, finding: Finding) {
        self.findings.push(finding);
    }

    /// Adds a part to the summary of an area.
    pub(crate) fn summarize(&mut self, area: Area, part: impl Into<String>) {
        match self.areas.iter_mut().find(|known| known.area == area) {
            Some(known) => known.summary = format!("{}; {}", known.summary, part.into()),
            None => self.areas.push(AreaSummary { area, summary: part.into() }),
        }
    }

    /// The objects that a check of `what` needs. Without them it is reported as not checked.
    pub(crate) fn need<'a, K>(&mut self, listed: &'a Listed<K>, area: Area, what: &str) -> Option<&'a [K]> {
        listed.as_deref().map_err(|failure| self.add(failure.unchecked(area, what))).ok()
    }

    /// Sorts, and limits the number of findings.
    pub(crate) fn finish(mut self) -> Self {
        for area in AREAS {
            if self.areas.iter().all(|known| known.area != area) {
                self.summarize(area, NOT_CHECKED);
            }
        }
        self.areas.sort_by_key(|known| known.area);
        let mut alike: BTreeMap<(Severity, Area, String), Vec<Finding>> = BTreeMap::new();
        for finding in std::mem::take(&mut self.findings) {
            alike.entry((finding.severity, finding.area, finding.reason.clone())).or_default().push(finding);
        }
        for ((severity, area, reason), mut findings) in alike {
            findings.sort_by(|a, b| a.object.cmp(&b.object));
            let more = findings.len().saturating_sub(MAX_ALIKE);
            self.findings.extend(findings.into_iter().take(MAX_ALIKE));
            if more > 0 {
                self.add(Finding::new(severity, area, format!("{more} more"), &reason, "not listed"));
            }
        }
        self
    }
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for AreaSummary { area, summary } in &self.areas {
            let severities =
                self.findings.iter().filter(|finding| finding.area == *area).map(|one| one.severity);
            let worst = severities.chain((summary == NOT_CHECKED).then_some(Severity::Unchecked)).min();
            let state = worst.map_or_else(|| "ok".to_owned(), |severity| severity.to_string());
            writeln!(formatter, "{area:8}  {state:5}  {}", printable(summary))?;
        }
        if !self.findings.is_empty() {
            writeln!(formatter)?;
        }
        self.findings.iter().try_for_each(|finding| write!(formatter, "{finding}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Failure;

    #[test]
    fn errors_come_first_many_are_counted_and_what_was_not_seen_is_not_ok() {
        let mut report = Report::default();
        report.summarize(Area::Servers, "1 live");
        report.summarize(Area::Servers, "ready");
        let forbidden: Listed<()> = Err(Failure { code: Some(403), message: "no".into() });
        assert!(report.need(&forbidden, Area::Runtime, "pods").is_none());
        for number in 0..25 {
            report.add(Finding::new(
                Severity::Error,
                Area::Nodes,
                format!("Node {number:02}"),
                "NotReady",
                "m",
            ));
        }
        let text = report.finish().to_string();
        assert!(text.starts_with("servers   ok     1 live; ready\nnodes     WRONG  "), "{text}");
        assert!(text.contains("\ndns       ?      not checked\n"), "{text}");
        let end =
            "WRONG  Node 19: NotReady: m\nWRONG  5 more: NotReady: not listed\n?      pods: Forbidden: no\n";
        assert!(text.contains(end), "{text}");
    }
}
