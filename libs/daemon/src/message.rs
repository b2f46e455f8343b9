//! Rewrites the error messages of the API client library for people. Every log line and the last error of every command
//! pass through here, so no caller has to remember it.
//!
//! kube's errors print the `Debug` form of the server's answer, begin with the name of their variant, and repeat their
//! source, which a chain of causes then prints again. Only what its `Display` implementations write is matched, and none
//! of that is changed by the escaping of a log format.

use std::borrow::Cow;

const API_ERROR: &str = "ApiError: ";
/// The start of the `Debug` form of a `Status`.
const STATUS: &str = "Status { status: ";
/// The other variant names that start a message.
const VARIANTS: [&str; 3] = ["ServiceError: ", "HyperError: ", "HttpError: "];

/// `text` without `Debug` forms of statuses, variant names and repeated causes.
pub fn readable(text: &str) -> Cow<'_, str> {
    if !text.contains(STATUS) && !VARIANTS.iter().any(|variant| text.contains(variant)) {
        return Cow::Borrowed(text);
    }
    let mut text = without_statuses(text);
    for variant in VARIANTS {
        text = text.replace(variant, "");
    }
    Cow::Owned(without_repetitions(&text))
}

/// Replaces `ApiError: MESSAGE: REASON (Status { … })` and a bare `Status { … }` by the message and the code.
fn without_statuses(mut rest: &str) -> String {
    let mut out = String::new();
    while let Some((before, status, after)) = split_status(rest) {
        let code = between(status, "code: ", ",").unwrap_or_default();
        let displayed = before.strip_suffix(" (").and_then(|before| before.rsplit_once(API_ERROR));
        let (before, message, after) = match displayed {
            Some((before, displayed)) => {
                let after = after.strip_prefix(')').unwrap_or(after);
                // The next cause in the chain is the status itself.
                let repeated = after.strip_prefix(": ").and_then(|after| after.strip_prefix(displayed));
                let message = displayed.rsplit_once(": ").map_or(displayed, |(message, _reason)| message);
                (before, message, repeated.unwrap_or(after))
            }
            None => (before, between(status, "message: ", ", metadata: ").unwrap_or_default(), after),
        };
        out.extend([before, message, " (HTTP ", code, ")"]);
        rest = after;
    }
    out + rest
}

/// The text before the first `Status { … }`, that, and the text after it. Its last field is `details`.
fn split_status(text: &str) -> Option<(&str, &str, &str)> {
    let (before, from) = text.split_at(text.find(STATUS)?);
    let end = |from: &str, mark: &str| from.find(mark).map(|at| at + mark.len());
    let without_details = end(from, ", details: None }");
    let with_details =
        from.find(", retry_after_seconds: ").and_then(|at| Some(at + end(&from[at..], " }) }")?));
    let (status, after) = from.split_at(without_details.into_iter().chain(with_details).min()?);
    Some((before, status, after))
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}

/// Drops the causes that repeat the end of what precedes them: `a: b: b: c` becomes `a: b: c`.
fn without_repetitions(text: &str) -> String {
    let ends_cause = |rest: &str| rest.is_empty() || rest.starts_with([':', '"', '\n']);
    let (mut out, mut rest) = (String::new(), text);
    while let Some((cause, after)) = rest.split_once(": ") {
        out.push_str(cause);
        let starts = out.match_indices(": ").map(|(at, _)| at + 2).chain([0]);
        let starts = starts.chain(out.rfind(['=', '"']).map(|at| at + 1));
        let repeated = starts.filter(|at| *at < out.len()).filter_map(|at| after.strip_prefix(&out[at..]));
        match repeated.filter(|rest| ends_cause(rest)).min_by_key(|rest| rest.len()) {
            Some(after) => rest = after,
            None => {
                out.push_str(": ");
                rest = after;
            }
        }
    }
    out + rest
}
