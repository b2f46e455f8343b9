//! Quotes the last lines of the programs that fail. If a log cannot be read, its finding says why.

use std::collections::BTreeMap;

use crate::inspect::request::{self, Failure};
use futures::future::BoxFuture;
use kube::Client;

use super::errors::is_error;
use super::{TIMEOUT, collect, late};
use crate::Report;

pub(super) const MAX_LOGS: usize = 50;
/// What is fetched of each. The error may be above a stack trace.
pub(super) const LIMITS: &str = "tailLines=40&limitBytes=65536";
/// What is quoted of each.
const MAX_LINES: usize = 3;
/// If none of those has a system's error, the last one among so many lines is quoted before them.
const ERROR_LINES: usize = 10;
/// Of the start of a line, and again of its end, where a wrapped error has its cause.
const MAX_CHARACTERS: usize = 200;

/// Reads the logs that the checks have asked for, and adds them to their findings.
pub(crate) async fn quote(client: &Client, report: &mut Report) {
    let mut requests: Vec<BoxFuture<'_, _>> = Vec::new();
    let mut texts = BTreeMap::new();
    for (object, log) in report.logs.iter().filter(|(_, log)| !log.is_replica) {
        let names = [&log.namespace, &log.pod, &log.container];
        if requests.len() >= MAX_LOGS {
            texts
                .insert(object.clone(), Err(Failure::new(None, format!("at most {MAX_LOGS} logs are read"))));
        } else if names.iter().all(|name| litek8s_command::is_name(name)) {
            texts.insert(object.clone(), Err(late(TIMEOUT)));
            let path = format!(
                "/api/v1/namespaces/{}/pods/{}/log?container={}&previous={}&{LIMITS}",
                log.namespace, log.pod, log.container, log.is_previous
            );
            let object = object.clone();
            requests.push(Box::pin(async move { (object, request::text(client, &path).await) }));
        }
    }
    texts.extend(collect(requests, TIMEOUT).await);
    for (object, text) in texts {
        let finding = report.findings.iter_mut().find(|found| found.object == object);
        let (Some(finding), Some(log)) = (finding, report.logs.get_mut(&object)) else { continue };
        match text {
            Ok(text) => {
                log.last_lines = last_lines(&text);
                *finding = finding.clone().quoting("the log ends with", &log.last_lines);
            }
            Err(failure) if failure.is_forbidden() => {
                finding.add_output("you are not allowed to read the log")
            }
            Err(failure) => finding.add_output(&format!("the log was not read: {failure}")),
        }
    }
}

/// Indented lines are those of stack traces, and count only if there are no others.
pub(super) fn last_lines(log: &str) -> String {
    let mut lines = Vec::from_iter(log.lines().map(without_colours).filter(|line| !line.trim().is_empty()));
    let is_indented = |line: &String| line.starts_with([' ', '\t']);
    if !lines.iter().all(is_indented) {
        lines.retain(|line| !is_indented(line));
    }
    lines.dedup();
    let cut = |line: &str| {
        let mut rest = line.char_indices();
        match (rest.nth(MAX_CHARACTERS), rest.nth_back(MAX_CHARACTERS - 1)) {
            (Some((end, _)), Some((start, _))) => format!("{}…{}", &line[..end], &line[start..]),
            _ => line.to_owned(),
        }
    };
    let (earlier, last) = lines.split_at(lines.len().saturating_sub(MAX_LINES));
    let error = earlier.iter().rev().take(ERROR_LINES - MAX_LINES).find(|line| is_error(line));
    let error = error.filter(|_| !last.iter().any(|line| is_error(line)));
    Vec::from_iter(error.into_iter().chain(last).map(|line| cut(line.trim()))).join(" | ")
}

/// Removes SGR sequences (ECMA-48, 8.3.117). Other control characters are escaped where a finding is shown.
fn without_colours(line: &str) -> String {
    let mut parts = line.split("\u{1b}[");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';').strip_prefix('m') {
            Some(rest) => plain.push_str(rest),
            None => plain.extend(["\u{1b}[", part]),
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_is_quoted_without_its_stack_trace_and_within_the_limits() {
        let trace =
            "one\ntwo\nthree\nthree\n\n\u{1b}[1;31mno database\u{1b}[0m\r\n\tat Main.run\n\tat Main.main\n";
        assert_eq!(last_lines(trace), "two | three | no database");
        assert_eq!(last_lines("  only\u{1b}[2J\n"), "only\u{1b}[2J");
        assert_eq!(last_lines(&"ä".repeat(9000)), format!("{0}…{0}", "ä".repeat(MAX_CHARACTERS)));
        assert_eq!(last_lines("\n \n"), "");
    }

    #[test]
    fn an_error_shortly_before_the_last_lines_is_quoted_too() {
        let error = "bind: Address already in use";
        let log =
            |count| format!("{error}\n{}", String::from_iter((0..count).map(|line| format!("{line}\n"))));
        assert_eq!(last_lines(&log(4)), format!("{error} | 1 | 2 | 3"));
        assert_eq!(last_lines(&log(ERROR_LINES)), "7 | 8 | 9");
        assert_eq!(last_lines(&format!("{}{error}", log(4))), format!("2 | 3 | {error}"));
    }
}
