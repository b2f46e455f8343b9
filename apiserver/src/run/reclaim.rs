//! Frees what a server holds for objects that are gone: old events of the history, their cached encodings, unused
//! indices, and the series of metrics that name them. Each server does so on its own, and never writes for it.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use litek8s_store::{GroupResource, Revision, View};
use serde::Deserialize;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::api::Api;
use crate::{flow_control, watch_cache};

/// The age from which events may be dropped: the interval of etcd's compaction in Kubernetes, and the time for which a
/// list can be continued.
const HISTORY_AGE: Duration = Duration::from_secs(300);
const INTERVAL: Duration = Duration::from_secs(60);
/// How long after the change of a definition its series are removed. Its last requests are still being counted.
const SERIES_DELAY: Duration = Duration::from_secs(1);

/// Runs until `stop`.
pub(super) async fn run(api: Arc<Api>, stop: CancellationToken) {
    let periodically = async {
        let mut ages = Ages::default();
        loop {
            if let Some(revision) = ages.record(Instant::now(), api.replica.view().revision()) {
                api.replica.expire_history(revision).await;
            }
            let served: BTreeSet<_> =
                api.registry.table().resources().map(|served| served.key.clone()).collect();
            api.replica.forget_resources_except(&served);
            api.registry.table().resources().for_each(|served| served.remove_unused_indices());
            watch_cache::remove_freed();
            remove_series(&api);
            sleep(INTERVAL).await;
        }
    };
    let after_definitions = async {
        let mut changes = api.registry.changes();
        while changes.changed().await.is_ok() {
            sleep(SERIES_DELAY).await;
            remove_series(&api);
            // This replaces the merged documents, which hold the schemas of deleted definitions.
            drop(api.documents());
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = periodically => {}
        () = after_definitions => {}
    }
}

/// When the store was at which revision, oldest first. Events carry no time.
#[derive(Default)]
struct Ages(VecDeque<(Instant, Revision)>);

impl Ages {
    /// Returns the newest revision that has reached [`HISTORY_AGE`] since the last call.
    fn record(&mut self, now: Instant, revision: Revision) -> Option<Revision> {
        self.0.push_back((now, revision));
        let old = self.0.partition_point(|(at, _)| now.duration_since(*at) >= HISTORY_AGE);
        self.0.drain(..old).next_back().map(|(_, revision)| revision)
    }
}

/// Removes the series of resources, webhooks, FlowSchemas and priority levels that no longer exist.
fn remove_series(api: &Api) {
    let (table, view) = (api.registry.table(), api.replica.view());
    api.metrics.retain_resources(|group, version, plural| table.get(group, version, plural).is_some());
    api.metrics.admission().retain_webhooks(&webhook_names(&view));
    let names = |resource: GroupResource| {
        view.list(&resource, None).map(|object| &*object.key.name).collect::<BTreeSet<_>>()
    };
    api.metrics.flows().retain(&names(flow_control::schemas()), &names(flow_control::levels()));
}

fn webhook_names(view: &View) -> BTreeSet<String> {
    #[derive(Deserialize)]
    struct Configuration {
        webhooks: Vec<Webhook>,
    }
    #[derive(Deserialize)]
    struct Webhook {
        name: String,
    }
    ["mutatingwebhookconfigurations", "validatingwebhookconfigurations"]
        .into_iter()
        .flat_map(|plural| view.list(&GroupResource::new("admissionregistration.k8s.io", plural), None))
        .filter_map(|object| serde_json::from_slice::<Configuration>(&object.json).ok())
        .flat_map(|configuration| configuration.webhooks)
        .map(|webhook| webhook.name)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_expires_after_five_minutes_and_no_sooner() {
        let (mut ages, start) = (Ages::default(), Instant::now());
        let mut at = |second: u64| ages.record(start + Duration::from_secs(second), 1000 + second);
        assert_eq!([0, 60, 120, 299].map(&mut at), [None; 4]);
        assert_eq!([300, 301, 360].map(&mut at), [Some(1000), None, Some(1060)]);
        // A server that was paused expires only what it had before.
        assert_eq!([9000, 9060].map(&mut at), [Some(1360), None]);
    }
}
