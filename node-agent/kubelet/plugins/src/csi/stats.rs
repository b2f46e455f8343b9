//! `NodeGetVolumeStats`. A driver is called only when somebody asks, and a slow one delays no answer for long.
//!
//! # Reasons: Volumes
//!
//! - `VolumeConditionAbnormal`: The volume is reported as unhealthy.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use litek8s_client::{Client, EventType};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::csi::driver::Driver;
use crate::csi::messages::{Capability, StatsRequest, StatsResponse, Unit};
use crate::csi::request::Request;

/// For how long a result is used again.
const MAX_AGE: Duration = Duration::from_secs(10);
/// After this time the previous result is returned, and the call goes on.
const TIMEOUT: Duration = Duration::from_secs(2);

/// What a driver reports of a published volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeStats {
    /// The volume's name in its pod.
    pub name: String,
    /// The name of its claim; `None` for an inline volume.
    pub claim: Option<String>,
    /// Its space.
    pub bytes: Option<Usage>,
    /// Its inodes.
    pub inodes: Option<Usage>,
    /// Whether it is unhealthy; `None` unless the driver has `VOLUME_CONDITION`.
    pub abnormal: Option<bool>,
}

/// Amounts of one unit. What a driver leaves out is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The capacity.
    pub total: u64,
    /// What is taken.
    pub used: u64,
    /// What a pod can still take.
    pub available: u64,
}

#[derive(Default)]
struct Sample {
    stats: Option<VolumeStats>,
    taken: Option<Instant>,
    is_calling: bool,
}

/// The last statistics of one target. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct StatsCache(watch::Sender<Sample>);

impl StatsCache {
    pub(crate) async fn get(
        self,
        client: Client,
        driver: Arc<Driver>,
        request: Arc<Request>,
        staging: Option<PathBuf>,
    ) -> Option<VolumeStats> {
        let is_due = self.0.send_if_modified(|sample| {
            let is_due = !sample.is_calling && sample.taken.is_none_or(|taken| taken.elapsed() >= MAX_AGE);
            sample.is_calling |= is_due;
            is_due
        });
        if is_due {
            let cache = self.clone();
            let call = tokio::spawn(async move {
                let stats = fetch(&client, &driver, &request, staging).await;
                cache.0.send_replace(Sample { stats, taken: Some(Instant::now()), is_calling: false });
            });
            let _ = tokio::time::timeout(TIMEOUT, call).await;
        }
        self.0.borrow().stats.clone()
    }
}

async fn fetch(
    client: &Client,
    driver: &Driver,
    request: &Request,
    staging: Option<PathBuf>,
) -> Option<VolumeStats> {
    let message = StatsRequest {
        volume_id: request.id.handle.clone(),
        volume_path: request.target.display().to_string(),
        staging_target_path: staging.unwrap_or_default().display().to_string(),
    };
    let response = driver.stats(message).await;
    let response = response
        .inspect_err(
            |error| tracing::debug!(volume = %request.name, %error, "failed to get volume statistics"),
        )
        .ok()?;
    let condition =
        response.volume_condition.as_ref().filter(|_| driver.capabilities.has(Capability::VolumeCondition));
    if let Some(condition) = condition.filter(|condition| condition.abnormal) {
        let message = format!("Volume {}: {}", request.name_in_pod, condition.message);
        client.recorder().record(request.pod.clone(), EventType::Warning, "VolumeConditionAbnormal", message);
    }
    Some(VolumeStats {
        name: request.name_in_pod.clone(),
        claim: request.claim.as_ref().and_then(|claim| claim.name.clone()),
        bytes: usage(&response, Unit::Bytes),
        inodes: usage(&response, Unit::Inodes),
        abnormal: condition.map(|condition| condition.abnormal),
    })
}

/// `None` also if an amount is negative.
fn usage(response: &StatsResponse, unit: Unit) -> Option<Usage> {
    let usage = response.usage.iter().find(|usage| usage.unit == unit as i32)?;
    let [total, used, available] =
        [usage.total, usage.used, usage.available].map(|amount| u64::try_from(amount).ok());
    Some(Usage { total: total?, used: used?, available: available? })
}
