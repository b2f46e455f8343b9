//! What a short silence must not destroy: pods, their processes, and the conditions that operators read as death.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::Member;
use serde_json::Value;

use super::applications::WRITERS;
use super::databases::FENCED;
use super::model::{Fault, Model, app_of};

/// Kubernetes destroys nothing for a shorter silence.
const MAX_SILENCE: Duration = Duration::from_secs(35);

/// Statements about nodes and their pods, which stay true for as long as nothing is destroyed. Stand-ins have none,
/// and neither has a pod that asks for a fence.
#[derive(Debug, Default)]
pub(super) struct Survivors {
    facts: BTreeSet<(Member, String)>,
    pub(super) pods: BTreeSet<String>,
}

impl Survivors {
    pub(super) fn observe(cluster: &Cluster) -> Result<Self> {
        let list =
            eventually("the API", || cluster.kubectl.json(&["get", "nodes,pods", "--request-timeout=10s"]))?;
        let mut found = Self::default();
        for node in cluster.lab.topology().agents() {
            let (processes, node_name) = (cluster.lab.running_pods(&node)?, node.to_string());
            for object in list["items"].as_array().into_iter().flatten() {
                let metadata = &object["metadata"];
                let name = metadata["name"].as_str().unwrap_or_default();
                let is_original = object["spec"]["nodeName"] == node_name
                    && app_of(name) != FENCED
                    && metadata["deletionTimestamp"].is_null()
                    && metadata["annotations"]["litek8s.dev/stand-in-for"].is_null();
                let Some(since) = ready_since(object) else { continue };
                if name == node_name || (is_original && WRITERS.contains(&app_of(name))) {
                    found.facts.insert((node.clone(), format!("{name} is ready since {since}")));
                }
                if let Some(process) = processes.get(name).filter(|_| is_original) {
                    found.facts.insert((node.clone(), format!("{name} runs as {process:?}")));
                    found.pods.insert(name.to_owned());
                }
            }
        }
        Ok(found)
    }

    /// Fails unless all still holds `later` on the nodes that are not excused. Returns the number of statements.
    pub(super) fn verify(&self, later: &Self, excused: &BTreeSet<Member>) -> Result<usize> {
        let due = || self.facts.iter().filter(|(node, _)| !excused.contains(node));
        let lost: Vec<_> = due().filter(|fact| !later.facts.contains(*fact)).collect();
        ensure!(lost.is_empty(), "no longer true after short silences: {lost:?}");
        Ok(due().count())
    }
}

fn ready_since(object: &Value) -> Option<&str> {
    let mut conditions = object["status"]["conditions"].as_array()?.iter();
    conditions.find(|it| it["type"] == "Ready" && it["status"] == "True")?["lastTransitionTime"].as_str()
}

/// Finds the nodes that may lose their pods. A silence lasts from a fault that keeps a node from the servers until
/// its clients are served without one.
#[derive(Debug, Default)]
pub(super) struct Silences {
    since: BTreeMap<Member, Instant>,
    pub(super) excused: BTreeSet<Member>,
}

impl Silences {
    pub(super) fn update(&mut self, model: &Model, settled: bool, now: Instant) {
        for node in model.sites.nodes() {
            let is_long = self.since.get(&node).is_some_and(|since| now - *since >= MAX_SILENCE);
            if is_long || model.faults.contains(&Fault::PowerOff(node.clone())) {
                self.excused.insert(node.clone());
            }
            // Servers without a quorum cannot tell who is silent.
            if !model.has_api(&node) && model.has_quorum() {
                self.since.entry(node).or_insert(now);
            } else if settled && model.has_api(&node) {
                self.since.remove(&node);
            }
        }
    }
}

#[test]
fn only_a_long_silence_or_a_power_cut_excuses_a_loss() {
    use crate::failures::{NODE_1, NODE_2};
    let before = Survivors { facts: [(NODE_1, "wiki-a runs".to_owned())].into(), ..Survivors::default() };
    for (fault, seconds, excused) in [
        (Fault::Paused(NODE_1), 34, false),
        (Fault::Paused(NODE_1), 35, true),
        (Fault::PowerOff(NODE_1), 1, true),
        (Fault::PowerOff(NODE_2), 60, false),
    ] {
        let (mut model, mut silences, now) =
            (Model::new(super::Sites::in_cloud(1)), Silences::default(), Instant::now());
        for (active, after) in [(true, 0), (false, seconds), (false, 100)] {
            model.set(&fault, active);
            silences.update(&model, true, now + Duration::from_secs(after));
        }
        assert_eq!(before.verify(&Survivors::default(), &silences.excused).is_ok(), excused, "{fault:?}");
    }
}
