//! The result of a diagnosis, and its text. Pure.

pub(crate) mod backups;
mod chain;
pub(crate) mod doubt;
pub(crate) mod log;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::inspect::{Listed, PublicPorts, printable};
use litek8s_client::diagnostics::{AgentStatus, Entry, State};
use serde::Serialize;

use crate::inspections::Inspections;
use crate::{Area, Finding, Severity};
use log::Log;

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
pub(crate) const NOT_IN_USE: &str = "not in use";
const NOT_CHECKED: &str = "not checked";

/// What a diagnosis has found.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Report {
    /// Every area, with what was seen of it. None if only the agent was asked.
    pub areas: Vec<AreaSummary>,
    /// Errors, then warnings, then what could not be checked.
    pub findings: Vec<Finding>,
    /// What the agent on this machine knows, if it was asked in place of a server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent: Option<AgentStatus>,
    /// In place of the areas, if one object was asked about: what it depends on.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    chain: Vec<chain::Link>,
    /// If nothing is wrong in the chain: the other findings of its namespace.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    nearby: Vec<Finding>,
    /// The last backup of each local claim.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) backups: Vec<backups::ClaimBackup>,
    /// What the cluster offers on its public addresses, if the whole cluster was asked about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) public: Option<PublicPorts>,
    /// What is no fault of the cluster, and yet may be why one application does not answer. Only a chain shows it.
    #[serde(skip)]
    pub(crate) chain_only: Vec<Finding>,
    /// For the objects whose program fails where no status says why, by their titles.
    #[serde(skip)]
    pub(crate) logs: BTreeMap<String, Log>,
    /// What the nodes have observed about the pods that have a problem.
    #[serde(skip)]
    pub(crate) inspections: Inspections,
    /// The links of chains that the checks have found: an object, and one that it depends on.
    #[serde(skip)]
    pub(crate) needs: Vec<(String, String)>,
    /// What was not read beside the objects. A report has it among its findings, and a notification does without it.
    #[serde(skip)]
    pub(crate) missing_evidence: Vec<Finding>,
    /// By severity: how many more findings there are than entries in `findings`.
    #[serde(skip)]
    unlisted: BTreeMap<Severity, usize>,
}

/// A finding, with the log that may have its cause.
pub(crate) struct Problem {
    pub(crate) finding: Finding,
    pub(crate) log: Option<Log>,
}

impl From<Finding> for Problem {
    fn from(finding: Finding) -> Self {
        Self { finding, log: None }
    }
}

/// What was seen of one area.
#[derive(Debug, Clone, Serialize)]
pub struct AreaSummary {
    /// The area.
    pub area: Area,
    /// In words, such as `3 of 3 ready`.
    pub summary: String,
    /// The worst that was seen of it, also if the cause is a finding of another area. `None` if all is well.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub severity: Option<Severity>,
}

impl Report {
    /// How many findings have this severity, including those that are only counted.
    pub fn count(&self, severity: Severity) -> usize {
        let listed = self.findings.iter().filter(|finding| finding.severity == severity).count();
        listed + self.unlisted.get(&severity).unwrap_or(&0)
    }

    pub(crate) fn add(&mut self, finding: Finding) {
        self.findings.push(finding);
    }

    pub(crate) fn add_problem(&mut self, Problem { finding, log }: Problem) {
        self.logs.extend(log.map(|log| (finding.object.clone(), log)));
        self.add(finding);
    }

    /// Makes the findings about `object` effects of the one about `cause`, unless they have a cause.
    pub(crate) fn follow(&mut self, object: &str, cause: &str) {
        for found in self.findings.iter_mut().filter(|found| found.object == object) {
            *found = found.clone().following([cause.to_owned()]);
        }
    }

    /// Adds a finding. It is the cause of its object's failure if that has no other.
    pub(crate) fn explain(&mut self, cause: Finding) {
        if self.logs.contains_key(&cause.object) {
            self.follow(&cause.object, &cause.object);
            // The first finding about an object stands for it.
            self.findings.insert(0, cause);
        } else {
            self.add(cause);
        }
    }

    /// Adds a part to the summary of an area.
    pub(crate) fn summarize(&mut self, area: Area, part: impl Into<String>) {
        match self.areas.iter_mut().find(|known| known.area == area) {
            Some(known) => known.summary = format!("{}; {}", known.summary, part.into()),
            None => self.areas.push(AreaSummary { area, summary: part.into(), severity: None }),
        }
    }

    /// Marks an area that has a summary as at least this bad.
    pub(crate) fn degrade(&mut self, area: Area, severity: Severity) {
        if let Some(known) = self.areas.iter_mut().find(|known| known.area == area) {
            known.severity = Some(known.severity.map_or(severity, |before| before.min(severity)));
        }
    }

    /// The objects that a check of `what` needs. Without them it is reported as not checked.
    pub(crate) fn need<'a, K>(
        &mut self,
        listed: &'a Listed<K>,
        area: Area,
        what: &str,
    ) -> Option<&'a Listed<K>> {
        listed.complete().map(|_| listed).map_err(|failure| self.add(failure.unchecked(area, what))).ok()
    }

    /// The objects with which something is wrong so far.
    pub(crate) fn failing(&self) -> BTreeSet<String> {
        let found = self.findings.iter().filter(|finding| finding.severity != Severity::Unchecked);
        found.map(|finding| finding.object.clone()).collect()
    }

    /// In place of [`Self::finish`]: keeps only what concerns these objects, each with the one that depends on it.
    pub(crate) fn narrow(mut self, objects: Vec<(String, Option<String>)>) -> Self {
        let namespace = objects.first().and_then(|(object, _)| namespace_of(object)).map(str::to_owned);
        let mut nearby = Finding::group(self.findings.clone());
        self.findings.append(&mut self.chain_only);
        let mut findings = Finding::group(self.findings);
        let chain = chain::narrow(objects, &mut findings);
        let is_clean = findings.iter().all(|found| found.severity == Severity::Unchecked);
        nearby.retain(|found| {
            let is_near = namespace.is_some() && namespace_of(&found.object) == namespace.as_deref();
            is_clean && is_near && found.severity != Severity::Unchecked
        });
        nearby.sort_by_key(|found| found.severity);
        let rest = nearby.split_off(nearby.len().min(MAX_ALIKE));
        nearby.extend(rest.first().map(|first| counting(first, rest.len())));
        let unchecked =
            Vec::from_iter(findings.extract_if(.., |found| found.severity == Severity::Unchecked));
        let mut report = Self { chain, nearby, findings, ..Self::default() };
        report.add_limited(unchecked);
        report
    }

    /// Adds the first findings of each kind, and then one that counts the others.
    fn add_limited(&mut self, findings: Vec<Finding>) {
        let kind = |finding: &Finding| (finding.severity, finding.area, finding.reason.clone());
        let mut counts = BTreeMap::<_, (usize, usize)>::new();
        findings.iter().for_each(|finding| counts.entry(kind(finding)).or_default().0 += 1);
        for finding in findings {
            let (all, seen) = counts.entry(kind(&finding)).or_default();
            *seen += 1;
            if *seen <= MAX_ALIKE {
                self.add(finding);
            } else if *seen == MAX_ALIKE + 1 {
                self.add(counting(&finding, *all - MAX_ALIKE));
            } else {
                *self.unlisted.entry(finding.severity).or_default() += 1;
            }
        }
    }

    /// Groups effects with their causes, sorts, and limits the number of findings.
    pub(crate) fn finish(mut self) -> Self {
        for area in AREAS {
            if self.areas.iter().all(|known| known.area != area) {
                self.summarize(area, NOT_CHECKED);
                self.degrade(area, Severity::Unchecked);
            }
        }
        self.areas.sort_by_key(|known| known.area);
        let findings = std::mem::take(&mut self.findings);
        findings.iter().for_each(|finding| self.degrade(finding.area, finding.severity));
        let mut findings = Finding::group(findings);
        findings.sort_by_cached_key(|one| (one.severity, one.area, one.reason.clone(), one.object.clone()));
        self.add_limited(findings);
        self
    }
}

/// Stands for `count` findings that are left out, of which this is the first.
fn counting(first: &Finding, count: usize) -> Finding {
    let found =
        Finding::new(first.severity, first.area, format!("{count} more"), &first.reason, "not listed");
    match namespace_of(&first.object).filter(|_| first.severity != Severity::Unchecked) {
        Some(namespace) => {
            found.with_cure(format!("check one namespace, as with `litek8s doctor -n {namespace}`"))
        }
        None => found,
    }
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for AreaSummary { area, summary, severity } in &self.areas {
            let state = severity.map_or_else(|| "ok".to_owned(), |severity| severity.to_string());
            writeln!(formatter, "{area:8}  {state:7}  {}", printable(summary))?;
        }
        backups::print(&self.backups, formatter)?;
        self.public.iter().try_for_each(|public| write!(formatter, "{public}"))?;
        chain::print(&self.chain, formatter)?;
        if let Some(status) = &self.agent {
            print_agent(status, formatter)?;
        }
        let has_heading = self.agent.is_some() || !self.areas.is_empty() || !self.chain.is_empty();
        let (forbidden, others): (Vec<&Finding>, Vec<&Finding>) = self
            .findings
            .iter()
            .partition(|one| one.severity == Severity::Unchecked && one.reason == "Forbidden");
        for (index, finding) in others.iter().chain(forbidden.first()).enumerate() {
            let separator = if has_heading || index > 0 { "\n" } else { "" };
            write!(formatter, "{separator}{finding}")?;
        }
        let more = Vec::from_iter(forbidden.iter().skip(1).map(|finding| finding.object.as_str())).join("; ");
        if !more.is_empty() {
            writeln!(formatter, "         also forbidden: {}", printable(&more))?;
        }
        if !self.nearby.is_empty() {
            writeln!(
                formatter,
                "\nNo problem was found in this object or its dependencies{}. Other findings in the namespace:",
                if self.findings.is_empty() { "" } else { ", as far as they were checked" }
            )?;
        }
        self.nearby.iter().try_for_each(|finding| write!(formatter, "\n{finding}"))
    }
}

/// Of an object's title.
pub(crate) fn namespace_of(object: &str) -> Option<&str> {
    Some(object.split(' ').nth(1)?.split_once('/')?.0)
}

pub(crate) fn describe(entry: &Entry) -> String {
    if entry.name.is_empty() { entry.message.clone() } else { format!("{}: {}", entry.name, entry.message) }
}

/// One line for each entry.
fn print_agent(status: &AgentStatus, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
    writeln!(formatter, "Status reported by the agent of {}:", printable(&status.node))?;
    for entry in &status.entries {
        let state = match entry.state {
            State::Ok => "ok",
            State::Failed => "error",
            State::Waiting => "waiting",
        };
        let kind = format!("{:?}", entry.kind).to_lowercase();
        writeln!(formatter, "{kind:10}  {state:7}  {}", printable(&describe(entry)))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inspect::request::Failure;

    #[test]
    fn errors_come_first_many_are_counted_and_what_was_not_seen_is_not_ok() {
        let mut report = Report::default();
        report.summarize(Area::Servers, "1 live");
        report.summarize(Area::Servers, "ready");
        let forbidden: Listed<()> = Listed::failed(Failure::new(Some(403), "no"));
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
        let report = report.finish();
        assert_eq!(report.count(Severity::Error), 25);
        let text = report.to_string();
        assert!(text.starts_with("servers   ok       1 live; ready\nnodes     error    "), "{text}");
        assert!(text.contains("\ndns       ?        not checked\n"), "{text}");
        let end = "error    Node 19: NotReady: m\n\nerror    5 more: NotReady: not listed\n\n?        pods: Forbidden: no\n";
        assert!(text.contains(end), "{text}");
    }
}
