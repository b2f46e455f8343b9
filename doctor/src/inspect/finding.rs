//! What the doctors report: a cause and its cure, or a check that could not be made.

use std::collections::BTreeMap;
use std::fmt;

use litek8s_command::output::printable;
use serde::Serialize;

/// The most effects that are printed below one finding.
const MAX_EFFECTS: usize = 10;
/// The longest chain of causes that is followed, so that a cycle ends.
const MAX_DEPTH: usize = 16;

/// The part of a cluster that a finding is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Area {
    /// The API servers.
    Servers,
    /// The nodes and their agents.
    Nodes,
    /// The container runtime and the pods.
    Runtime,
    /// The paths between nodes.
    Mesh,
    /// The nodes that forward for others.
    Relays,
    /// Services and their proxy.
    Services,
    /// The cluster's DNS.
    Dns,
    /// Virtual IPs and gateways.
    Vips,
}

impl fmt::Display for Area {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Servers => "servers",
            Self::Nodes => "nodes",
            Self::Runtime => "runtime",
            Self::Mesh => "mesh",
            Self::Relays => "relays",
            Self::Services => "services",
            Self::Dns => "dns",
            Self::Vips => "vips",
        })
    }
}

/// How much a finding matters, the most first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Something does not work.
    Error,
    /// Something is worth a look.
    Warning,
    /// Something could not be checked.
    Unchecked,
}

impl fmt::Display for Severity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Error => "error",
            Self::Warning => "warning",
            Self::Unchecked => "?",
        })
    }
}

/// One finding. Its strings may hold any text that users or nodes wrote.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// How much it matters.
    pub severity: Severity,
    /// The part of the cluster.
    pub area: Area,
    /// The object that it is about, such as `Node home-a`.
    pub object: String,
    /// One CamelCase word, for programs.
    pub reason: String,
    /// What was observed, and its cause. It has nothing that a container has printed, or an unknown controller has said.
    pub message: String,
    /// Continues the message with the words of such a program, which can have the values of Secrets.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub output: String,
    /// What to do; empty if the message says it.
    pub cure: String,
    /// What follows from it, and ends with it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<Finding>,
    /// The node whose failure it follows from.
    #[serde(skip)]
    pub(super) caused_by: Option<String>,
    /// The nodes whose failure it is about.
    #[serde(skip)]
    pub(super) explains: Vec<String>,
    /// The objects whose findings it may follow from.
    #[serde(skip)]
    pub(super) follows: Vec<String>,
}

impl Finding {
    /// A finding without a cure.
    pub fn new(
        severity: Severity,
        area: Area,
        object: impl Into<String>,
        reason: &str,
        message: impl Into<String>,
    ) -> Self {
        let (object, reason, message) = (object.into(), reason.to_owned(), message.into());
        Self {
            severity,
            area,
            object,
            reason,
            message,
            output: String::new(),
            cure: String::new(),
            effects: Vec::new(),
            caused_by: None,
            explains: Vec::new(),
            follows: Vec::new(),
        }
    }

    /// The same with this cure.
    #[must_use]
    pub fn with_cure(self, cure: impl Into<String>) -> Self {
        Self { cure: cure.into(), ..self }
    }

    /// Adds a clause to the output.
    pub fn add_output(&mut self, clause: &str) {
        self.output.extend([if self.output.is_empty() { "" } else { "; " }, clause]);
    }

    /// The same with `words` in its output, after an introduction such as `the log ends with`. Empty words add nothing.
    #[must_use]
    pub fn quoting(mut self, introduction: &str, words: &str) -> Self {
        if !words.is_empty() {
            self.add_output(&format!("{introduction}: \"{words}\""));
        }
        self
    }

    /// The message with the output.
    fn text(&self) -> String {
        let separator = if self.output.is_empty() { "" } else { "; " };
        [&self.message, separator, &self.output].concat()
    }

    /// The same as an effect of what is wrong with `node`.
    #[must_use]
    pub fn caused_by(self, node: &str) -> Self {
        Self { caused_by: Some(node.to_owned()), ..self }
    }

    /// The same as an effect of what is wrong with the first of these objects that has a finding.
    #[must_use]
    pub fn following(mut self, objects: impl IntoIterator<Item = String>) -> Self {
        self.follows.extend(objects);
        self
    }

    /// The node that was given to [`Self::caused_by`].
    pub fn cause(&self) -> Option<&str> {
        self.caused_by.as_deref()
    }

    /// As a view shows it beside its object.
    pub(super) fn brief(&self) -> (Severity, String) {
        (self.severity, format!("{}: {}", self.reason, self.message))
    }

    pub(super) fn explaining(self, nodes: impl IntoIterator<Item = String>) -> Self {
        Self { explains: nodes.into_iter().collect(), ..self }
    }

    pub(super) fn explains(&self, node: &str) -> bool {
        self.explains.iter().any(|own| own == node)
    }

    /// Moves each effect into the finding about its first cause, which then matters at least as much. One whose cause
    /// is not among them stays.
    pub fn group(findings: Vec<Self>) -> Vec<Self> {
        let (mut of_node, mut of_object) =
            (BTreeMap::<&String, usize>::new(), BTreeMap::<&String, usize>::new());
        for (index, finding) in findings.iter().enumerate().rev() {
            of_node.extend(finding.explains.iter().map(|node| (node, index)));
            of_object.extend((finding.severity != Severity::Unchecked).then_some((&finding.object, index)));
        }
        let cause = |&index: &usize| -> Option<usize> {
            let Self { caused_by, follows, .. } = &findings[index];
            let nodes = caused_by.iter().filter_map(|node| of_node.get(node));
            nodes
                .chain(follows.iter().filter_map(|object| of_object.get(object)))
                .copied()
                .find(|cause| *cause != index)
        };
        let root = |index: usize| {
            std::iter::successors(cause(&index), cause).take(MAX_DEPTH).find(|one| cause(one).is_none())
        };
        let roots: Vec<Option<usize>> = (0..findings.len()).map(root).collect();
        let (mut causes, mut effects) = (BTreeMap::<usize, Self>::new(), Vec::<(usize, Self)>::new());
        for (index, finding) in findings.into_iter().enumerate() {
            match roots[index] {
                Some(root) => effects.push((root, finding)),
                None => causes.extend([(index, finding)]),
            }
        }
        effects.sort_by_key(|(_, effect)| effect.severity);
        for (root, effect) in effects {
            causes.entry(root).and_modify(|cause| {
                cause.severity = cause.severity.min(effect.severity);
                cause.effects.push(effect);
            });
        }
        causes.into_values().collect()
    }
}

/// One line, one for each effect, and one for the fix.
impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self { severity, object, reason, cure, .. }, message) = (self, self.text());
        writeln!(formatter, "{severity:7}  {}", printable(&format!("{object}: {reason}: {message}")))?;
        for effect in self.effects.iter().take(MAX_EFFECTS) {
            let (object, message) = (&effect.object, effect.text());
            writeln!(formatter, "         effect: {}", printable(&format!("{object}: {message}")))?;
        }
        if let more @ 1.. = self.effects.len().saturating_sub(MAX_EFFECTS) {
            writeln!(formatter, "         effect: {more} more (see -o json)")?;
        }
        if cure.is_empty() { Ok(()) } else { writeln!(formatter, "         fix: {}", printable(cure)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_of_effects_is_one_finding_and_a_cycle_loses_none() {
        let finding = |(severity, object, cause): (Severity, &str, &str)| {
            Finding::new(severity, Area::Runtime, object, "R", "").following([cause.to_owned()])
        };
        let (error, warning) = (Severity::Error, Severity::Warning);
        let all = [
            (error, "vip", "pod"),
            (warning, "pod", "claim"),
            (warning, "claim", "well"),
            (warning, "a", "b"),
            (warning, "b", "a"),
        ];
        let grouped = Finding::group(all.map(finding).to_vec());
        let found = Vec::from_iter(grouped.iter().map(|one| (one.severity, &*one.object, one.effects.len())));
        assert_eq!(found, [(error, "claim", 2), (warning, "a", 0), (warning, "b", 0)]);
    }

    #[test]
    fn a_finding_is_printed_with_its_cure_and_without_control_characters() {
        let finding = Finding::new(Severity::Warning, Area::Nodes, "Node ä", "R", "a\n\u{1b}[2Jb")
            .with_cure("c\u{202e}");
        assert_eq!(finding.to_string(), "warning  Node ä: R: a\\n\\u{1b}[2Jb\n         fix: c\\u{202e}\n");
    }
}
