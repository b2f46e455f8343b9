//! The result of a check, for people and as JSON.

use std::collections::BTreeMap;
use std::fmt;

use litek8s_daemon::output::{indented, printable};
use serde::Serialize;

/// What a finding means for the move, the gravest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Verdict {
    /// It needs something that litek8s does not have.
    Blocked,
    /// It works after an edit.
    Edit,
    /// It has data, which no manifest carries.
    Data,
    /// It is accepted, and behaves differently.
    Note,
    /// Nothing can be said about it.
    Unchecked,
}

/// Something that does not simply work.
#[derive(Debug, Serialize)]
pub struct Finding {
    verdict: Verdict,
    subject: String,
    advice: String,
}

impl Finding {
    /// `subject` names an object or a setting, and `advice` says why and what to do.
    pub fn new(verdict: Verdict, subject: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { verdict, subject: subject.into(), advice: advice.into() }
    }
}

/// A finding without its subject.
pub(crate) type Judgement = (Verdict, String);

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Report {
    /// What was read.
    pub(crate) sources: Vec<String>,
    findings: Vec<Finding>,
    /// How many objects of each kind have no finding.
    pub(crate) works: BTreeMap<String, usize>,
    /// How many objects belong to k3s, or are made by Kubernetes.
    pub(crate) not_needed: usize,
}

impl Report {
    pub(crate) fn add(&mut self, finding: Finding) {
        self.findings.push(finding);
    }

    pub(crate) fn is_clear(&self) -> bool {
        self.findings.iter().all(|finding| finding.verdict > Verdict::Edit)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Read {}.", printable(&self.sources.join(", ")))?;
        let mut sections = BTreeMap::<Verdict, BTreeMap<&str, Vec<&str>>>::new();
        for Finding { verdict, subject, advice } in &self.findings {
            sections.entry(*verdict).or_default().entry(advice).or_default().push(subject);
        }
        for (verdict, by_advice) in sections {
            let heading = match verdict {
                Verdict::Blocked => "Cannot move",
                Verdict::Edit => "Needs an edit",
                Verdict::Data => "Data to take along",
                Verdict::Note => "Works differently",
                Verdict::Unchecked => "Not checked",
            };
            writeln!(f, "\n{heading}:")?;
            for (advice, subjects) in by_advice {
                subjects.into_iter().try_for_each(|subject| writeln!(f, "  {}", printable(subject)))?;
                writeln!(f, "      {}", indented(advice, 6))?;
            }
        }
        let works: Vec<String> = self.works.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
        if !works.is_empty() {
            writeln!(f, "\nWorks as it is: {}.", printable(&works.join(", ")))?;
        }
        if self.not_needed > 0 {
            writeln!(f, "Not needed, being part of k3s or made by Kubernetes: {}.", self.not_needed)?;
        }
        match self.findings.iter().filter(|finding| finding.verdict == Verdict::Unchecked).count() {
            0 if self.is_clear() => writeln!(f, "\nNothing that was checked needs an edit."),
            0 => Ok(()),
            count => writeln!(
                f,
                "\nThe check is incomplete: resolve the {count} under \"Not checked\", and run it again."
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_from_objects_forges_no_heading() {
        let mut report = Report::default();
        report.add(Finding::new(Verdict::Edit, "a\u{1b}[2J\nCannot move:", "b\r\nCannot move:"));
        let text = report.to_string();
        assert!(text.ends_with("\n  a\\u{1b}[2J\\nCannot move:\n      b\\r\n      Cannot move:\n"), "{text}");
    }

    #[test]
    fn an_incomplete_check_does_not_end_like_a_passed_one() {
        let mut report = Report::default();
        assert!(report.to_string().ends_with("needs an edit.\n"));
        report.add(Finding::new(Verdict::Unchecked, "pods", "forbidden"));
        let text = report.to_string();
        assert!(text.contains("The check is incomplete") && !text.contains("needs an edit"), "{text}");
    }
}
