//! What the doctors report: a cause and its cure, or a check that could not be made.

use std::borrow::Cow;
use std::fmt;

use serde::Serialize;

/// The part of a cluster that a finding is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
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
            Self::Error => "WRONG",
            Self::Warning => "look",
            Self::Unchecked => "?",
        })
    }
}

/// One finding. Its strings may hold any text that users or nodes wrote.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Finding {
    /// How much it matters.
    pub severity: Severity,
    /// The part of the cluster.
    pub area: Area,
    /// The object that it is about, such as `Node home-a`.
    pub object: String,
    /// One CamelCase word, for programs.
    pub reason: String,
    /// What was observed, and its cause.
    pub message: String,
    /// What to do; empty if the message says it.
    pub cure: String,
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
        Self { severity, area, object, reason, message, cure: String::new() }
    }

    /// The same with this cure.
    #[must_use]
    pub fn with_cure(self, cure: impl Into<String>) -> Self {
        Self { cure: cure.into(), ..self }
    }
}

/// One line, and one more for the cure.
impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { severity, object, reason, message, cure, .. } = self;
        writeln!(formatter, "{severity:5}  {}", printable(&format!("{object}: {reason}: {message}")))?;
        if cure.is_empty() { Ok(()) } else { writeln!(formatter, "       cure: {}", printable(cure)) }
    }
}

/// `text` with its control characters escaped, so that what a node or a pod wrote cannot command a terminal or forge a
/// line.
pub fn printable(text: &str) -> Cow<'_, str> {
    if !text.contains(char::is_control) {
        return Cow::Borrowed(text);
    }
    let escape =
        |one: char| if one.is_control() { one.escape_default().to_string() } else { one.to_string() };
    Cow::Owned(text.chars().map(escape).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_is_printed_with_its_cure_and_without_control_characters() {
        let finding =
            Finding::new(Severity::Warning, Area::Nodes, "Node ä", "R", "a\n\u{1b}[2Jb").with_cure("c");
        assert_eq!(finding.to_string(), "look   Node ä: R: a\\n\\u{1b}[2Jb\n       cure: c\n");
    }
}
