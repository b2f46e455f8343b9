//! Asks the server to make a standby the volume, and follows what becomes of that. The server does the work, so a failover
//! goes on if the command ends.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::core::v1::PersistentVolume;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use litek8s_protocol::local_path::standby::{REQUEST, Request, State, Status};
use litek8s_protocol::local_path::{NODE, transfer};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::progress::Meter;
use crate::repository::jobs::retry;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a request may wait for the server to take it up. A server of 0.4.0 never does.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// How far a request is.
#[derive(Debug, PartialEq, Eq)]
enum Progress {
    Requested,
    /// No new pod gets the volumes.
    Held,
    Done,
    /// With the server's explanation.
    Failed(String),
}

/// A handover or a failover of the volumes that share a pod.
pub(crate) struct Takeover<'a> {
    pub(crate) client: &'a Client,
    /// The PersistentVolumes' names. The first one carries the request.
    pub(crate) volumes: Vec<&'a str>,
    pub(crate) request: Request,
}

impl Takeover<'_> {
    /// The request names the standby's node, so it does nothing if the standby has taken over in the meantime.
    pub(crate) async fn ask(&self) -> Result<()> {
        if self.progress().await? == Progress::Done {
            return Ok(());
        }
        self.write(Some(serde_json::to_string(&self.request)?)).await
    }

    /// The server then takes a handover back, unless that has finished.
    pub(crate) async fn withdraw(&self) -> Result<()> {
        self.write(None).await
    }

    /// Waits until new pods are kept from the volumes. `false` if the standbys are the volumes already.
    pub(crate) async fn wait_until_held(&self) -> Result<bool> {
        Ok(self.wait_for(&[Progress::Held, Progress::Done]).await? == Progress::Held)
    }

    /// Waits until the standbys are the volumes.
    pub(crate) async fn wait(&self) -> Result<()> {
        self.wait_for(&[Progress::Done]).await.map(drop)
    }

    async fn wait_for(&self, goals: &[Progress]) -> Result<Progress> {
        let (node, deadline, mut meter) = (&self.request.node, Instant::now() + START_TIMEOUT, Meter::new());
        loop {
            match retry(|| self.progress()).await? {
                Progress::Failed(cause) => bail!("the standby on {node} did not take over: {cause}"),
                progress if goals.contains(&progress) => return Ok(progress),
                Progress::Requested => ensure!(
                    Instant::now() < deadline,
                    "the server has not begun to switch to the standby on {node}: see `litek8s doctor`"
                ),
                Progress::Held | Progress::Done => {}
            }
            meter.show(&format!("waiting for the standby on {node} to take over"));
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn progress(&self) -> Result<Progress> {
        let mut volumes = Vec::new();
        for name in &self.volumes {
            let volume = Api::<PersistentVolume>::all(self.client.clone()).get(name).await;
            volumes.push(volume.with_context(|| format!("failed to read the volume {name}"))?);
        }
        Ok(progress(&volumes, &self.request))
    }

    async fn write(&self, request: Option<String>) -> Result<()> {
        let name = self.volumes.first().context("the standby has no volume")?;
        let patch = Patch::Merge(json!({"metadata": {"annotations": {REQUEST: request}}}));
        let volumes = Api::<PersistentVolume>::all(self.client.clone());
        let patched = volumes.patch(name, &PatchParams::default(), &patch).await;
        patched.map(drop).with_context(|| format!("failed to update the volume {name}"))
    }
}

/// The server switches the volumes one after the other, so one that has been switched promises the rest.
fn progress(volumes: &[PersistentVolume], request: &Request) -> Progress {
    let has = |volume: &PersistentVolume, key: &str| volume.annotations().contains_key(key);
    let is_switched = |volume: &PersistentVolume| volume.annotations().get(NODE) == Some(&request.node);
    let status = volumes.first().and_then(|it| Status::of(it.annotations())).unwrap_or_default();
    let is_switching = status.state == State::Switching;
    if volumes.iter().all(is_switched) {
        Progress::Done
    } else if volumes.iter().any(is_switched)
        || (is_switching && (request.is_failover || volumes.iter().all(|it| has(it, transfer::TARGET))))
    {
        Progress::Held
    } else if is_switching || volumes.iter().any(|it| has(it, REQUEST)) {
        Progress::Requested
    } else if status.failure.is_empty() {
        Progress::Failed(
            "the request was removed; see the PVC's events with `kubectl describe pvc`".to_owned(),
        )
    } else {
        Progress::Failed(status.failure)
    }
}

#[cfg(test)]
mod tests {
    use litek8s_protocol::local_path::standby::STATUS;
    use serde_json::from_value;

    use super::*;

    #[test]
    fn a_request_has_succeeded_only_when_every_volume_is_on_the_standbys_node() {
        let status = |state: &str, failure: &str| json!({"state": state, "failure": failure}).to_string();
        let (waiting, switched) = (json!({NODE: "a"}), json!({NODE: "b"}));
        let held = json!({NODE: "a", STATUS: status("Switching", ""), transfer::TARGET: "b:/s"});
        for (first, second, expected) in [
            (&json!({NODE: "a", REQUEST: "{}"}), &waiting, Progress::Requested),
            (&held, &waiting, Progress::Requested),
            (&held, &held, Progress::Held),
            (&switched, &waiting, Progress::Held),
            (&switched, &switched, Progress::Done),
            (
                &json!({NODE: "a", STATUS: status("Behind", "full")}),
                &waiting,
                Progress::Failed("full".to_owned()),
            ),
        ] {
            let volumes =
                [first, second].map(|it| from_value(json!({"metadata": {"annotations": it}})).unwrap());
            let request = Request { node: "b".to_owned(), is_failover: false };
            assert_eq!(progress(&volumes, &request), expected, "{first} {second}");
        }
    }
}
