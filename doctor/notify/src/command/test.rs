//! `litek8s notify test`: asks the leader to send a test message, and waits for the results in the status.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use litek8s_daemon::outln;
use serde_json::json;
use tokio::time::Instant;

use crate::object::{ANNOTATION_TEST, Format, NAME, Notification};
use crate::status::{Delivery, Status, Test};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, clap::Args)]
pub(super) struct Wait {
    /// How long to wait for the result of the test
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = litek8s_daemon::duration::seconds::<u16>)]
    timeout: u16,
}

impl Wait {
    /// Tests one receiver, or all of them.
    pub(super) async fn test(&self, client: &Client, only: Option<&str>) -> Result<()> {
        let request = ask(client, only).await?;
        let deadline = Instant::now() + Duration::from_secs(self.timeout.into());
        let mut shown = Vec::new();
        loop {
            let status = Status::of(&super::get(client).await?);
            let has_begun = status.test_request.as_ref() == Some(&request);
            let tested = Vec::from_iter(status.receivers.iter().filter(|it| has_begun && it.test.is_some()));
            for delivery in tested.iter().filter(|delivery| delivery.test != Some(Test::Pending)) {
                if !shown.contains(&delivery.name) {
                    outln!("{}: {}", delivery.name, result(delivery));
                    shown.push(delivery.name.clone());
                }
            }
            if has_begun && tested.iter().all(|delivery| shown.contains(&delivery.name)) {
                ensure!(!tested.is_empty(), "there is no receiver: add one with `litek8s notify add`");
                let has_failed = tested.iter().any(|delivery| delivery.test == Some(Test::Failed));
                ensure!(
                    !has_failed,
                    "the test failed; to change a URL or token, run `litek8s notify add` again"
                );
                return Ok(());
            }
            if Instant::now() >= deadline {
                ensure!(
                    !has_begun,
                    "the test has not finished; `litek8s notify status` will show its result"
                );
                bail!(
                    "the cluster has not started this test; check with `litek8s server list` that it has a leader \
                     of version 0.4.0 or later"
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Sets the annotation to a new value, and returns that.
async fn ask(client: &Client, only: Option<&str>) -> Result<String> {
    super::get(client).await?;
    let request = format!("{} {}", Timestamp::now(), only.unwrap_or_default()).trim_end().to_owned();
    let patch = Patch::Merge(json!({"metadata": {"annotations": {ANNOTATION_TEST: request}}}));
    let patched = Api::<Notification>::all(client.clone()).patch(NAME, &PatchParams::default(), &patch).await;
    patched.context("failed to request a test")?;
    Ok(request)
}

fn result(delivery: &Delivery) -> &str {
    match (delivery.test == Some(Test::Delivered), delivery.format == Format::Heartbeat) {
        (true, true) => "the URL accepted a heartbeat",
        (true, false) => "the receiver accepted the test message",
        (false, _) => delivery.error.as_deref().unwrap_or("the test failed, but a later request succeeded"),
    }
}
