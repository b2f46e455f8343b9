//! Which claims of a request start from their standbys, and what the command says about that. Pure.

use anyhow::{Result, bail, ensure};
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use kube::ResourceExt;
use litek8s_command::output::describe_age;
use litek8s_doctor::inspect::{Failover, NodeState, Snapshot, bound_claim};
use litek8s_podspec::claim_name;
use litek8s_protocol::local_path::NODE;
use litek8s_protocol::local_path::standby::Diverged;

use crate::restore::plan::Request;

/// The volumes that a request is about.
pub(super) struct Scope<'a> {
    /// `NAMESPACE/NAME`. None are named with `--missing`.
    pub(super) claims: Vec<String>,
    pub(super) request: &'a Request,
}

impl Scope<'_> {
    pub(super) fn includes(&self, volume: &PersistentVolume) -> bool {
        let (Some(claim), Request { namespace, from, .. }) = (bound_claim(volume), self.request) else {
            return false;
        };
        if !self.claims.is_empty() {
            return self.claims.contains(&claim);
        }
        namespace.as_ref().is_none_or(|namespace| claim.starts_with(&format!("{namespace}/")))
            && from.as_ref().is_none_or(|node| volume.annotations().get(NODE) == Some(node))
    }

    /// The failovers that the command's flags allow for the claims, without duplicates.
    pub(super) fn failovers(&self, cluster: &Snapshot) -> Vec<Failover> {
        let when = &self.request.when;
        let mut failovers = Vec::new();
        for volume in cluster.volumes.sorted().filter(|it| self.includes(it)) {
            let is_allowed = |it: &Failover| when.is_newest() || self.names(it);
            failovers.extend(cluster.failover(volume).filter(|it| is_allowed(it) && !failovers.contains(it)));
        }
        failovers
    }

    /// The failovers whose standbys are the claims' restore points. Fails if one cannot be used as requested.
    pub(super) fn choose(&self, cluster: &Snapshot) -> Result<Vec<Failover>> {
        if self.request.when.is_newest() {
            self.claims.iter().try_for_each(|claim| check_not_repeated(cluster, claim))?;
        }
        let mut chosen = self.failovers(cluster);
        chosen.retain(|it| self.names(it) || it.is_default());
        for failover @ Failover { target, .. } in &chosen {
            let (claims, placement) = (failover.claims().join(" and "), &self.request.placement);
            ensure!(failover.is_target_ready, "the standby of {claims} is on {target}, which is not ready");
            // With --missing, the flags are for the claims that need their backups.
            ensure!(
                self.claims.is_empty()
                    || (placement.folder.is_none() && placement.node.as_ref().is_none_or(|it| it == target)),
                "the standby of {claims} on {target} is the newest restore point, and is used where it is. Run this \
                 without --node and --folder, or pass --point with the ID of a backup"
            );
        }
        Ok(chosen)
    }

    fn names(&self, failover: &Failover) -> bool {
        failover.members.iter().any(|it| self.request.when.points.contains(&it.id))
    }
}

/// Fails if the claim has failed over already. The same command would now replace its data with a backup.
fn check_not_repeated(cluster: &Snapshot, claim: &str) -> Result<()> {
    let Some(volume) = cluster.volume_of(claim) else { return Ok(()) };
    let Some(node) = volume.annotations().get(NODE).filter(|it| !cluster.states.of(it).is_lost()) else {
        return Ok(());
    };
    let is_away = |it: &Diverged| cluster.states.failed(&it.node).is_some();
    match Diverged::of(volume.annotations()).into_iter().rfind(is_away) {
        Some(Diverged { node: former, .. }) => bail!(
            "{claim} has already failed over from {former} to its standby on {node}, so nothing was changed. To go \
             back to an earlier state, pass --point with an ID from `litek8s restore list {claim}`"
        ),
        None => Ok(()),
    }
}

/// The plan: what is lost, and what happens to the old node's pods and data.
pub(super) fn describe(cluster: &Snapshot, failover: &Failover) -> String {
    let Failover { source, target, moment, members, .. } = failover;
    let mut lines = Vec::from_iter(
        members
            .iter()
            .map(|it| format!("{} will be restored from the standby {} on {target}.", it.claim, it.id)),
    );
    let mut add = |text: String| lines.push(format!("  {text}"));
    if members.len() > 1 {
        add("These PVCs share a pod, so they are restored together, to the same moment.".to_owned());
    }
    let age = describe_age(cluster.now.duration_since(*moment).try_into().unwrap_or_default());
    add(format!("The standby has everything that was written before {moment:.0} ({age} ago)."));
    if failover.is_idle {
        add(format!("Nothing had changed since then when {target} last reported."));
    }
    let loss = failover.loss.filter(|_| !failover.is_idle).map(describe_age);
    let loss = loss.map(|it| format!(" If it stopped when it fell silent, at most {it} of writes are lost."));
    let loss = loss.unwrap_or_default();
    let still_running = "the application may still be running there. It stops when that node hears of this restore, and \
                         what it writes until then stays only on that node.";
    match failover.source_state {
        None => add(format!("{source} is no longer in the cluster. Anything that it wrote later is lost.")),
        Some(NodeState::Dead) => {
            add(format!("{source} is dead.{loss}"));
            add(format!("If it has only lost its network, {still_running}"));
        }
        Some(state @ (NodeState::CutOff | NodeState::Unreachable | NodeState::Unknown)) => {
            add(format!("{source} is {state}.{loss}"));
            add(format!("WARNING: {source} is not known to be off, so {still_running}"));
        }
        Some(NodeState::Ready | NodeState::AgentSilent | NodeState::NotReady) => add(format!(
            "WARNING: {source} is still running, and its later writes are lost. The standby does not undo a mistake. \
             To move without a loss, run `litek8s volume move {} --to {target} --evict` instead.",
            failover.claims().first().unwrap_or(&"NAME")
        )),
    }
    if failover.is_outdated {
        add("WARNING: the last backup is newer than the standby; see `litek8s restore list`.".to_owned());
    }
    let uses = |pod: &&Pod| claims_of(pod).any(|claim| failover.claims().contains(&claim.as_str()));
    let pods = Vec::from_iter(cluster.active_pods().filter(uses));
    let on_source = pods.iter().filter(|pod| pod.spec.iter().any(|it| it.node_name.as_ref() == Some(source)));
    for pod in on_source {
        let name = pod.name_any();
        add(match pod.owner_references().iter().any(|owner| owner.controller == Some(true)) {
            true => format!("The pod {name} is deleted, and its replacement starts on {target}."),
            false => format!(
                "WARNING: the pod {name} is deleted, and has no controller. Create it again afterwards."
            ),
        });
    }
    for (_, other) in cluster.bound_on(source) {
        if !failover.claims().contains(&other.as_str())
            && pods.iter().any(|pod| claims_of(pod).any(|it| it == other))
        {
            add(format!(
                "WARNING: the pod also needs {other}, which has no standby. It starts only after `litek8s restore \
                 claim {other} --node {target}`."
            ));
        }
    }
    add(format!("Nothing on {source} is deleted."));
    lines.join("\n")
}

pub(super) fn describe_result(Failover { source, target, members, .. }: &Failover) -> String {
    let lines = members.iter().map(|it| format!("{} now uses its former standby on {target}\n", it.claim));
    format!(
        "{}The copy on {source} has any writes that the standby lacked. `litek8s restore list` shows it while that node \
         is running.",
        String::from_iter(lines)
    )
}

/// `NAMESPACE/NAME`.
fn claims_of(pod: &Pod) -> impl Iterator<Item = String> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes
        .filter_map(|volume| Some(format!("{}/{}", pod.namespace()?, claim_name(&pod.name_any(), volume)?)))
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::coordination::v1::Lease;
    use k8s_openapi::api::core::v1::Node;
    use litek8s_doctor::inspect::NodeStates;
    use litek8s_protocol::backup::copies;
    use litek8s_protocol::failover::CONDITION_REACHABLE;
    use litek8s_protocol::local_path::standby::{DIVERGED, STATUS};
    use litek8s_protocol::local_path::transfer::Location;
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::restore::when::When;

    const MOMENT: &str = "2026-01-01T00:50:00Z";

    /// The claim `n/db` has a volume with these annotations. The node `a` has this verdict, and `b` is ready.
    fn cluster(verdict: Option<&str>, annotations: &Value) -> Snapshot {
        let ready = json!({"type": "Ready", "status": "True"});
        let lost = verdict.map(|it| json!({"type": CONDITION_REACHABLE, "status": "False", "reason": it}));
        let node =
            |name, condition| json!({"metadata": {"name": name}, "status": {"conditions": [condition]}});
        let nodes = json!([node("a", lost.as_ref().unwrap_or(&ready)), node("b", &ready)]);
        let volumes = json!([{"metadata": {"name": "pvc-1", "annotations": annotations},
            "spec": {"claimRef": {"namespace": "n", "name": "db"}}, "status": {"phase": "Bound"}}]);
        let leases = json!([{"metadata": {"namespace": "kube-node-lease", "name": "a"},
            "spec": {"renewTime": "2026-01-01T00:50:05.000000Z"}}]);
        let mut cluster = Snapshot::default();
        cluster.nodes = from_value::<Vec<Node>>(nodes).unwrap().into();
        cluster.volumes = from_value::<Vec<PersistentVolume>>(volumes).unwrap().into();
        cluster.leases = from_value::<Vec<Lease>>(leases).unwrap().into();
        cluster.states = NodeStates::without_leases(&cluster.nodes[..]);
        cluster.now = "2026-01-01T01:00:00Z".parse().unwrap();
        cluster
    }

    fn with_standby(verdict: Option<&str>) -> Snapshot {
        let status = json!({"node": "b", "path": "/s/v", "state": "Behind", "moment": MOMENT});
        cluster(verdict, &json!({NODE: "a", STATUS: status.to_string()}))
    }

    fn choose(cluster: &Snapshot, claims: &[&str], point: Option<&str>) -> Result<Vec<Failover>> {
        let when = When { at: None, points: Vec::from_iter(point.map(str::to_owned)) };
        let claims = claims.iter().map(|it| (*it).to_owned()).collect();
        Scope { claims, request: &Request { when, ..Request::default() } }.choose(cluster)
    }

    #[test]
    fn a_standby_must_be_named_while_its_source_is_alive() {
        let id = copies::id(Location::new("b", "/s/v"));
        for (verdict, claims, point, expected) in [
            (None, &["n/db"][..], None, 0),
            (None, &[], None, 0),
            (None, &["n/db"], Some(id.as_str()), 1),
            (Some("Dead"), &["n/db"], None, 1),
            (Some("Dead"), &[], None, 1),
            (Some("Dead"), &["n/other"], None, 0),
            (Some("Dead"), &["n/db"], Some("a-backup"), 0),
        ] {
            let chosen = choose(&with_standby(verdict), claims, point).unwrap();
            assert_eq!(chosen.len(), expected, "{verdict:?} {claims:?} {point:?}");
        }
    }

    #[test]
    fn the_plan_has_the_loss_and_warns_of_a_node_that_may_be_running() {
        for (verdict, warns) in [("Dead", false), ("CutOff", true)] {
            let cluster = with_standby(Some(verdict));
            let plan = describe(&cluster, &choose(&cluster, &["n/db"], None).unwrap()[0]);
            assert!(
                plan.contains("before 2026-01-01T00:50:00Z (10m ago)") && plan.contains("at most 25s"),
                "{plan}"
            );
            assert_eq!(plan.contains("WARNING"), warns, "{plan}");
        }
    }

    #[test]
    fn the_same_command_after_a_failover_does_not_restore_a_backup() {
        let diverged = json!([{"node": "a", "path": "/s/v", "moment": MOMENT}]).to_string();
        let annotations = json!({NODE: "b", DIVERGED: diverged});
        let (away, back) = (cluster(Some("Dead"), &annotations), cluster(None, &annotations));
        assert!(choose(&away, &["n/db"], None).unwrap_err().to_string().contains("already failed over"));
        assert!(choose(&away, &["n/db"], Some("a-backup")).is_ok() && choose(&back, &["n/db"], None).is_ok());
    }
}
