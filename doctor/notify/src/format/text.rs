//! The title and the text that a person reads. Pure.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use litek8s_command::output::describe_age;

use crate::checks::{cut, shorten};
use crate::status::{Change, Message, Problem, Severity};

const MAX_TITLE: usize = 200;
/// The room for the last line, which counts the problems that are left out.
const FOOTER: usize = 100;
pub(super) const TEST: &str = "This is a test. Problems of this cluster will be reported here.";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Urgency {
    Error,
    Warning,
    Resolved,
    Test,
}

pub(super) struct Text {
    pub(super) title: String,
    pub(super) urgency: Urgency,
    /// One for each problem.
    paragraphs: Vec<String>,
    omitted: usize,
}

impl Text {
    /// The text of a message, or without one that of a test.
    pub(super) fn of(cluster: &str, message: Option<&Message>) -> Self {
        let title = |subject: &str| cut(&format!("{cluster}: {subject}"), MAX_TITLE);
        let Some(message) = message else {
            let paragraphs = vec![TEST.to_owned()];
            return Self { title: title("test message"), urgency: Urgency::Test, paragraphs, omitted: 0 };
        };
        let firing = message.changes.iter().filter(|change| change.until.is_none());
        let urgency = match firing.map(|change| change.problem.severity).min() {
            Some(Severity::Error) => Urgency::Error,
            Some(Severity::Warning) => Urgency::Warning,
            None => Urgency::Resolved,
        };
        let omitted = message.omitted_firing + message.omitted_resolved;
        let paragraphs = message.changes.iter().map(paragraph).collect();
        Self { title: title(&subject(message)), urgency, paragraphs, omitted }
    }

    /// As many paragraphs as fit into `limit` bytes after `escape`, and at least the beginning of the first.
    pub(super) fn body(&self, limit: usize, escape: impl Fn(&str) -> String) -> String {
        let room = limit.saturating_sub(FOOTER);
        let mut paragraphs = self.paragraphs.iter().map(|paragraph| escape(paragraph));
        let (mut body, mut shown) = (shorten(&paragraphs.next().unwrap_or_default(), room), 1);
        for paragraph in paragraphs {
            if body.len() + paragraph.len() + 2 > room {
                break;
            }
            body = format!("{body}\n\n{paragraph}");
            shown += 1;
        }
        match self.omitted + self.paragraphs.len().saturating_sub(shown) {
            0 => body,
            more => {
                format!("{body}\n\n{more} more did not fit here. Run `litek8s notify status` to see them.")
            }
        }
    }
}

fn subject(message: &Message) -> String {
    let ended = message.changes.iter().filter(|change| change.until.is_some()).count();
    let new = message.changes.len() - ended + message.omitted_firing;
    let problems = |count: usize| if count == 1 { "problem" } else { "problems" };
    match (message.changes.as_slice(), new, ended + message.omitted_resolved) {
        ([only], 1, 0) => format!("{}: {}", only.problem.object, only.problem.reason),
        ([only], 0, 1) => format!("resolved: {}", only.problem.object),
        (_, new, 0) => format!("{new} new problems"),
        (_, 0, ended) => format!("{ended} problems resolved"),
        (_, new, ended) => format!("{new} new {}, {ended} resolved", problems(new)),
    }
}

fn paragraph(change: &Change) -> String {
    let Change { problem: Problem { object, reason, .. }, since, until, flapping } = change;
    if let Some(until) = until {
        let seconds = u64::try_from(until.0.as_second() - since.0.as_second()).unwrap_or_default();
        let lasted = describe_age(Duration::from_secs(seconds));
        return format!("Resolved: {object}: {reason} ended at {}, after {lasted}.", minute(until));
    }
    let mut text = format!("{object}: {}\nFirst seen at {}.", description(&change.problem), minute(since));
    if *flapping {
        text.push_str(
            " This problem has come back, so its end is reported only after a longer quiet period.",
        );
    }
    text
}

/// What was observed, what to do, and what follows from it.
pub(super) fn description(problem: &Problem) -> String {
    let mut lines = vec![problem.text()];
    lines.extend((!problem.fix.is_empty()).then(|| format!("Fix: {}", problem.fix)));
    lines.extend(problem.effects.iter().map(|effect| format!("Effect: {effect}")));
    lines.extend(
        (problem.omitted_effects > 0).then(|| format!("Further effects: {}", problem.omitted_effects)),
    );
    lines.join("\n")
}

fn minute(time: &Time) -> String {
    time.0.strftime("%Y-%m-%d %H:%M UTC").to_string()
}
