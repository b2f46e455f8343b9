//! The PVCs of the local volumes that this node's pods use, which are the only ones that it may read.
//!
//! # Reasons: Volumes
//!
//! - `VolumeOutgrown`: A local volume holds more than its PVC asks for.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::{Resource, ResourceExt};
use litek8s_client::{EventType, Selector, Subscription};
use litek8s_command::output::describe_size;
use litek8s_podspec::quantity::units;
use litek8s_protocol::local_path::NODE;

use super::INTERVAL;
use crate::host::Host;
use crate::machine::unsigned;
use crate::table::PodView;
use crate::volumes::Fill;

/// By the name of the volume.
#[derive(Default)]
pub(super) struct Claims(BTreeMap<String, Claim>);

struct Claim {
    subscription: Subscription<PersistentVolumeClaim>,
    /// The capacity that an Event has said the volume exceeds, for as long as it does.
    exceeded: Option<u64>,
}

impl Claim {
    /// With its capacity in bytes. `None` until it is listed.
    fn get(&self) -> Option<(Arc<PersistentVolumeClaim>, u64)> {
        let claim = self.subscription.objects().pop()?;
        let capacity = units(claim.status.as_ref()?.capacity.as_ref()?.get("storage")?);
        Some((claim, unsigned(capacity)))
    }
}

impl Claims {
    /// Watches the claims that pods use now, and no others.
    pub(super) async fn follow(&mut self, host: &Host) {
        let views = host.table.all();
        // A pod may be writing its saved objects to a slow disk.
        let all = tokio::time::timeout(INTERVAL, join_all(views.iter().map(|view| selectors(view))));
        let Ok(all) = all.await else { return };
        let wanted: BTreeMap<String, Selector> = all.into_iter().flatten().collect();
        self.0.retain(|volume, _| wanted.contains_key(volume));
        for (volume, selector) in wanted {
            let watch = || Claim { subscription: host.client.watch(selector), exceeded: None };
            self.0.entry(volume).or_insert_with(watch);
        }
    }

    /// In bytes.
    pub(super) fn capacity(&self, volume: &str) -> Option<u64> {
        Some(self.0.get(volume)?.get()?.1)
    }

    /// Passes what each volume has `used` on to the metrics, and records an Event for one that has outgrown its claim.
    pub(super) fn report(&mut self, host: &Host, used: impl Fn(&str) -> Option<u64>) {
        let mut fills = BTreeMap::new();
        for (volume, watched) in &mut self.0 {
            let Some(((claim, capacity), used)) = watched.get().zip(used(volume)) else { continue };
            let before = std::mem::replace(&mut watched.exceeded, (used > capacity).then_some(capacity));
            if watched.exceeded.is_some() && watched.exceeded != before {
                let message = format!(
                    "the volume holds {}, but the PVC asks for only {}: raise its \
                     spec.resources.requests.storage, or delete files",
                    describe_size(used),
                    describe_size(capacity)
                );
                let about = claim.object_ref(&());
                host.client.recorder().record(about, EventType::Warning, "VolumeOutgrown", message);
            }
            let name = format!("{}/{}", claim.namespace().unwrap_or_default(), claim.name_any());
            fills.insert(name, Fill { used, capacity });
        }
        host.claim_fills.send_replace(fills);
    }
}

/// The `local-path` volumes of a pod, each with what selects its claim.
async fn selectors(view: &PodView) -> Vec<(String, Selector)> {
    let volumes = view.volumes.objects().persistent_volumes().await;
    let local = volumes.values().filter(|volume| volume.annotations().contains_key(NODE));
    Vec::from_iter(local.filter_map(|volume| {
        let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
        let selector = Selector::named(claim.name.as_ref()?).in_namespace(claim.namespace.as_ref()?);
        Some((volume.name_any(), selector))
    }))
}
