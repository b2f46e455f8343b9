//! Before an upgrade from 0.4.0 or older, names what will behave differently under the defaults of 0.5.0, and how to keep
//! the present behaviour. It only reads. Delete this module when such an upgrade is no longer supported.

mod machines;
mod notice;
mod objects;
mod services;
#[cfg(test)]
mod tests;

use anyhow::{Context, Result};
use futures::future::join_all;
use k8s_openapi::api::core::v1::Service;
use litek8s_doctor::inspect::Snapshot;
use litek8s_doctor::{Diagnosis, Finding, Mode};
use serde_json::Value;

use crate::api::Api;
use crate::plan::{Plan, Situation};
use crate::release::is_before;
use crate::state::items;
use crate::survey::Survey;
use machines::Machine;
use notice::Notice;

/// The earliest version that has the new defaults.
const NEW_DEFAULTS: &str = "0.5.0-0";

/// Everything that the notices depend on.
struct Present<'a> {
    cluster: &'a Snapshot,
    /// With their `managedFields`, which tell who has chosen a node port. A snapshot drops those.
    services: &'a [Service],
    /// What this release's `doctor` finds.
    findings: &'a [Finding],
    /// What this release's VIP controller would decide, as in `litek8s vip explain -o json`.
    vips: &'a Value,
    /// The machines that this run upgrades.
    machines: &'a [Machine],
    /// Why something could not be read.
    unread: Vec<String>,
}

/// Whether replacing one version by another brings the new defaults.
fn brings_new_defaults(from: &str, to: &str) -> bool {
    is_before(from, NEW_DEFAULTS) && !is_before(to, NEW_DEFAULTS)
}

/// The text for the owner. It is empty if the plan has no such upgrade, or if nothing of this cluster is concerned.
/// The text also names what could not be read. That is not an error, so that a damaged cluster can still be upgraded.
/// It fails only if the upgrade would cut an SSH access.
pub(crate) async fn describe(
    survey: &Survey<'_>,
    situation: &Situation<'_>,
    plan: &Plan,
    api: Option<&Api>,
) -> Result<String> {
    let upgraded = plan.installs().filter_map(|install| {
        let facts = situation.facts[install.machine].as_ref().filter(|facts| !facts.services.is_empty())?;
        brings_new_defaults(&facts.version, &situation.release.version).then_some((install.machine, facts))
    });
    let upgraded = Vec::from_iter(upgraded);
    if upgraded.is_empty() {
        return Ok(String::new());
    }
    let mut unread = Vec::new();
    let tokens = match api {
        Some(api) => or_unread(machines::permanent_tokens(api).await, &mut unread),
        None => Vec::new(),
    };
    let asked =
        upgraded.iter().map(async |(index, facts)| Machine::read(survey.host(*index)?, facts, &tokens).await);
    let machines =
        join_all(asked).await.into_iter().filter_map(|read| or_unread(read.map(Some), &mut unread));
    let machines = Vec::from_iter(machines);
    machines::check_ssh(&machines)?;

    let (mut diagnosis, mut services, mut vips) = (None, Vec::new(), Value::Null);
    if let Some(api) = api {
        diagnosis = Some(Diagnosis::read(api.client(), Mode::ReadOnly).await);
        services = or_unread(read_services(api).await.context("the Services"), &mut unread);
        let predicted = litek8s_doctor::inspect::vip_explanation(api.client()).await;
        vips = or_unread(predicted.context("the VIPs"), &mut unread);
    }
    let (cluster, empty) = (diagnosis.as_ref().and_then(Diagnosis::cluster), Snapshot::default());
    unread.extend(cluster.is_none().then(|| "the cluster's objects: the API does not answer".to_owned()));
    let present = Present {
        cluster: cluster.unwrap_or(&empty),
        services: &services,
        findings: diagnosis.as_ref().map(Diagnosis::findings).unwrap_or_default(),
        vips: &vips,
        machines: &machines,
        unread,
    };
    Ok(notice::text(&notices(&present)))
}

fn or_unread<T: Default>(read: Result<T>, unread: &mut Vec<String>) -> T {
    read.map_err(|error| unread.push(format!("{error:#}"))).unwrap_or_default()
}

async fn read_services(api: &Api) -> Result<Vec<Service>> {
    let list = api.get("/api/v1/services").await?;
    Ok(items(&list["items"]).map(litek8s_codec::decode_value).collect::<Result<_, _>>()?)
}

/// The changes that concern this cluster, beginning with those that are most likely to cut off a client. Pure.
fn notices(present: &Present<'_>) -> Vec<Notice> {
    let all = [
        services::requested_addresses,
        services::node_ports,
        services::cluster_ips,
        services::external_ips,
        objects::devices,
        machines::firewalls,
        objects::other_ports,
        machines::api_vips,
        machines::forwarding,
        objects::shared_namespaces,
        machines::tokens,
        objects::cluster_snapshots,
        objects::same_disk,
        objects::unread,
    ];
    all.into_iter().map(|notice| notice(present)).filter(|notice| !notice.subjects.is_empty()).collect()
}
