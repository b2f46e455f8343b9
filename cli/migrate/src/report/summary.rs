//! The findings of many applications on one screen. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use litek8s_command::output::printable;

use super::{Cause, Finding, NOT_RENDERED_PREFIX, Report, Verdict};

const MAX_COLUMNS: usize = 120;
const NAME_COLUMNS: usize = 28;
/// Of the applications that cannot move or need an edit. The others of them share a line.
const MAX_ROWS: usize = 16;

pub(super) fn write(f: &mut fmt::Formatter<'_>, report: &Report) -> fmt::Result {
    let mut verdicts = BTreeMap::<Verdict, BTreeMap<&str, Vec<&Finding>>>::new();
    let mut causes = BTreeMap::<Cause, Vec<&Finding>>::new();
    let mut working: BTreeSet<&str> = report.applications.keys().map(String::as_str).collect();
    for finding in &report.findings {
        let Some(application) = finding.application.as_deref() else { continue };
        working.remove(application);
        match finding.cause {
            Some(cause) => causes.entry(cause).or_default().push(finding),
            None => {
                verdicts.entry(finding.verdict).or_default().entry(application).or_default().push(finding)
            }
        }
    }
    let mut rows = MAX_ROWS;
    for (verdict, applications) in verdicts {
        writeln!(f, "\n{}:", verdict.heading())?;
        let shown = if verdict <= Verdict::Edit { rows.min(applications.len()) } else { 0 };
        rows -= shown;
        for (name, findings) in applications.iter().take(shown) {
            let more = if findings.len() > 1 { format!(" (+{})", findings.len() - 1) } else { String::new() };
            let advice = findings.first().and_then(|it| it.advice.lines().next()).unwrap_or_default();
            let row = format!("  {:NAME_COLUMNS$}  {advice}", printable(name));
            writeln!(f, "{}{more}", shortened(&row, MAX_COLUMNS - more.len()))?;
        }
        write_names(f, "  ", applications.into_keys().skip(shown).collect())?;
    }
    if !causes.is_empty() {
        writeln!(f, "\n{}:", Verdict::Unchecked.heading())?;
    }
    for (cause, findings) in causes {
        let head = format!("  {:NAME_COLUMNS$}  ", format!("{} {}", findings.len(), cause.words()));
        write_names(f, &head, findings.iter().filter_map(|it| it.application.as_deref()).collect())?;
        if let Some(advice) = most_frequent_advice(&findings).filter(|_| cause == Cause::NotRendered) {
            writeln!(f, "{}", shortened(&format!("      such as: {advice}"), MAX_COLUMNS))?;
        }
    }
    writeln!(f, "\nObjects that work as they are: {}.", report.works.values().sum::<usize>())?;
    write_names(f, "Applications without a finding: ", working)?;
    writeln!(
        f,
        "Use --application NAME to see the findings of one application, or --details to see all of them."
    )
}

fn most_frequent_advice<'a>(findings: &[&'a Finding]) -> Option<&'a str> {
    let mut counts = BTreeMap::<&str, usize>::new();
    for &finding in findings {
        *counts.entry(finding.advice.trim_start_matches(NOT_RENDERED_PREFIX)).or_default() += 1;
    }
    counts.into_iter().max_by_key(|(_, count)| *count).map(|(advice, _)| advice)
}

/// One line with as many names as fit, and the number of the others.
fn write_names(f: &mut fmt::Formatter<'_>, head: &str, names: BTreeSet<&str>) -> fmt::Result {
    let (mut line, width) = (head.to_owned(), MAX_COLUMNS - " and 99999 more".len());
    for (index, name) in names.iter().enumerate() {
        let longer = format!("{line}{}{}", if index == 0 { "" } else { ", " }, printable(name));
        if index > 0 && longer.chars().count() > width {
            return writeln!(f, "{line} and {} more", names.len() - index);
        }
        line = shortened(&longer, width);
    }
    if names.is_empty() { Ok(()) } else { writeln!(f, "{line}") }
}

fn shortened(text: &str, width: usize) -> String {
    let text = printable(text);
    if text.chars().count() <= width {
        text.into_owned()
    } else {
        text.chars().take(width - 1).chain(['…']).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_of_a_failed_rendering_is_only_its_error() {
        let advice = format!("{NOT_RENDERED_PREFIX}helm failed: no such chart");
        let finding = Finding::unchecked(Cause::NotRendered, "chart".to_owned(), advice);
        assert_eq!(most_frequent_advice(&[&finding]), Some("helm failed: no such chart"));
    }
}
