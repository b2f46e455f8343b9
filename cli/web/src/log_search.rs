//! Searches the logs of all pods of a workload for a text, and says what it has left out.

use futures::StreamExt;
use jiff::Timestamp;
use kube::{Client, ResourceExt};
use litek8s_doctor::inspect::Snapshot;
use litek8s_doctor::inspect::objects::container_statuses;
use serde::Serialize;
use tokio::time::Instant;

use crate::log::{self, Log};
use crate::reply::{Cause, Failure};
use crate::view::workloads::silent_host;

const MAX_TEXT_BYTES: usize = 200;
const MAX_LOGS: usize = 40;
const CONCURRENCY: usize = 8;
/// What is read of each log.
const THOUSANDS_OF_LINES: usize = 5;
/// The newest matches that are returned, and the most characters of each.
const MAX_MATCHES: usize = 500;
const MAX_WIDTH: usize = 2000;

pub(crate) struct LogSearch {
    logs: Vec<Log>,
    /// In lower case.
    text: String,
    gaps: Vec<String>,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct Matches {
    /// Oldest first.
    lines: Vec<Line>,
    /// How many older matches are left out.
    older: usize,
    /// How many logs were searched.
    searched: usize,
    /// What was not searched, in words.
    gaps: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Line {
    /// In Unix microseconds.
    time: i64,
    pod: String,
    container: String,
    previous: bool,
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
        let (mut logs, mut gaps) = (Vec::new(), Vec::new());
        for pod in objects.pods.in_namespace(namespace) {
            let pod_name = pod.name_any();
            if objects.workload_of(pod).unwrap_or(("Pod", &pod_name)) != (kind, name) {
                continue;
            }
            if let Some(host) = silent_host(pod, &objects.states) {
                gaps.push(format!("{pod_name} was not searched: {host}."));
                continue;
            }
            for status in container_statuses(pod) {
                let has_current =
                    status.state.iter().any(|it| it.running.is_some() || it.terminated.is_some());
                let has_previous = status.last_state.iter().any(|it| it.terminated.is_some());
                for (is_previous, _) in
                    [(false, has_current), (true, has_previous)].into_iter().filter(|it| it.1)
                {
                    logs.push(Log::new([namespace, &pod_name, &status.name], is_previous)?);
                }
                // A waiting container's previous run is its latest.
                if status.restart_count > i32::from(has_current && has_previous) {
                    gaps.push(format!(
                        "Earlier runs of {pod_name}/{} were not searched: its node has deleted their logs.",
                        status.name
                    ));
                }
            }
        }
        if logs.len() > MAX_LOGS {
            gaps.push(format!("Only {MAX_LOGS} of {} logs were searched.", logs.len()));
            logs.truncate(MAX_LOGS);
        }
        Ok(Self { logs, text: text.to_lowercase(), gaps })
    }

    pub(crate) async fn run(self, client: &Client) -> Matches {
        let (mut searches, deadline) = (Vec::new(), Instant::now() + log::TIMEOUT);
        for log in &self.logs {
            searches.push(search(client, log, &self.text, deadline));
        }
        let mut searches = futures::stream::iter(searches).buffered(CONCURRENCY);
        let mut all = Matches { gaps: self.gaps, ..Matches::default() };
        while let Some(found) = searches.next().await {
            all.merge(found);
        }
        all
    }
}

async fn search(client: &Client, log: &Log, wanted: &str, deadline: Instant) -> Matches {
    let (mut found, mut count, mut is_cut) = (Matches::default(), 0, false);
    let limit = THOUSANDS_OF_LINES * 1000;
    let visit = |line: &str, is_whole: bool| {
        count += 1;
        is_cut |= !is_whole;
        found.add(log, line, wanted);
    };
    // One more line shows whether there are older ones.
    let result = log.read(client, &format!("timestamps=true&tailLines={}", limit + 1), deadline, visit).await;
    let source =
        format!("{}/{}{}", log.pod, log.container, if log.is_previous { " (previous run)" } else { "" });
    found.searched = usize::from(result.is_ok());
    let how = if count > 0 { " to its end" } else { "" };
    let gaps = [
        result.err().map(|failure| format!("{source} was not searched{how}: {}", failure.message)),
        (count > limit)
            .then(|| format!("Only the last {THOUSANDS_OF_LINES},000 lines of {source} were searched.")),
        is_cut.then(|| {
            format!("Only the first {} KiB of each line of {source} were searched.", log::MAX_LINE_KIB)
        }),
    ];
    found.gaps.extend(gaps.into_iter().flatten());
    found
}

impl Matches {
    fn add(&mut self, log: &Log, line: &str, wanted: &str) {
        let stamped =
            line.split_once(' ').and_then(|(time, text)| Some((time.parse::<Timestamp>().ok()?, text)));
        let (time, text) = stamped.unwrap_or((Timestamp::UNIX_EPOCH, line));
        let Some(text) = excerpt(text, wanted) else { return };
        let (pod, container) = (log.pod.clone(), log.container.clone());
        self.lines.push(Line {
            time: time.as_microsecond(),
            pod,
            container,
            previous: log.is_previous,
            text,
        });
        if self.lines.len() > 2 * MAX_MATCHES {
            self.keep_newest();
        }
    }

    fn merge(&mut self, other: Self) {
        self.lines.extend(other.lines);
        self.gaps.extend(other.gaps);
        self.older += other.older;
        self.searched += other.searched;
        self.keep_newest();
    }

    fn keep_newest(&mut self) {
        self.lines.sort_by_key(|line| line.time);
        self.older += self.lines.drain(..self.lines.len().saturating_sub(MAX_MATCHES)).len();
    }
}

/// The line if it matches; of a long one, the part around the match.
fn excerpt(line: &str, wanted: &str) -> Option<String> {
    let lower = line.to_lowercase();
    let before = lower[..lower.find(wanted)?].chars().count();
    let length = line.chars().count();
    let start = before.saturating_sub(MAX_WIDTH / 2).min(length.saturating_sub(MAX_WIDTH));
    let mark = |is_cut: bool| is_cut.then_some('…').into_iter();
    let part = line.chars().skip(start).take(MAX_WIDTH);
    Some(mark(start > 0).chain(part).chain(mark(start + MAX_WIDTH < length)).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::view::listing;

    #[test]
    fn the_newest_matches_of_all_logs_are_merged_by_time() {
        let mut all = Matches::default();
        for (pod, text) in [
            ("a", "2026-01-01T00:00:01Z old error\n".repeat(3 * MAX_MATCHES)),
            ("b", "2026-01-01T00:00:03.5Z ERROR last\n2026-01-01T00:00:04Z fine\n".to_owned()),
            ("c", "2026-01-01T00:00:03Z an Error\n".to_owned()),
        ] {
            let (log, mut found) = (Log::new(["n", pod, "c"], false).unwrap(), Matches::default());
            text.lines().for_each(|line| found.add(&log, line, "error"));
            all.merge(found);
        }
        let last = Vec::from_iter(all.lines[MAX_MATCHES - 2..].iter().map(|line| (&*line.pod, &*line.text)));
        assert_eq!((last, all.older), (vec![("c", "an Error"), ("b", "ERROR last")], 2 * MAX_MATCHES + 2));
    }

    #[test]
    fn a_long_line_shows_its_match() {
        let filler = "ä".repeat(3 * MAX_WIDTH);
        for line in [format!("Word{filler}"), format!("{filler}Word{filler}"), format!("{filler}Word")] {
            let shown = excerpt(&line, "word").unwrap();
            assert!(shown.contains("Word") && shown.contains('…') && shown.chars().count() <= MAX_WIDTH + 2);
        }
    }

    #[test]
    fn each_run_that_has_a_log_is_searched_and_the_others_are_named() {
        let (running, ended) = (json!({"running": {}}), json!({"terminated": {"exitCode": 1}}));
        let waiting = json!({"waiting": {}});
        for (state, last, restarts, previous, gaps) in [
            (&running, &json!({}), 0, vec![false], 0),
            (&running, &ended, 1, vec![false, true], 0),
            (&running, &ended, 2, vec![false, true], 1),
            (&waiting, &ended, 0, vec![true], 0),
            (&waiting, &json!({}), 0, vec![], 0),
        ] {
            let status = json!({"name": "c", "image": "", "imageID": "", "ready": false, "restartCount": restarts,
                "state": state, "lastState": last});
            let mut objects = Snapshot::default();
            objects.pods = listing(
                json!([{"metadata": {"namespace": "n", "name": "p"}, "status": {"containerStatuses": [status]}}]),
            );
            let search = LogSearch::new(&objects, ["Pod", "n", "p"], "x").unwrap();
            let runs = Vec::from_iter(search.logs.iter().map(|log| log.is_previous));
            assert_eq!((runs, search.gaps.len()), (previous, gaps), "{status}");
        }
    }
}
