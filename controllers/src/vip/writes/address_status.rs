//! Writes the successors of VipAddresses, and their conditions while their nodes cannot. No VIP waits for these writes,
//! so a round makes only a few of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use litek8s_crds::{VipAddress, names};
use serde_json::{Value, json};

use crate::runtime::outage::Outage;
use crate::runtime::{Verdict, brief, condition};
use crate::vip::placement::decision::{Plan, StatusChanges};

/// How many VipAddresses one round writes.
const MAX_WRITES: usize = 64;
/// The time between two writes of one VipAddress: the watch may lag, and an agent may contradict.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// How long no successors are written after the API has dropped the field.
const PRUNED_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct StatusWriter {
    client: Client,
    manager: String,
    /// The writes of the last [`WRITE_INTERVAL`], by UID.
    written: BTreeMap<String, Instant>,
    /// When a definition of an earlier release last pruned `status.successors`.
    pruned: Option<Instant>,
}

impl StatusWriter {
    pub(crate) fn new(client: Client, manager: String) -> Self {
        Self { client, manager, written: BTreeMap::new(), pruned: None }
    }

    /// Returns how many writes failed, and the time until the next round if changes may be left.
    pub(crate) async fn write(
        &mut self,
        mut changes: StatusChanges,
        addresses: &[Arc<VipAddress>],
        now: Timestamp,
    ) -> (usize, Option<Duration>) {
        self.written.retain(|_, written| written.elapsed() < WRITE_INTERVAL);
        if self.pruned.is_some_and(|pruned| pruned.elapsed() < PRUNED_INTERVAL) {
            changes.successors.clear();
        }
        if changes == StatusChanges::default() {
            return (0, None);
        }
        let (mut uids, mut writes, mut has_rest) = (Vec::new(), Vec::new(), false);
        for address in addresses {
            let uid = address.metadata.uid.as_deref().unwrap_or_default();
            let Some(status) = status(&changes, uid, address, now) else { continue };
            if writes.len() < MAX_WRITES && !self.written.contains_key(uid) {
                writes.push(self.patch(address, status));
                uids.push(uid.to_owned());
            } else {
                has_rest = true;
            }
        }
        let results = join_all(writes).await;
        let (mut failed, mut is_pruned) = (0, false);
        for (uid, result) in uids.into_iter().zip(results) {
            match result {
                Ok(stored) => {
                    let wanted = changes.successors.get(&uid);
                    is_pruned |= wanted.is_some_and(|wanted| *wanted != stored.successors());
                }
                // The object has changed: the watch will report it.
                Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => {}
                Err(error) => {
                    if failed == 0 {
                        tracing::warn!(
                            error = brief(&error),
                            retry = true,
                            "failed to write the status of a VipAddress, retrying"
                        );
                    }
                    failed += 1;
                }
            }
            self.written.insert(uid, Instant::now());
        }
        if is_pruned && self.pruned.replace(Instant::now()).is_none() {
            tracing::warn!(
                "failed to store the standby nodes of VIPs, so VIPs cannot fail over without an API \
                 server: apply crds/manifests"
            );
        }
        (failed, (has_rest || failed > 0).then_some(WRITE_INTERVAL))
    }

    /// Patches the cached version only, so that a newer report of the agent is never overwritten.
    async fn patch(&self, address: &VipAddress, status: Value) -> kube::Result<VipAddress> {
        let api =
            Api::<VipAddress>::namespaced(self.client.clone(), &address.namespace().unwrap_or_default());
        let parameters = PatchParams { field_manager: Some(self.manager.clone()), ..PatchParams::default() };
        let body = json!({"metadata": {"resourceVersion": address.resource_version()}, "status": status});
        api.patch_status(&address.name_any(), &parameters, &Patch::Merge(&body)).await
    }
}

impl Plan {
    /// The merge patch that this plan makes to the status of a VipAddress, if any.
    pub fn status_patch(&self, address: &VipAddress, now: Timestamp) -> Option<Value> {
        status(&self.statuses, address.metadata.uid.as_deref()?, address, now)
    }
}

/// The merge patch of a status; `None` if it is right.
fn status(changes: &StatusChanges, uid: &str, address: &VipAddress, now: Timestamp) -> Option<Value> {
    let mut status = Value::Null;
    if let Some(successors) = changes.successors.get(uid) {
        status["successors"] = json!(successors);
        if changes.lost_advertisers.contains(uid) {
            status["lostAdvertisers"] = json!(address.lost_advertisers().saturating_add(1));
        }
    }
    if let Some(&outage) = changes.outages.get(uid) {
        status["conditions"] = json!(conditions(address, outage, now));
    }
    status.is_object().then_some(status)
}

/// The conditions with the outage in place of those that claim that the VIP answers. `Programmed` stays, because the
/// neighbours probe only programmed VIPs.
fn conditions(address: &VipAddress, outage: Outage, now: Timestamp) -> Vec<Condition> {
    let verdict = Verdict::new(false, outage.reason(), outage.describe(&address.spec.node));
    let before = address.status.as_ref().map(|status| status.conditions.as_slice()).unwrap_or_default();
    let replace = |old: &Condition| match old.type_.as_str() {
        names::CONDITION_READY | names::CONDITION_ANNOUNCED => {
            condition(&old.type_, &verdict, address.metadata.generation, before, now)
        }
        _ => old.clone(),
    };
    before.iter().map(replace).collect()
}
