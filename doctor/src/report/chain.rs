//! Narrows a report to the objects that one object depends on. Pure.

use std::collections::BTreeMap;
use std::fmt;

use crate::inspect::printable;
use serde::Serialize;

use super::doubt;
use crate::{Area, Finding, Severity};

/// The most objects that are printed.
const MAX_LINKS: usize = 30;

/// The reasons which say that a part of the evidence is missing, and name no object.
const LIMITS: [&str; 3] = ["EvidenceIncomplete", "KindsNotChecked", "TooManyPorts"];

/// One object of the chain.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Link {
    object: String,
    /// The object through which the chain has reached it.
    #[serde(rename = "neededBy", skip_serializing_if = "Option::is_none")]
    needed_by: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    severity: Option<Severity>,
}

/// Keeps the grouped findings that touch the chain: the worst, then the most certain, then the nearest first.
pub(super) fn narrow(objects: Vec<(String, Option<String>)>, findings: &mut Vec<Finding>) -> Vec<Link> {
    let positions: BTreeMap<String, usize> =
        objects.iter().map(|(object, _)| object.clone()).zip(0..).collect();
    let touched = |finding: &Finding| -> Vec<(usize, Severity)> {
        let all = [finding].into_iter().chain(&finding.effects);
        all.filter_map(|one| Some((*positions.get(&one.object)?, one.severity))).collect()
    };
    let is_gap = |finding: &Finding| {
        finding.area != Area::Servers && ["Forbidden", "RequestFailed"].contains(&&*finding.reason)
    };
    let is_limit = |finding: &Finding| LIMITS.contains(&finding.reason.as_str());
    findings.retain(|finding| is_gap(finding) || is_limit(finding) || !touched(finding).is_empty());
    findings.sort_by_cached_key(|finding| {
        (finding.severity, doubt::rank(finding), touched(finding).into_iter().min())
    });
    // What could not be read may concern any of them.
    let severity = findings.iter().any(is_gap).then_some(Severity::Unchecked);
    let mut links =
        Vec::from_iter(objects.into_iter().map(|(object, needed_by)| Link { object, needed_by, severity }));
    for (position, severity) in findings.iter().flat_map(touched) {
        let worst = links[position].severity.get_or_insert(severity);
        *worst = severity.min(*worst);
    }
    links
}

pub(super) fn print(links: &[Link], formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
    for Link { object, severity, .. } in links.iter().take(MAX_LINKS) {
        let state = severity.map_or_else(|| "ok".to_owned(), |severity| severity.to_string());
        writeln!(formatter, "{state:7}  {}", printable(object))?;
    }
    match links.len().saturating_sub(MAX_LINKS) {
        0 => Ok(()),
        more => writeln!(formatter, "         and {more} more (see -o json)"),
    }
}
