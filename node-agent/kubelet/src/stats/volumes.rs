//! The statistics of volumes, as entries of the summary and as the kubelet's `kubelet_volume_stats_*`.
//!
//! # Metrics: The kubelet port
//!
//! - `kubelet_volume_stats_capacity_bytes`, `kubelet_volume_stats_available_bytes`,
//!   `kubelet_volume_stats_used_bytes`, `kubelet_volume_stats_inodes`, `kubelet_volume_stats_inodes_free`,
//!   `kubelet_volume_stats_inodes_used`, `kubelet_volume_stats_health_status_abnormal`: The file system of each PVC.
//!   For a `local-path` volume, the bytes are those of the volume and its PVC, unless its disk has less left than the
//!   PVC, or has less than 15 % free and is fuller than the PVC. They are absent until the volume has been measured, unless
//!   its disk has less than 15 % free.

use std::collections::BTreeMap;

use futures::future::join_all;
use serde_json::{Value, json};

use crate::exposition::{Exposition, Labels};
use crate::host::Host;
use crate::pod::{has_claim_or_csi_volume, namespace, uid};
use crate::volumes::{Amounts, VolumeStats};

/// A metric's name after its prefix, and its value.
type Metric = (&'static str, fn(&VolumeStats) -> Option<u64>);

const METRICS: [Metric; 7] = [
    ("capacity_bytes", |volume| Some(volume.bytes?.total)),
    ("available_bytes", |volume| Some(volume.bytes?.available)),
    ("used_bytes", |volume| Some(volume.bytes?.used)),
    ("inodes", |volume| Some(volume.inodes?.total)),
    ("inodes_free", |volume| Some(volume.inodes?.available)),
    ("inodes_used", |volume| Some(volume.inodes?.used)),
    ("health_status_abnormal", |volume| volume.abnormal.map(u64::from)),
];

/// An item of the list `volume` in the summary.
pub(super) fn entry(volume: &VolumeStats, namespace: &str, time: &str) -> Value {
    let mut entry = json!({"time": time, "name": volume.name});
    for (amounts, keys) in [
        (volume.bytes, ["capacityBytes", "usedBytes", "availableBytes"]),
        (volume.inodes, ["inodes", "inodesUsed", "inodesFree"]),
    ] {
        let Some(Amounts { total, used, available }) = amounts else { continue };
        keys.into_iter().zip([total, used, available]).for_each(|(key, amount)| entry[key] = json!(amount));
    }
    if let Some(claim) = &volume.claim {
        entry["pvcRef"] = json!({"name": claim, "namespace": namespace});
    }
    if let Some(abnormal) = volume.abnormal {
        entry["volumeHealthStats"] = json!({"abnormal": abnormal});
    }
    entry
}

/// The namespace and the volumes of each pod, by its UID.
#[derive(Default)]
pub(crate) struct VolumeSample(BTreeMap<String, (String, Vec<VolumeStats>)>);

impl VolumeSample {
    pub(crate) async fn take(host: &Host) -> Self {
        let mut views = host.table.all();
        views.retain(|view| view.sandbox.is_some() && has_claim_or_csi_volume(&view.pod));
        let pods = views.into_iter().map(|view| async move {
            let mut volumes = view.volumes.stats(&view.pod).await;
            for volume in volumes.iter_mut().filter(|volume| volume.is_local_path) {
                let claim = volume.claim.as_ref().map(|claim| format!("{}/{claim}", namespace(&view.pod)));
                let fill = claim.and_then(|claim| host.claim_fills.borrow().get(&claim).copied());
                volume.bytes = volume.bytes.and_then(|disk| super::fill::shown(fill, disk));
            }
            (uid(&view.pod).to_owned(), (namespace(&view.pod).to_owned(), volumes))
        });
        Self(join_all(pods).await.into_iter().collect())
    }

    /// The list `volume` of a pod in the summary.
    pub(super) fn of_pod(&self, uid: &str, time: &str) -> Vec<Value> {
        let Some((namespace, volumes)) = self.0.get(uid) else { return Vec::new() };
        volumes.iter().map(|volume| entry(volume, namespace, time)).collect()
    }

    /// One series for each claim, however many pods have it.
    pub(crate) fn write(&self, out: &mut Exposition) {
        let claims = self.0.values().flat_map(|(namespace, volumes)| {
            volumes.iter().filter_map(move |volume| {
                let claim = volume.claim.as_deref()?;
                Some((
                    Labels::of(&[("namespace", namespace.as_str()), ("persistentvolumeclaim", claim)]),
                    volume,
                ))
            })
        });
        let claims: BTreeMap<_, _> = claims.collect();
        for (metric, value) in METRICS {
            let series = claims.iter().filter_map(|(labels, volume)| Some((labels, value(volume)?)));
            out.family(&format!("kubelet_volume_stats_{metric}"), series);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_of_two_pods_has_one_series_and_only_what_was_measured() {
        let bytes = Some(Amounts { total: 9, used: 3, available: 5 });
        let inline = VolumeStats { name: "v".into(), bytes, ..VolumeStats::default() };
        let volumes = vec![VolumeStats { claim: Some("data".into()), ..inline.clone() }, inline];
        let sample =
            VolumeSample(["a", "b"].map(|uid| (uid.to_owned(), ("ns".to_owned(), volumes.clone()))).into());
        let mut out = Exposition::default();
        sample.write(&mut out);
        let text = out.finish();
        assert_eq!(text.lines().count(), 6, "{text}");
        assert!(
            text.ends_with("stats_used_bytes{namespace=\"ns\",persistentvolumeclaim=\"data\"} 3\n"),
            "{text}"
        );
        let expected = json!({"time": "t", "name": "v", "capacityBytes": 9, "usedBytes": 3, "availableBytes": 5,
            "pvcRef": {"name": "data", "namespace": "ns"}});
        assert_eq!(sample.of_pod("a", "t")[0], expected);
    }
}
