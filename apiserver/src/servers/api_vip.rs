//! Publishes what this server observes of the API's VIPs, and reads what all do. Holding them is `litek8s-api-vip`'s job.

use std::sync::Arc;
use std::time::Duration;

use litek8s_cluster::api_vip::{ApiVips, Severity, Summary, summarize};
use litek8s_cluster::lease;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::live::renew;
use crate::api::Api;
use crate::options::settings::{API_VIP, RECORD};

/// How often the reports are checked for a fault. One is logged when two checks in a row find it: a move looks like one.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// Adds `apiVips` to the list of `members`, if the cluster has any.
pub(super) fn add_summaries(api: &Api, mut members: Value) -> Value {
    let summaries = summaries(api);
    if !summaries.is_empty() {
        members["apiVips"] = json!(summaries);
    }
    members
}

/// The state of each VIP of the cluster's settings.
fn summaries(api: &Api) -> Vec<Summary> {
    let view = api.replica.view();
    let stored = RECORD.read(&view).get(API_VIP).and_then(|text| text.parse::<ApiVips>().ok());
    let own = &api.servers.own().name;
    let live = api.servers.now(&view, api.clock.now());
    let others = live.into_iter().filter(|server| server.name != *own);
    let mut leases: Vec<_> =
        others.filter_map(|server| Some((view.get(&lease::key(&server.name))?, server.name))).collect();
    leases.sort_by_key(|(found, _)| found.revision);
    let mut servers: Vec<_> =
        leases.into_iter().map(|(found, name)| (name, lease::api_vips(found))).collect();
    servers.push((own.clone(), api.servers.api_vips().borrow().clone()));
    stored
        .unwrap_or(api.controllers.api_vip)
        .addresses()
        .map(|address| summarize(address, &servers))
        .collect()
}

/// Runs until `stop`.
pub(crate) async fn report_api_vips(api: Arc<Api>, stop: CancellationToken) {
    if api.controllers.api_vip.is_empty() {
        return stop.cancelled().await;
    }
    stop.run_until_cancelled(futures::future::join(publish(&api), log_faults(&api))).await;
}

/// Renews the Lease early after each change. If that fails, the next regular renewal has the change.
async fn publish(api: &Api) {
    let mut reports = api.servers.api_vips().subscribe();
    while reports.changed().await.is_ok() {
        // A stopping server has deleted its Lease.
        let has_lease = api.replica.view().get(&lease::key(&api.servers.own().name)).is_some();
        if has_lease && let Err(error) = renew(api).await {
            tracing::debug!(%error, "failed to publish the state of the API's VIP");
        }
    }
}

async fn log_faults(api: &Api) {
    let (mut previous, mut logged) = (Vec::<Summary>::new(), Vec::<Summary>::new());
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let current = summaries(api);
        if current == previous && current != logged {
            for Summary { address, problems, .. } in &current {
                for problem in problems.iter().filter(|problem| problem.severity == Severity::NotReady) {
                    tracing::warn!(%address, reason = %problem.reason, "failed to serve the API's VIP: {}", problem.message);
                }
            }
            logged.clone_from(&current);
        }
        previous = current;
    }
}
