//! What a candidate watches while another process holds the Lease: that Lease, and the agents' Leases, which show
//! whether the holder's node is lost. The controllers inherit the latter, so a new leader does not wait for a dead node
//! again.

use std::sync::Arc;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use litek8s_client::Selector;

use super::record::Seen;
use super::{NAME, PERIOD};
use crate::runtime::liveness::judge;
use crate::runtime::{AgentLeases, Cache, Change, Trigger, Watches};

pub(crate) struct Standby {
    namespace: String,
    leases: Cache<Lease>,
    agents: AgentLeases,
    trigger: Trigger,
}

impl Standby {
    /// `namespace` is that of the election's Lease, `agents` that of the agents' Leases. Usually one watch serves both.
    pub(crate) fn subscribe(watches: &Watches, namespace: &str, agents: &str) -> Self {
        let trigger = Trigger::default();
        let (for_lease, for_agents) = (trigger.clone(), trigger.clone());
        let leases = watches.subscribe::<Lease>(Selector::namespace(namespace), move |change| {
            if let Change::Applied { new: lease, .. } | Change::Deleted(lease) = change
                && lease.metadata.name.as_deref() == Some(NAME)
            {
                for_lease.fire();
            }
        });
        let agents = AgentLeases::subscribe(watches, agents, move |_, is_news| {
            if is_news {
                for_agents.fire();
            }
        });
        Self { namespace: namespace.to_owned(), leases, agents, trigger }
    }

    /// The election's Lease as the watch has it, once it is listed.
    pub(super) async fn lease(&self) -> Option<Arc<Lease>> {
        self.leases.synced().await;
        self.leases.get(&self.namespace, NAME)
    }

    /// Whether the node is dead, or its agent's Lease has expired.
    pub(super) fn is_lost(&self, node: &str) -> bool {
        judge(&self.agents.facts(), Timestamp::now()).0.contains_key(node)
    }

    /// Returns when the Lease is worth another look.
    pub(super) async fn changed(&self, seen: &Seen) {
        let wait = match seen.until_takeover(Instant::now()) {
            Some(Duration::ZERO) => {
                let now = Timestamp::now();
                let wake = judge(&self.agents.facts(), now).1;
                wake.and_then(|wake| Duration::try_from(wake.duration_since(now)).ok())
            }
            other => other,
        };
        let _ =
            tokio::time::timeout(wait.map_or(PERIOD, |wait| wait.min(PERIOD)), self.trigger.wait(None)).await;
    }
}
