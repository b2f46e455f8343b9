//! Searches the logs of all pods of a workload for a text.

use futures::StreamExt;
use jiff::Timestamp;
use kube::{Client, ResourceExt};
use litek8s_doctor::inspect::objects::containers;
use litek8s_doctor::inspect::{Snapshot, request};
use serde::Serialize;

use crate::reply::{Cause, Failure};

const MAX_TEXT_BYTES: usize = 200;
const MAX_LOGS: usize = 40;
const CONCURRENCY: usize = 8;
/// What is read of each log.
const LIMITS: &str = "tailLines=2000&limitBytes=1048576";
/// The newest matches that are returned, and the most bytes of each.
const MAX_LINES: usize = 500;
const MAX_LINE_BYTES: usize = 2000;

pub(crate) struct LogSearch {
    namespace: String,
    /// Pods and their containers.
    logs: Vec<(String, String)>,
    /// In lower case.
    text: String,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct Matches {
    /// Oldest first.
    lines: Vec<Line>,
    /// How many logs were searched.
    searched: usize,
    /// What was not searched or is not shown, in words.
    gaps: Vec<String>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Line {
    /// In Unix microseconds.
    time: i64,
    /// `POD/CONTAINER`.
    source: String,
    text: String,
}

impl LogSearch {
    pub(crate) fn new(
        objects: &Snapshot,
        [kind, namespace, name]: [&str; 3],
        text: &str,
    ) -> Result<Self, Failure> {
        if text.len() > MAX_TEXT_BYTES {
            return Err(Failure::new(
                Cause::Invalid,
                format!("the text is longer than {MAX_TEXT_BYTES} bytes"),
            ));
        }
        let mut logs = Vec::new();
        for pod in objects.pods.in_namespace(namespace) {
            let pod_name = pod.name_any();
            if objects.workload_of(pod).unwrap_or(("Pod", &pod_name)) == (kind, name) {
                logs.extend(containers(pod).map(|container| (pod_name.clone(), container.name.clone())));
            }
        }
        logs.sort();
        Ok(Self { namespace: namespace.to_owned(), logs, text: text.to_lowercase() })
    }

    pub(crate) async fn run(self, client: &Client) -> Matches {
        let mut requests = Vec::new();
        for (pod, container) in self.logs.iter().take(MAX_LOGS) {
            let namespace = &self.namespace;
            let path = format!(
                "/api/v1/namespaces/{namespace}/pods/{pod}/log?container={container}&timestamps=true&{LIMITS}"
            );
            requests.push(async move { (format!("{pod}/{container}"), request::text(client, &path).await) });
        }
        let (mut logs, mut matches) =
            (futures::stream::iter(requests).buffered(CONCURRENCY), Matches::default());
        while let Some((source, log)) = logs.next().await {
            match log {
                Ok(log) => matches.add(&source, &log, &self.text),
                Err(failure) => matches.gaps.push(format!("{source} was not searched: {failure}")),
            }
        }
        if self.logs.len() > MAX_LOGS {
            matches.gaps.push(format!("Only {MAX_LOGS} of {} logs were searched.", self.logs.len()));
        }
        matches.keep_newest();
        matches
    }
}

impl Matches {
    fn add(&mut self, source: &str, log: &str, wanted: &str) {
        self.searched += 1;
        for (time, text) in log.lines().filter_map(|line| line.split_once(' ')) {
            if let Some(time) =
                time.parse::<Timestamp>().ok().filter(|_| text.to_lowercase().contains(wanted))
            {
                let text = text[..text.floor_char_boundary(MAX_LINE_BYTES)].to_owned();
                self.lines.push(Line { time: time.as_microsecond(), source: source.to_owned(), text });
            }
        }
    }

    fn keep_newest(&mut self) {
        self.lines.sort_by_key(|line| line.time);
        if let older @ 1.. = self.lines.len().saturating_sub(MAX_LINES) {
            self.lines.drain(..older);
            self.gaps.push(format!("{older} older matches are not shown."));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_matches_of_all_logs_are_merged_by_time() {
        let mut matches = Matches::default();
        matches.add("a/c", &"2026-01-01T00:00:01Z old error\n".repeat(MAX_LINES), "error");
        matches.add("a/d", "2026-01-01T00:00:03.5Z ERROR last\n2026-01-01T00:00:04Z fine\n", "error");
        matches.add("b/c", "2026-01-01T00:00:03Z an Error\n", "error");
        matches.keep_newest();
        let last =
            Vec::from_iter(matches.lines[MAX_LINES - 2..].iter().map(|line| (&*line.source, &*line.text)));
        assert_eq!(last, [("b/c", "an Error"), ("a/d", "ERROR last")]);
        assert_eq!(
            (matches.searched, &matches.gaps[..]),
            (3, &["2 older matches are not shown.".to_owned()][..])
        );
    }
}
