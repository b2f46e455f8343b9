//! The result of a check, for people and as JSON.

mod summary;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::ensure;
use litek8s_command::output::{indented, printable};
use litek8s_manifests::shorten;
use serde::Serialize;

/// With more findings than this, those of applications are summarised.
const MAX_LISTED: usize = 10;
/// The longest error or subject, and the longest line of any other advice. Only bad input reaches them.
const MAX_EXCERPT_BYTES: usize = 600;
const MAX_LINE_BYTES: usize = 2000;
/// What precedes the error in the advice of a [`Cause::NotRendered`]. The summary shows only the error.
pub(crate) const NOT_RENDERED_PREFIX: &str = "it is not rendered: ";

/// What a finding means for the move, the gravest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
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

impl Verdict {
    fn heading(self) -> &'static str {
        match self {
            Self::Blocked => "Cannot move",
            Self::Edit => "Needs an edit",
            Self::Data => "Data to migrate",
            Self::Note => "Works differently",
            Self::Unchecked => "Not checked",
        }
    }
}

/// Why a file or an object is not checked, the gravest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Cause {
    NotRendered,
    Encrypted,
    UnknownValue,
    NoDefinition,
    NoOperator,
    Unlisted,
    NoManifest,
}

impl Cause {
    fn words(self) -> &'static str {
        match self {
            Self::NotRendered => "not rendered",
            Self::Encrypted => "encrypted",
            Self::UnknownValue => "with unknown values",
            Self::NoDefinition => "without a definition",
            Self::NoOperator => "without an operator",
            Self::Unlisted => "in no kustomization",
            Self::NoManifest => "not read as manifests",
        }
    }
}

/// Something that does not simply work.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Finding {
    verdict: Verdict,
    #[serde(skip_serializing_if = "Option::is_none")]
    application: Option<String>,
    subject: String,
    advice: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<Cause>,
}

impl Finding {
    /// `subject` names an object or a setting, and `advice` says why and what to do.
    pub fn new(verdict: Verdict, subject: impl Into<String>, advice: impl Into<String>) -> Self {
        let (subject, advice): (String, String) = (subject.into(), advice.into());
        let line = |text: &str| if text.len() > MAX_LINE_BYTES { excerpt(text) } else { text.to_owned() };
        let advice = match advice.split_once(":\n") {
            _ if verdict == Verdict::Unchecked => excerpt(&advice),
            // A command or an object follows, which may have many lines.
            Some((words, block)) => {
                format!("{}:\n{}", line(words), Vec::from_iter(block.split('\n').map(line)).join("\n"))
            }
            None => line(&advice),
        };
        Self {
            verdict,
            application: None,
            subject: shorten(&subject, MAX_EXCERPT_BYTES),
            advice,
            cause: None,
        }
    }

    pub(crate) fn unchecked(cause: Cause, subject: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { cause: Some(cause), ..Self::new(Verdict::Unchecked, subject, advice) }
    }

    pub(crate) fn of(self, application: Option<&str>) -> Self {
        Self { application: application.map(str::to_owned), ..self }
    }

    /// About how many bytes of memory it takes.
    pub(crate) fn footprint(&self) -> usize {
        size_of::<Self>()
            + self.application.as_ref().map_or(0, String::len)
            + self.subject.len()
            + self.advice.len()
    }
}

/// An error, or a value from the input, as one line of a limited length.
pub(crate) fn excerpt(text: &str) -> String {
    let text = shorten(text, 4 * MAX_LINE_BYTES);
    shorten(&printable(&litek8s_daemon::message::readable(&text)), MAX_EXCERPT_BYTES)
}

/// A finding without its subject.
pub(crate) type Judgement = (Verdict, String);

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Report {
    /// What was read.
    pub(crate) sources: Vec<String>,
    findings: BTreeSet<Finding>,
    /// How many objects of each kind have no finding.
    works: BTreeMap<String, usize>,
    /// The same for each application.
    applications: BTreeMap<String, BTreeMap<String, usize>>,
    /// How many objects belong to k3s, or are made by Kubernetes.
    pub(crate) not_needed: usize,
    /// Whether settings of k3s were judged, which leaves no trace if they work.
    #[serde(skip)]
    pub(crate) has_settings: bool,
    /// Whether the text lists every finding, however many there are.
    #[serde(skip)]
    pub(crate) is_detailed: bool,
}

impl Report {
    pub(crate) fn add(&mut self, finding: Finding) {
        if let Some(application) = &finding.application {
            self.applications.entry(application.clone()).or_default();
        }
        self.findings.insert(finding);
    }

    pub(crate) fn add_working(&mut self, kind: &str, application: Option<&str>) {
        let own = application.map(|name| self.applications.entry(name.to_owned()).or_default());
        for counts in own.into_iter().chain([&mut self.works]) {
            *counts.entry(kind.to_owned()).or_default() += 1;
        }
    }

    /// Drops all that is not of one application.
    pub(crate) fn select(&mut self, application: &str) -> anyhow::Result<()> {
        self.applications.retain(|name, _| name == application);
        ensure!(
            !self.applications.is_empty(),
            "there is no application {application:?}: `-o json` lists the applications"
        );
        self.findings.retain(|finding| finding.application.as_deref() == Some(application));
        self.works = self.applications.get(application).cloned().unwrap_or_default();
        (self.not_needed, self.has_settings, self.is_detailed) = (0, false, true);
        Ok(())
    }

    pub(crate) fn is_clear(&self) -> bool {
        self.findings.iter().all(|finding| finding.verdict > Verdict::Edit)
    }

    fn has_judged(&self) -> bool {
        self.has_settings
            || self.not_needed > 0
            || !self.works.is_empty()
            || self.findings.iter().any(|finding| finding.verdict != Verdict::Unchecked)
    }

    /// Says why the check has not passed.
    pub(crate) fn ensure_passed(&self) -> anyhow::Result<()> {
        ensure!(self.is_clear(), "not everything can move as it is: see docs/install/migration.md");
        ensure!(
            self.has_judged(),
            "no object could be checked: check the running cluster, with --kubeconfig"
        );
        ensure!(
            self.findings.iter().all(|finding| finding.cause != Some(Cause::NotRendered)),
            "not everything was rendered: resolve that, or check the running cluster, with --kubeconfig"
        );
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Read {}.", printable(&self.sources.join(", ")))?;
        let is_summary = !self.is_detailed
            && self.findings.iter().filter(|it| it.application.is_some()).count() > MAX_LISTED;
        let mut sections = BTreeMap::<Verdict, BTreeMap<&str, Vec<String>>>::new();
        for Finding { verdict, application, subject, advice, .. } in &self.findings {
            let subject = match application.as_deref() {
                Some(_) if is_summary => continue,
                None | Some(".") => subject.clone(),
                Some(application) => format!("{application}: {subject}"),
            };
            sections.entry(*verdict).or_default().entry(advice).or_default().push(subject);
        }
        for (verdict, by_advice) in sections {
            writeln!(f, "\n{}:", verdict.heading())?;
            for (advice, subjects) in by_advice {
                subjects.iter().try_for_each(|subject| writeln!(f, "  {}", printable(subject)))?;
                writeln!(f, "      {}", indented(advice, 6))?;
            }
        }
        let works: Vec<String> = self.works.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
        if is_summary {
            summary::write(f, self)?;
        } else if !works.is_empty() {
            writeln!(f, "\nWorks as it is: {}.", printable(&works.join(", ")))?;
        }
        if self.not_needed > 0 && !is_summary {
            writeln!(
                f,
                "Not needed, because they are part of k3s or created by Kubernetes: {}.",
                self.not_needed
            )?;
        }
        match self.findings.iter().filter(|finding| finding.verdict == Verdict::Unchecked).count() {
            0 if self.ensure_passed().is_ok() => writeln!(f, "\nNothing that was checked needs an edit."),
            0 => Ok(()),
            _ => writeln!(f, "\nThe check is incomplete: what is under \"Not checked\" may not work."),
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
    fn a_finding_quotes_little_of_a_long_value_and_keeps_its_objects_whole() {
        let (long, objects) = ("ü\n".repeat(100_000), format!("apply this:\n{}", "- a: b\n".repeat(1000)));
        for verdict in [Verdict::Edit, Verdict::Unchecked] {
            let finding = Finding::new(verdict, &long, format!("it mounts {long}, which is wrong"));
            assert!(finding.footprint() < 1500 && !finding.advice.contains('\n'), "{finding:?}");
            assert!(
                finding.advice.starts_with("it mounts ü") && finding.advice.ends_with(", which is wrong")
            );
        }
        assert_eq!(Finding::new(Verdict::Edit, "a", &objects).advice, objects);
    }

    #[test]
    fn many_applications_fit_a_screen() {
        use Cause::*;
        let mut report = Report::default();
        for name in (0..500).map(|number| format!("app\n{number}")) {
            for verdict in [Verdict::Blocked, Verdict::Edit, Verdict::Data, Verdict::Note] {
                report.add(Finding::new(verdict, "a", "ü".repeat(300)).of(Some(&name)));
            }
            for cause in [NotRendered, Encrypted, UnknownValue, NoDefinition, Unlisted, NoManifest] {
                report.add(Finding::unchecked(cause, "a", "b").of(Some(&name)));
            }
            report.add_working("Pod", Some(&name));
        }
        report.add_working("Pod", Some("fine"));
        let text = report.to_string();
        assert!(text.lines().count() <= 45 && text.lines().all(|line| line.chars().count() <= 120), "{text}");
        assert!(text.contains("500 not rendered") && text.contains("without a finding: fine\n"), "{text}");
        report.select("app\n7").unwrap();
        assert_eq!(report.to_string().matches(&"ü".repeat(300)).count(), 4);
        assert!(report.select("other").is_err());
    }

    #[test]
    fn an_incomplete_check_does_not_end_like_a_passed_one() {
        let mut report = Report::default();
        assert!(report.ensure_passed().is_err());
        report.add_working("Pod", None);
        assert!(report.to_string().ends_with("needs an edit.\n"));
        report.add(Finding::new(Verdict::Unchecked, "pods", "forbidden"));
        let text = report.to_string();
        assert!(text.contains("The check is incomplete") && !text.contains("needs an edit"), "{text}");
    }
}
