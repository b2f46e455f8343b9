//! Quotes the errors that the programs of ready pods keep logging. Only one namespace is read, and only on request.
//!
//! # Reasons: doctor: not checked
//!
//! - `LogNotRead`: The log of a ready pod was not searched for errors.

use std::collections::{BTreeMap, BTreeSet};

use crate::inspect::objects::{container_statuses, controller, is_pod_ready, title};
use crate::inspect::request;
use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ContainerStatus;
use kube::Client;

use super::logs::{LIMITS, MAX_LOGS, last_lines};
use super::{TIMEOUT, collect, late};
use crate::report::Problem;
use crate::report::doubt::ERRORS_LOGGED;
use crate::report::log::Log;
use crate::runtime::pods::{finding, read_log};
use crate::{Area, Finding, Severity, Snapshot};

/// For so long after its start, a program may wait for others.
const START_SECONDS: i64 = 15;
const RECENT_SECONDS: i64 = 60;
/// One of the errors must be among so many last lines.
const LAST_LINES: usize = 5;
/// How C libraries, resolvers, TLS libraries and the API refuse a program. A server's answers to its clients are not
/// among them.
const ERRORS: &str = "connection refused|no route to host|is unreachable|connection timed out|download timed out|i/o timeout|\
    bad address|no such host|not resolve|can't resolve|nxdomain|name or service not known|enotfound|econnrefused|\
    permission denied|operation not permitted|read-only file system|no space left|can't open|can't create|\
    address already in use|is forbidden|server returned error|certificate verify failed|x509:";

/// Of one pod of each workload that is not among the `failing` objects. The second list has the pods whose log was
/// not read.
pub(crate) async fn read(
    client: &Client,
    cluster: &Snapshot,
    namespace: Option<&str>,
    failing: &BTreeSet<String>,
) -> (Vec<Problem>, Vec<Finding>) {
    let Some(namespace) = namespace else { return Default::default() };
    let (mut owners, mut requests) = (BTreeSet::new(), Vec::<BoxFuture<'_, _>>::new());
    // By the pod's title and the container's name: why its log has not been read.
    let mut unread = BTreeMap::new();
    for pod in cluster.pods.in_namespace(namespace) {
        let owner = controller(&pod.metadata).map_or_else(|| title(pod), |owner| owner.uid.clone());
        let is_serving = is_pod_ready(pod) && pod.metadata.deletion_timestamp.is_none();
        if !is_serving || failing.contains(&title(pod)) || !owners.insert(owner) {
            continue;
        }
        for container in container_statuses(pod) {
            let Some(seconds) = window(container, cluster.now) else { continue };
            let log = Log::of(pod, &container.name);
            let is_named =
                [&log.namespace, &log.pod, &log.container].iter().all(|name| litek8s_command::is_name(name));
            if !is_named {
                continue;
            }
            let key = (title(pod), container.name.clone());
            if requests.len() >= MAX_LOGS {
                unread.insert(key, format!("at most {MAX_LOGS} logs are read"));
                continue;
            }
            unread.insert(key.clone(), late(TIMEOUT).message);
            let path = format!(
                "/api/v1/namespaces/{}/pods/{}/log?container={}&sinceSeconds={seconds}&{LIMITS}",
                log.namespace, log.pod, log.container
            );
            let problem = move |text: String| {
                let lines = repeated(&text)?;
                let message =
                    format!("the pod is ready, but container {} keeps logging errors", log.container);
                let fix = read_log(pod, &format!(" -c {}", log.container));
                let finding = finding(pod, ERRORS_LOGGED, message, fix).quoting("the last ones are", &lines);
                Some(Problem { finding, log: Some(Log { last_lines: lines, ..log }) })
            };
            requests.push(Box::pin(async move { (key, request::text(client, &path).await.map(problem)) }));
        }
    }
    let mut found = Vec::new();
    for (key, answer) in collect(requests, TIMEOUT).await {
        unread.remove(&key);
        match answer {
            Ok(problem) => found.extend(problem),
            Err(failure) => unread.extend([(key, failure.message)]),
        }
    }
    found.sort_by_key(|one| (one.finding.object.clone(), one.finding.message.clone()));
    found.dedup_by_key(|one| one.finding.object.clone());
    let unread = unread.into_iter().map(|((pod, container), why)| {
        let message = format!("the log of container {container} was not searched for errors: {why}");
        Finding::new(Severity::Unchecked, Area::Runtime, pod, "LogNotRead", message)
    });
    (found, unread.collect())
}

/// The seconds of a running container's log that count.
fn window(container: &ContainerStatus, now: Timestamp) -> Option<i64> {
    let started = container.state.as_ref()?.running.as_ref()?.started_at.as_ref()?.0;
    let seconds = now.duration_since(started).as_secs() - START_SECONDS;
    (seconds > 0).then_some(seconds.min(RECENT_SECONDS))
}

pub(super) fn is_error(line: &str) -> bool {
    let line = line.to_ascii_lowercase();
    ERRORS.split('|').any(|words| line.contains(words))
}

/// The last errors, if there are several and the program has not gone on without them.
fn repeated(log: &str) -> Option<String> {
    let errors = Vec::from_iter(log.lines().filter(|line| is_error(line)));
    (errors.len() > 1 && log.lines().rev().take(LAST_LINES).any(is_error))
        .then(|| last_lines(&errors.join("\n")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_error_that_is_repeated_to_the_end_counts() {
        let error = "dial db:5432: Connection refused\n";
        assert_eq!(repeated(&format!("{error}retrying\n{error}")).as_deref(), Some(error.trim()));
        assert_eq!(repeated(error), None);
        assert_eq!(repeated(&(error.repeat(3) + &"served\n".repeat(LAST_LINES))), None);
        assert_eq!(repeated(&"GET /admin 403 Forbidden\n".repeat(3)), None);
    }
}
