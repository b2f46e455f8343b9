//! The conditions of a pod that its node owns, in upstream's words.

use k8s_openapi::api::core::v1::{Pod, PodCondition, PodStatus};
use k8s_openapi::jiff::Timestamp;
use litek8s_reconcile::condition::{status_of, transition_time};

use crate::spec::{Member, Role};
use crate::status::api_time;
use crate::{Failure, PodState, StatusContext};

/// The types of conditions that only the node writes: one of them that a status lacks is to be removed. The node
/// also sets `DisruptionTarget` and `PodScheduled`, but shares those with others. A pod that has
/// `AllContainersRestarting` never loses it.
pub const CONDITION_TYPES: [&str; 6] = [
    "PodReadyToStartContainers",
    "Initialized",
    "Ready",
    "ContainersReady",
    "PodResizePending",
    "PodResizeInProgress",
];

/// Why a node has not accepted new resources: `Deferred` or `Infeasible`.
pub type ResizePending = Failure;

/// Whether a condition holds, and why.
type Verdict = (bool, Option<Failure>);

const HOLDS: Verdict = (true, None);

fn fails(reason: &str, message: impl Into<String>) -> Verdict {
    (false, Some(Failure::new(reason, message)))
}

fn find<'a>(status: Option<&'a PodStatus>, kind: &str) -> Option<&'a PodCondition> {
    status?.conditions.iter().flatten().find(|condition| condition.type_ == kind)
}

impl PodState {
    pub(crate) fn conditions(
        &self,
        pod: &Pod,
        members: &[Member],
        status: &PodStatus,
        context: StatusContext,
        now: Timestamp,
    ) -> Vec<PodCondition> {
        let previous = context.previous.or(pod.status.as_ref());
        let has_run = self.instances().any(|(_, instance)| !instance.outlived_sandbox);
        let can_start = self.sandbox.is_some() && (self.transient.volumes.done || has_run);
        let containers_ready = containers_ready(members, status);
        let ready = if containers_ready.0 { readiness_gates(pod) } else { containers_ready.clone() };
        let mut verdicts = vec![
            ("PodReadyToStartContainers", (can_start, None)),
            ("Initialized", self.initialized(members, status, previous)),
            ("Ready", ready),
            ("ContainersReady", containers_ready),
            ("PodScheduled", HOLDS),
        ];
        if let Some(pending) = context.resize_pending.filter(|_| !self.is_terminating()) {
            verdicts.push(("PodResizePending", (true, Some(pending.clone()))));
        }
        if self.is_resizing(members) {
            let error = self.transient.resize.error.as_ref().map(|error| Failure::new("Error", error));
            verdicts.push(("PodResizeInProgress", (true, error)));
        }
        if members.iter().any(Member::can_restart_all) {
            verdicts.push(("AllContainersRestarting", self.all_containers_restarting(status)));
        }
        let disrupted = self.termination.as_ref().filter(|ended| ended.disruption && ended.torn_down);
        if let Some(failure) = disrupted.and_then(|termination| termination.failure.as_ref()) {
            verdicts.push((
                "DisruptionTarget",
                (true, Some(Failure::new("TerminationByKubelet", &failure.message))),
            ));
        }
        let condition = |(kind, (holds, why)): (&str, Verdict)| {
            let status = status_of(holds);
            let before = find(previous, kind)
                .and_then(|known| Some((known.status.as_str(), known.last_transition_time.clone()?)));
            let (reason, message) = why.map(|why| (why.reason, why.message)).unzip();
            PodCondition {
                type_: kind.to_owned(),
                status: status.to_owned(),
                reason,
                message: message.filter(|message| !message.is_empty()),
                last_transition_time: Some(transition_time(before, status, api_time(now))),
                observed_generation: pod.metadata.generation,
                last_probe_time: None,
            }
        };
        verdicts.into_iter().map(condition).collect()
    }

    fn all_containers_restarting(&self, status: &PodStatus) -> Verdict {
        let started =
            || Failure::new("RestartAllContainersStarted", "container exited with restart policy rule");
        let holds = self.is_restarting_all();
        of_finished_pod(status).unwrap_or((holds, holds.then(started)))
    }

    /// Once true, it stays so: also while a new sandbox is initialized.
    fn initialized(&self, members: &[Member], status: &PodStatus, previous: Option<&PodStatus>) -> Verdict {
        if status.phase.as_deref() == Some("Succeeded") {
            return (true, Some(Failure::new("PodCompleted", "")));
        }
        if self.is_initialized(members)
            || find(previous, "Initialized").is_some_and(|was| was.status == "True")
        {
            return HOLDS;
        }
        let init = members.iter().filter(|member| matches!(member.role, Role::Init | Role::Sidecar));
        let names: Vec<&str> =
            init.filter(|member| !self.has_initialized(member)).map(Member::name).collect();
        fails("ContainersNotInitialized", format!("containers with incomplete status: [{}]", names.join(" ")))
    }
}

fn of_finished_pod(status: &PodStatus) -> Option<Verdict> {
    match status.phase.as_deref() {
        Some("Succeeded") => Some(fails("PodCompleted", "")),
        Some("Failed") => Some(fails("PodFailed", "")),
        _ => None,
    }
}

fn containers_ready(members: &[Member], status: &PodStatus) -> Verdict {
    if let Some(verdict) = of_finished_pod(status) {
        return verdict;
    }
    let statuses = || status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    let serving = members.iter().filter(|member| matches!(member.role, Role::Sidecar | Role::Main));
    let unready: Vec<&str> = serving
        .map(Member::name)
        .filter(|name| !statuses().any(|one| one.name == *name && one.ready))
        .collect();
    match unready.is_empty() {
        true => HOLDS,
        false => {
            fails("ContainersNotReady", format!("containers with unready status: [{}]", unready.join(" ")))
        }
    }
}

fn readiness_gates(pod: &Pod) -> Verdict {
    let gates = pod.spec.iter().flat_map(|spec| spec.readiness_gates.iter().flatten());
    let closed = gates.filter_map(|gate| {
        let kind = &gate.condition_type;
        match find(pod.status.as_ref(), kind) {
            None => Some(format!("corresponding condition of pod readiness gate {kind:?} does not exist.")),
            Some(PodCondition { status, .. }) if status != "True" => {
                Some(format!("the status of pod readiness gate {kind:?} is not \"True\", but {status}"))
            }
            Some(_) => None,
        }
    });
    let closed: Vec<String> = closed.collect();
    if closed.is_empty() { HOLDS } else { fails("ReadinessGatesNotReady", closed.join(", ")) }
}
