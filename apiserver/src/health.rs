//! The health endpoints `/livez`, `/readyz` and `/healthz`: their checks, and what they reveal to anonymous clients.

use std::sync::atomic::{AtomicBool, Ordering};

use http::header::X_CONTENT_TYPE_OPTIONS;
use http::{HeaderValue, StatusCode};
use litek8s_daemon::health::{CheckResult, Unhealthy, report};

use crate::api::Api;
use crate::backends::api_services;
use crate::request::Query;
use crate::response::{Response, failure};
use crate::storage::no_quorum;

/// The name of the check for a leader and a quorum.
const LEADER: &str = "leader";

/// The name of the check of the log's disk.
const DISK: &str = "disk";

/// The state of the server's start and stop, which only the server itself knows.
#[derive(Debug, Default)]
pub struct Health {
    bootstrapped: AtomicBool,
    draining: AtomicBool,
}

impl Health {
    /// Records that the bootstrap objects are in the store.
    pub fn set_bootstrapped(&self) {
        self.bootstrapped.store(true, Ordering::Relaxed);
    }

    /// Records that the server is about to stop, so that `/readyz` fails and load balancers use other servers.
    pub fn set_draining(&self) {
        self.draining.store(true, Ordering::Relaxed);
    }

    /// Answers one of the three endpoints, or the path of a single check below them.
    pub(crate) fn answer(&self, path: &str, query: &Query, api: &Api) -> Response {
        let (endpoint, check) = split(path);
        let mut results = self.results(endpoint, api);
        if !check.is_empty() {
            let Some((_, result)) = results.into_iter().find(|(name, _)| name == check) else {
                return failure(&litek8s_machinery::status::Status::unknown_resource());
            };
            return match result {
                Ok(()) => text(StatusCode::OK, "ok".to_owned()),
                Err(why) => {
                    text(StatusCode::INTERNAL_SERVER_ERROR, format!("internal server error: {why}\n"))
                }
            };
        }
        // Anonymous clients can read this list. It gives the reasons of two checks only: the number of servers and the
        // state of the disk. All other reasons are at the path of the single check and in the log.
        for (name, result) in &mut results {
            if let Err(why) = result
                && name != LEADER
                && name != DISK
            {
                tracing::debug!(endpoint, check = name.as_str(), why = why.0, "a health check fails");
                *result = Err(Unhealthy("reason withheld".to_owned()));
            }
        }
        let excluded: Vec<&str> = query.all("exclude").collect();
        let report = report(endpoint, &results, query.get("verbose").is_some(), &excluded);
        let code = if report.healthy { StatusCode::OK } else { StatusCode::INTERNAL_SERVER_ERROR };
        text(code, report.text)
    }

    /// What a load balancer needs of `/readyz`, and no more: whether this server is ready, and whether it stops.
    pub(crate) fn answer_ready(&self, api: &Api) -> Response {
        let (code, body) = match self.readiness(api) {
            Ok(()) => (StatusCode::OK, "ok"),
            Err(_) if self.draining.load(Ordering::Relaxed) => {
                (StatusCode::INTERNAL_SERVER_ERROR, "[-]shutdown failed")
            }
            Err(_) => (StatusCode::INTERNAL_SERVER_ERROR, "not ready"),
        };
        text(code, body.to_owned())
    }

    /// The result of every check in the format of `/metrics/slis`.
    pub(crate) fn indicators(&self, api: &Api) -> String {
        let lines = ["healthz", "livez", "readyz"].into_iter().flat_map(|endpoint| {
            self.results(endpoint, api).into_iter().map(move |(name, result)| {
                let passes = u8::from(result.is_ok());
                format!("kubernetes_healthcheck{{name=\"{name}\",type=\"{endpoint}\"}} {passes}\n")
            })
        });
        let head = "# HELP kubernetes_healthcheck Whether a health check passes.\n# TYPE kubernetes_healthcheck gauge\n";
        std::iter::once(head.to_owned()).chain(lines).collect()
    }

    /// The first check of `/readyz` that fails, with its reason.
    pub(crate) fn readiness(&self, api: &Api) -> Result<(), Unhealthy> {
        let mut results = self.results("readyz", api).into_iter();
        results.try_for_each(|(name, result)| result.map_err(|why| Unhealthy(format!("{name}: {why}"))))
    }

    fn results(&self, endpoint: &str, api: &Api) -> Vec<CheckResult> {
        let status = api.replica.status();
        let check = |name: &str, good: bool, bad: &str| {
            (name.to_owned(), if good { Ok(()) } else { Err(Unhealthy(bad.to_owned())) })
        };
        let log = || status.failure.clone().map(Unhealthy).map_or(Ok(()), Err);
        // A server without a leader is live: a restart would not help.
        let mut results =
            vec![check("ping", true, ""), ("log".to_owned(), log()), ("etcd".to_owned(), log())];
        if endpoint != "livez" {
            // A client of this server would have to wait until there is a leader and this server has caught up.
            let leader = status.in_touch && status.caught_up;
            let lacking = no_quorum(&status);
            results.push(check(LEADER, leader, &lacking));
            if endpoint == "readyz" {
                results.push(check("etcd-readiness", leader, &lacking));
            }
            let registered = api.replica.view().count(&api_services()) > 0;
            // A follower uses the bootstrap objects that a leader created.
            let follows = leader && !status.leadership.leader && registered;
            let bootstrapped =
                (follows || self.bootstrapped.load(Ordering::Relaxed)) && api.shared.is_recorded();
            results.push(check("poststarthook/bootstrap", bootstrapped, "not finished"));
            results.push(check("poststarthook/rbac/bootstrap-roles", bootstrapped, "not finished"));
            results.push(check("autoregister-completion", registered, "missing APIServices"));
        }
        if endpoint == "readyz" {
            // A write becomes visible here only after it is on this disk. Other servers do not wait for that.
            let slow = status
                .stalled
                .map(|stalled| format!("the disk has not answered for {} s", stalled.as_secs()));
            let full = status.full.then(|| "the disk is full".to_owned());
            // A disk that is only nearly full leaves the server ready: deletions have to reach it.
            let blocked = api
                .replica
                .disk_status()
                .blocked
                .map(|error| format!("the Raft log cannot be written: {error}"));
            results.push((DISK.to_owned(), full.or(blocked).or(slow).map(Unhealthy).map_or(Ok(()), Err)));
            results.push(check(
                "shutdown",
                !self.draining.load(Ordering::Relaxed),
                "process is shutting down",
            ));
        }
        results
    }
}

fn text(code: StatusCode, body: String) -> Response {
    let mut response = crate::response::text(code, "text/plain; charset=utf-8", body.into_bytes());
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// Splits a path into endpoint and check: `/readyz/leader` is the check `leader` of `readyz`.
fn split(path: &str) -> (&str, &str) {
    let path = path.trim_matches('/');
    path.split_once('/').unwrap_or((path, ""))
}
