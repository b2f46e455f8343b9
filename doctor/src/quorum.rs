//! Ends a diagnosis early if the server has no quorum, because every list would then wait for its timeout.

use std::time::Duration;

use crate::inspect::Members;
use crate::inspect::request::{self, Failure};
use kube::Client;
use tokio::time::{sleep, timeout};

use crate::progress::Progress;
use crate::{Area, Finding, Report, Severity, servers};

const INTERVAL: Duration = Duration::from_secs(1);
/// So many answers in a row must lack a leader. An election ends sooner.
const ANSWERS: usize = 4;
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(3);
/// How the line of a litek8s server's `/readyz` begins while the server cannot serve the current state.
const NO_LEADER: &str = "[-]leader failed";

/// Waits until the server has been without a quorum for a while, and reports what it knows without one.
pub(crate) async fn lost(client: &Client, version: &str, progress: &Progress) -> Report {
    let mut answers = 0;
    let failure = loop {
        sleep(INTERVAL).await;
        match request::text(client, servers::READYZ).await {
            Err(failure) if failure.message.lines().any(|line| line.starts_with(NO_LEADER)) => {
                progress.show(vec![servers::not_ready(&failure)]);
                answers += 1;
                if answers == ANSWERS {
                    break failure;
                }
            }
            Ok(_) | Err(_) => answers = 0,
        }
    };
    let mut report = Report::default();
    report.summarize(Area::Servers, version);
    report.add(servers::not_ready(&failure));
    let late = |_| Failure::new(None, format!("no answer within {} s", MEMBERS_TIMEOUT.as_secs()));
    match timeout(MEMBERS_TIMEOUT, Members::read(client)).await.map_err(late).flatten() {
        Ok(members) => servers::check_members(&members, &mut report),
        Err(failure) => report.add(failure.unchecked(Area::Servers, "the other servers")),
    }
    let message =
        "the server cannot show the current objects, so nodes, workloads and networks were not checked";
    let unchecked = Finding::new(Severity::Unchecked, Area::Nodes, "the cluster", "RequestFailed", message);
    report.add(unchecked.with_cure("run `litek8s doctor --local` on a node to see what still works there"));
    report
}
