//! Reads a [`Summary`] from a pod's JSON, skipping all other fields. A null counts as a missing value.

use std::collections::BTreeMap;
use std::net::IpAddr;

use jiff::Timestamp;
use litek8s_protocol::failover::ANNOTATION_SINGLE_INSTANCE;
use litek8s_protocol::failover::ANNOTATION_STAND_IN_FOR;
use litek8s_store::Object;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value};

use super::{Container, JobDetails, NamedPort, Phase, PodCondition, Summary};
use crate::failover::{REASON_NODE_CUT_OFF, REASON_NODE_DEAD};
use crate::kind::Kind;
use crate::placement;
use crate::taint_eviction::TARGET;

const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

type List<T> = Option<Vec<Option<T>>>;

fn items<T>(list: &List<T>) -> impl Iterator<Item = &T> {
    list.iter().flatten().flatten()
}

fn text(text: &Option<String>) -> String {
    text.clone().unwrap_or_default()
}

fn time(text: &Option<String>) -> Option<Timestamp> {
    text.as_ref()?.parse().ok()
}

#[derive(Deserialize, Default)]
struct Pod {
    metadata: Metadata,
    spec: Option<Spec>,
    status: Option<Status>,
}

#[derive(Deserialize, Default)]
struct Metadata {
    annotations: Option<BTreeMap<String, Option<String>>>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase")]
struct Spec {
    node_name: Option<String>,
    affinity: Option<Map<String, Value>>,
    hostname: Option<String>,
    subdomain: Option<String>,
    containers: List<ContainerSpec>,
    init_containers: List<ContainerSpec>,
    volumes: List<Volume>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ContainerSpec {
    ports: List<Port>,
    restart_policy: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Port {
    name: Option<String>,
    container_port: Option<i64>,
    protocol: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Volume {
    name: Option<String>,
    persistent_volume_claim: Option<ClaimSource>,
    ephemeral: Option<IgnoredAny>,
    empty_dir: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClaimSource {
    claim_name: Option<String>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase")]
struct Status {
    phase: Option<Phase>,
    reason: Option<IgnoredAny>,
    conditions: List<Condition>,
    #[serde(rename = "podIP")]
    pod_ip: Option<String>,
    #[serde(rename = "podIPs")]
    pod_ips: List<PodIp>,
    container_statuses: List<ContainerStatus>,
    init_container_statuses: List<ContainerStatus>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Condition {
    #[serde(rename = "type")]
    ty: Option<String>,
    status: Option<String>,
    reason: Option<String>,
    last_transition_time: Option<String>,
}

#[derive(Deserialize)]
struct PodIp {
    ip: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ContainerStatus {
    name: Option<String>,
    restart_count: Option<i64>,
    state: Option<State>,
}

#[derive(Deserialize)]
struct State {
    terminated: Option<Terminated>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Terminated {
    exit_code: Option<i64>,
    finished_at: Option<String>,
}

impl Summary {
    pub(crate) fn parse(object: &Object) -> Self {
        let json = litek8s_machinery::json::without_managed_fields(&object.json);
        let pod: Pod = serde_json::from_str(str::from_utf8(&json).unwrap_or_default()).unwrap_or_default();
        let (spec, status) = (pod.spec.unwrap_or_default(), pod.status.unwrap_or_default());
        let annotations = pod.metadata.annotations.unwrap_or_default();
        let node_name = text(&spec.node_name);
        let pinned_to = spec.affinity.as_ref().filter(|_| node_name.is_empty()).and_then(placement::pinned);
        let ends: Option<Vec<Timestamp>> =
            items(&status.container_statuses).map(|it| time(&it.terminated()?.finished_at)).collect();
        let is_of_job =
            object.meta.controller().is_some_and(|owner| Kind::of_owner(owner) == Some(Kind::Job));
        let deletion_cost = annotations.get(DELETION_COST).and_then(|cost| cost.as_ref()?.parse().ok());
        let annotation = |name: &str| annotations.get(name).and_then(Option::as_deref);
        let is_cut_off = |it: &Condition| {
            matches!(it.reason.as_deref(), Some(REASON_NODE_CUT_OFF | REASON_NODE_DEAD))
                && it.status.as_deref() == Some("False")
        };
        let was_ready_at_cut_off = items(&status.conditions).any(is_cut_off);
        Self {
            was_ready_at_cut_off,
            is_single_instance: annotation(ANNOTATION_SINGLE_INSTANCE) == Some("true"),
            stand_in_for: annotation(ANNOTATION_STAND_IN_FOR).map(Box::from),
            pinned_to: pinned_to.map(str::to_owned),
            node_name,
            phase: status.phase.unwrap_or_default(),
            is_rejected: status.phase == Some(Phase::Failed) && status.reason.is_some(),
            readiness: status.condition("Ready"),
            is_disruption_target: matches!(status.condition(TARGET), Some((true, _))),
            deletion_cost: deletion_cost.unwrap_or(0),
            restarts: items(&status.container_statuses).filter_map(|it| it.restart_count).max().unwrap_or(0),
            containers_ended: ends.and_then(|ends| ends.into_iter().max()),
            addresses: status.addresses(),
            ports: spec.named_ports(),
            claims: items(&spec.volumes).filter_map(|volume| volume.claim(object)).collect(),
            has_empty_dir: items(&spec.volumes).any(|volume| volume.empty_dir.is_some()),
            dns_name: spec.hostname.filter(|name| !name.is_empty()).zip(spec.subdomain),
            job: is_of_job.then(|| Box::new(job_details(annotations, &status))),
        }
    }
}

fn job_details(annotations: BTreeMap<String, Option<String>>, status: &Status) -> JobDetails {
    let annotations = annotations.into_iter().filter(|(name, _)| name.starts_with("batch.kubernetes.io/"));
    let condition = |it: &Condition| PodCondition { ty: text(&it.ty), status: text(&it.status) };
    let container = |it: &ContainerStatus| Container {
        name: text(&it.name),
        restart_count: it.restart_count.unwrap_or(0),
        exit_code: it.terminated().map(|end| end.exit_code.unwrap_or(0)),
    };
    let containers = items(&status.container_statuses).chain(items(&status.init_container_statuses));
    JobDetails {
        annotations: annotations.filter_map(|(name, value)| Some((name, value?))).collect(),
        conditions: items(&status.conditions).map(condition).collect(),
        containers: containers.map(container).collect(),
    }
}

impl Spec {
    fn named_ports(&self) -> Vec<NamedPort> {
        let sidecars =
            items(&self.init_containers).filter(|it| it.restart_policy.as_deref() == Some("Always"));
        let ports = items(&self.containers).chain(sidecars).flat_map(|container| items(&container.ports));
        let named = |port: &Port| {
            let protocol = port.protocol.as_deref().unwrap_or("TCP").to_owned();
            Some(NamedPort { name: port.name.clone()?, protocol, number: port.container_port? })
        };
        ports.filter_map(named).collect()
    }
}

impl Volume {
    /// The claim that it names, or that of a generic ephemeral volume. The latter is let go when the node is done with
    /// the pod: a deletion in the foreground keeps the pod until that claim is gone.
    fn claim(&self, pod: &Object) -> Option<String> {
        match &self.persistent_volume_claim {
            Some(source) => source.claim_name.clone(),
            None if pod.meta.deletion_grace_period_seconds == Some(0) => None,
            None => self.ephemeral.map(|_| format!("{}-{}", pod.key.name, text(&self.name))),
        }
    }
}

impl Status {
    fn condition(&self, ty: &str) -> Option<(bool, Option<Timestamp>)> {
        let condition = items(&self.conditions).find(|condition| condition.ty.as_deref() == Some(ty))?;
        let status = condition.status.as_deref().filter(|status| matches!(*status, "True" | "False"))?;
        Some((status == "True", time(&condition.last_transition_time)))
    }

    fn addresses(&self) -> Vec<IpAddr> {
        let parse = |ip: &Option<String>| ip.as_ref()?.parse::<IpAddr>().ok();
        let all: Vec<IpAddr> = items(&self.pod_ips).filter_map(|it| parse(&it.ip)).collect();
        if all.is_empty() { parse(&self.pod_ip).into_iter().collect() } else { all }
    }
}

impl ContainerStatus {
    fn terminated(&self) -> Option<&Terminated> {
        self.state.as_ref()?.terminated.as_ref()
    }
}
