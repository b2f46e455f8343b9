//! Keeps pods on the bridge while the host's firewall needs that. The rules are read when they change, and never for a
//! pod's start.
//!
//! A firewall may be loaded after pods have started. Those pods then join the bridge, and keep their connections. No pod
//! leaves it, because a rule that is gone may return with the next reload.

use std::time::Duration;

use litek8s_client::{Client, NodeStatusPart};
use litek8s_firewall::{ThisHost, is_own_table, legacy_rules};
use litek8s_kernel::{Netns, link_mentions};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::Pods;
use crate::firewall_watch::FirewallWatch;
use crate::pods::BRIDGE;
use crate::pods::bridge_rules::{BridgeNeed, legacy_mentions};
use crate::pods::protocol::Failure;

/// The least time between two readings.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// The longest time between two readings. The watch does not report the elements of sets.
const MAX_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// What the firewall needs now.
pub(super) async fn read() -> BridgeNeed {
    let read = spawn_blocking(|| {
        let mut mentions = link_mentions(&Netns::current()?, is_own_table, BRIDGE)?;
        for (program, saved) in legacy_rules(&ThisHost::default())? {
            mentions.extend(legacy_mentions(&program, &saved));
        }
        anyhow::Ok(BridgeNeed::of(mentions))
    });
    read.await.map_err(Into::into).flatten().unwrap_or_else(|error| BridgeNeed::Unknown(format!("{error:#}")))
}

/// Never returns. `watch` must be older than the reading that `pods` has.
pub(super) async fn follow(client: &Client, pods: &Mutex<Pods>, mut watch: FirewallWatch) {
    let mut need = pods.lock().await.bridge_need.clone();
    loop {
        let moved = pods.lock().await.follow_firewall(need.clone()).await;
        if let Err(error) = &moved {
            tracing::warn!(%error, retry = true, "failed to move pods to the bridge that the firewall names, retrying");
        }
        let conditions = vec![need.condition()];
        client.node_status().set("pod-links", NodeStatusPart { conditions, ..NodeStatusPart::default() });
        let has_failed = moved.is_err() || matches!(need, BridgeNeed::Unknown(_));
        sleep(MIN_INTERVAL).await;
        let _ = timeout(if has_failed { RETRY_INTERVAL } else { MAX_INTERVAL }, watch.changed()).await;
        need = read().await;
    }
}

impl Pods {
    async fn follow_firewall(&mut self, need: BridgeNeed) -> Result<(), Failure> {
        self.bridge_need = need;
        let BridgeNeed::Rule(rule) = &self.bridge_need else { return Ok(()) };
        if !self.cables.announce_joining() {
            return Ok(());
        }
        tracing::info!(rule.table, rule.chain, "a firewall rule names the bridge, moving the pods to it");
        // On the bridge, a pod could address its neighbours directly until the bridge's guard knows it.
        self.publish();
        self.policy.await_attachments().await;
        let mut result = Ok(());
        for pod in self.stored.book.pods() {
            result = result.and(self.cables.join_bridge(pod).await);
        }
        self.publish();
        Ok(result?)
    }
}
