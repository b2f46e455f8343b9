//! Gathers the [`Evidence`] about held addresses from the kernel and the API. It decides nothing.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use anyhow::Context as _;
use k8s_openapi::api::core::v1::Pod;
use litek8s_client::Client;
use litek8s_kernel::{Echo, Netns, TableWriter};
use litek8s_nft::{Datum, Family};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::local::{LocalPod, pods_of_node};
use super::ruleset;
use super::starting::Evidence;

/// The table is read this often while a pod starts.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The pause before the API is asked about the same addresses again.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const ECHO_TIMEOUT: Duration = Duration::from_millis(200);
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs one inquiry at a time, in a task, so that a slow API delays no rule.
#[derive(Default)]
pub(super) struct Inquiries {
    running: Option<AbortOnDropHandle<Evidence>>,
    /// What the last one was about.
    asked: BTreeSet<IpAddr>,
}

impl Inquiries {
    /// Returns after the table has held an address that is not `identified`. Cancel-safe.
    pub(super) async fn next(
        &mut self,
        client: &Client,
        identified: &BTreeSet<IpAddr>,
        clients: BTreeSet<IpAddr>,
    ) -> Evidence {
        let running = match &mut self.running {
            Some(running) => running,
            None => {
                let (held, client) = (await_held(identified, &self.asked).await, client.clone());
                self.asked.clone_from(&held);
                self.running.insert(AbortOnDropHandle::new(tokio::spawn(async move {
                    inquire(&client, held, &clients).await.unwrap_or_else(|error| {
                        tracing::warn!(
                            error = format!("{error:#}"),
                            "failed to identify a new pod, retrying"
                        );
                        Evidence::default()
                    })
                })))
            }
        };
        let evidence = running.await.unwrap_or_default();
        self.running = None;
        evidence
    }
}

async fn await_held(identified: &BTreeSet<IpAddr>, asked: &BTreeSet<IpAddr>) -> BTreeSet<IpAddr> {
    let retry = Instant::now() + RETRY_INTERVAL;
    let mut table = None;
    loop {
        sleep(POLL_INTERVAL).await;
        // A table that cannot be read cannot be written either, which is reported.
        let Ok((opened, held)) = read_held(table.take()).await else { continue };
        table = Some(opened);
        let held = &held - identified;
        if !held.is_subset(asked) || (!asked.is_empty() && Instant::now() >= retry) {
            return held;
        }
    }
}

async fn read_held(table: Option<TableWriter>) -> anyhow::Result<(TableWriter, BTreeSet<IpAddr>)> {
    let namespace = Netns::current()?;
    spawn_blocking(move || {
        let mut table = table.map_or_else(|| TableWriter::open(&namespace, ruleset::TABLE), Ok)?;
        let mut held = BTreeSet::new();
        for family in Family::ALL {
            for key in table.elements(&ruleset::held(family))?.keys() {
                if let Some(Datum::Addresses(address, _)) = key.first() {
                    held.insert(*address);
                }
            }
        }
        Ok((table, held))
    })
    .await?
}

async fn inquire(
    client: &Client,
    held: BTreeSet<IpAddr>,
    clients: &BTreeSet<IpAddr>,
) -> anyhow::Result<Evidence> {
    let answering = if held.is_empty() { BTreeSet::new() } else { answering(&held | clients).await? };
    if held.is_disjoint(&answering) {
        return Ok(Evidence::default());
    }
    let listed =
        timeout(LIST_TIMEOUT, litek8s_client::list::<Pod>(&client.kube(), pods_of_node(client))).await;
    let pods = listed.context("the API does not answer")??.iter().filter_map(LocalPod::of).collect();
    Ok(Evidence { held, answering, pods })
}

async fn answering(all: BTreeSet<IpAddr>) -> anyhow::Result<BTreeSet<IpAddr>> {
    let mut answering = BTreeSet::new();
    for family in BTreeSet::from_iter(all.iter().copied().map(Family::of)) {
        let echo = Echo::open(&Netns::current()?, "", family.everywhere().addr())?;
        let mut asked = all.clone();
        asked.retain(|address| Family::of(*address) == family && echo.ask(*address, 0, 0).is_ok());
        let deadline = Instant::now() + ECHO_TIMEOUT;
        while !asked.is_empty() && Instant::now() < deadline {
            let Ok(reply) = tokio::time::timeout_at(deadline, echo.answered()).await else { break };
            answering.extend(asked.take(&reply?.0));
        }
    }
    Ok(answering)
}
