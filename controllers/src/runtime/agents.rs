//! Watches the agents' Leases, and remembers when each was seen to be renewed.

use std::sync::{Arc, Mutex};

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use litek8s_client::Selector;

use super::liveness::{Heard, LeaseFact};
use super::{Cache, Change, Watches, lock};

/// The Leases in the agents' namespace.
pub(crate) struct AgentLeases {
    pub(crate) cache: Cache<Lease>,
    heard: Arc<Mutex<Heard>>,
}

impl AgentLeases {
    /// Subscribes. `handler` is also told whether the change is more than a timely renewal, as [`Heard::hear`] says.
    pub(crate) fn subscribe(
        watches: &Watches,
        namespace: &str,
        handler: impl Fn(&Change<'_, Lease>, bool) + Send + Sync + 'static,
    ) -> Self {
        let heard = Arc::new(Mutex::new(Heard::default()));
        let shared = heard.clone();
        let cache = watches.subscribe::<Lease>(Selector::namespace(namespace), move |change| {
            let (mut heard, now) = (lock(&shared), Timestamp::now());
            let mut is_news = false;
            match change {
                Change::Applied { new, .. } => is_news = heard.hear(new, now),
                Change::Deleted(lease) => heard.forget(lease),
                Change::Relisting | Change::Listed => heard.restart(now),
            }
            handler(change, is_news);
        });
        Self { cache, heard }
    }

    /// The current record of every agent.
    pub(crate) fn facts(&self) -> Vec<LeaseFact> {
        lock(&self.heard).facts()
    }
}
