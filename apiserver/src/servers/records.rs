//! The task that keeps a server and the cluster's records in step: links, settings, features and join tokens.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use litek8s_cluster::features;
use litek8s_cluster::last_start::LastStart;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use crate::api::Api;
use crate::join::tokens;
use crate::options::settings::{self, Settings};

const INTERVAL: Duration = Duration::from_secs(1);
/// The interval before the first pass, which readiness waits for.
const FIRST_INTERVAL: Duration = Duration::from_millis(10);

/// What a start leaves to be recorded.
#[derive(Debug)]
pub(crate) struct Pending {
    pub(crate) data_dir: PathBuf,
    /// The settings among the flags of this start.
    pub(crate) given: Settings,
    /// Those of them that replace the cluster's.
    pub(crate) changes: Settings,
    /// The content of `settings.json`, and whether it is on disk.
    pub(crate) last_start: LastStart,
    pub(crate) saved: bool,
    /// Whether a token in a file of this server that the cluster has never had replaces the cluster's.
    pub(crate) offer_tokens: bool,
}

/// Runs until `stop`.
pub(crate) async fn keep_records(api: Arc<Api>, pending: Arc<Mutex<Pending>>, stop: CancellationToken) {
    let mut pending = pending.lock().await;
    let mut warnings = Warnings::default();
    let keeping = async {
        loop {
            let removed = "this server was removed from the cluster: stop it. To join again, first run `litek8s server \
                 reset`";
            warnings.report("membership", api.replica.status().sent_away.then(|| removed.to_owned()));
            if let Some(peers) = api.servers.peers() {
                peers.follow(&api.replica);
            }
            // An older state would bring old settings and tokens back.
            let status = api.replica.status();
            if status.caught_up && status.in_touch {
                pass(&api, &mut pending, &mut warnings).await;
                api.shared.set_recorded();
            }
            tokio::time::sleep(if api.shared.is_recorded() { INTERVAL } else { FIRST_INTERVAL }).await;
        }
    };
    stop.run_until_cancelled(keeping).await;
}

async fn pass(api: &Api, pending: &mut Pending, warnings: &mut Warnings) {
    let stored = store_settings(api, pending).await;
    let announced = match stored {
        Ok(()) => features::announce(&api.replica, api.clock.now()).await.map_err(|status| status.message),
        Err(error) => Err(error),
    };
    warnings.report(
        "records",
        announced.err().map(|error| format!("failed to record settings and features: {error}")),
    );
    if api.servers.is_clustered() {
        let failure = litek8s_cluster::roster::record(&api.replica, api.clock.now()).await.err();
        warnings.report(
            "roster",
            failure.map(|status| format!("failed to record the members: {}", status.message)),
        );
    }
    let kept = tokens::keep(api, &mut pending.offer_tokens).await;
    warnings.report(
        "tokens",
        kept.err().map(|status| format!("failed to update the join tokens: {}", status.message)),
    );

    let view = api.replica.view();
    let cluster = settings::RECORD.read(&view);
    let differences = settings::differences(api.servers.settings(), &cluster);
    warnings.report(
        "settings",
        differences.map(|text| format!("{text}: restart this server to apply the cluster's value")),
    );
    let port = api.servers.own().address.port();
    let live = api.servers.now(&view, api.clock.now());
    let other = live.iter().find(|other| other.address.port() != port && !other.address.ip().is_loopback());
    let other = other.map(|other| format!("{} has {}", other.name, other.address.port()));
    let advice = "use the same port on all servers, because the Service kubernetes has only one port";
    warnings.report(
        "port",
        other.map(|other| format!("--listen has the port {port} here, and {other}: {advice}")),
    );

    if pending.changes.is_empty() {
        let advertised = api.servers.current().address;
        let now =
            LastStart { given: pending.given.clone(), cluster, advertised, ..pending.last_start.clone() };
        if now != pending.last_start || !pending.saved {
            let saved = now.save(&pending.data_dir);
            (pending.last_start, pending.saved) = (now, saved.is_ok());
            warnings
                .report("file", saved.err().map(|error| format!("failed to write settings.json: {error}")));
        }
    }
}

/// Stores the changed settings, and those that the cluster lacks.
async fn store_settings(api: &Api, pending: &mut Pending) -> Result<(), String> {
    let stored = settings::RECORD.reconcile(&api.replica, api.clock.now(), |cluster| {
        for (flag, value) in api.servers.settings() {
            cluster.entry(flag.clone()).or_insert_with(|| value.clone());
        }
        cluster.extend(pending.changes.clone());
    });
    stored.await.map_err(|status| status.message)?;
    for (flag, value) in std::mem::take(&mut pending.changes) {
        tracing::info!(
            flag,
            value,
            "changed a setting of the cluster; other servers apply it when they restart"
        );
    }
    Ok(())
}

/// The present warning of each topic, so that it is logged once and not every second.
#[derive(Default)]
struct Warnings(BTreeMap<&'static str, Option<String>>);

impl Warnings {
    fn report(&mut self, topic: &'static str, warning: Option<String>) {
        if self.0.insert(topic, warning.clone()).flatten() != warning
            && let Some(warning) = warning
        {
            tracing::warn!("{warning}");
        }
    }
}
