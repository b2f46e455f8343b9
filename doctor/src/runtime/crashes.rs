//! Why a container does not start, or keeps ending. Pure.
//!
//! # Reasons: doctor: workloads
//!
//! - `CrashLoopBackOff`: A container keeps exiting.
//! - `StartError`, `FailedPostStartHook`: A container's program cannot start, or its `postStart` hook fails.

use crate::inspect::Quotation;
use crate::inspect::objects::{container_problem, containers};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod};

use super::pods::{GRACE, finding, read_log};
use super::{failed_probes, start_faults};
use crate::events::{Warnings, excerpt, with_error};
use crate::inspections::{Explanation, Inspection};
use crate::report::Problem;
use crate::report::log::Log;

/// What has ended a container.
enum Cause<'a> {
    MemoryLimit,
    NodeMemory,
    NotStarted,
    /// With the reason and the message of the Event about the probe or hook.
    Killed(&'a str, &'a str),
    Finished,
    /// Only its log says why.
    Program,
}

/// A container in a crash loop is reported also in the moments in which it runs.
pub(super) fn keeps_ending(
    pod: &Pod,
    container: &ContainerStatus,
    warnings: &Warnings<'_>,
    facts: Inspection<'_>,
    now: Timestamp,
) -> Option<Problem> {
    let last = container.last_state.as_ref()?.terminated.as_ref()?;
    let is_recent = last.finished_at.as_ref().is_some_and(|time| now.duration_since(time.0) < GRACE);
    let is_running = container.state.as_ref().is_some_and(|state| state.running.is_some());
    let probe = warnings.newest(&pod.metadata, &["Liveness probe", "Startup probe", "FailedPostStartHook"]);
    // A container that its node ends gets SIGTERM, on which it may exit with 0, and then SIGKILL.
    let probe = probe.filter(|_| [0, 137, 143].contains(&last.exit_code));
    let reason = last.reason.as_deref().unwrap_or("no reason");
    let repeats = container.restart_count >= 3 || probe.is_some() || reason == "OOMKilled";
    if container_problem(container).is_none() && !(is_running && is_recent && repeats) {
        return None;
    }
    let said = last.message.as_deref().and_then(|message| message.lines().last()).unwrap_or_default();
    let cause = match (reason, probe) {
        ("OOMKilled", _) if has_memory_limit(pod, &container.name) => Cause::MemoryLimit,
        ("OOMKilled", _) => Cause::NodeMemory,
        ("StartError", _) => Cause::NotStarted,
        (_, Some((event, failure))) => Cause::Killed(event, failure),
        ("Completed", None) => Cause::Finished,
        (_, None) => Cause::Program,
    };
    let logs = read_log(pod, &format!(" -c {} --previous", container.name));
    let has_log = matches!(cause, Cause::Killed(..) | Cause::Finished | Cause::Program);
    let with_fix = |fix: &str| Explanation { evidence: None, fix: Some(fix.to_owned()) };
    let (mut error, mut last_words) = ("", "");
    let (words, explanation) = match cause {
        Cause::MemoryLimit => (None, with_fix("raise the container's resources.limits.memory")),
        Cause::NodeMemory => (
            Some("the container has no memory limit, so its node ran out of memory"),
            with_fix("set resources.requests.memory to the amount that the container needs"),
        ),
        Cause::NotStarted => {
            error = said;
            (None, start_faults::of_refusal(pod, &container.name, facts))
        }
        Cause::Killed(event, failure) => {
            let Quotation { summary, output } = Quotation::of_pod(event, failure);
            error = output;
            // The explanation says that a hook fails.
            let summary = (event != "FailedPostStartHook").then_some(summary);
            (summary, failed_probes::explain(spec_of(pod, &container.name), failure, facts, true))
        }
        Cause::Finished => (
            Some("its program has ended, but the pod needs one that keeps running in the foreground"),
            Explanation::default(),
        ),
        Cause::Program => match start_faults::of_program(pod, &container.name, facts) {
            Some(explanation) => (None, explanation),
            None => {
                last_words = said;
                // A shell's status for a command that it may not execute.
                let fix = mode_fix(pod, &container.name).filter(|_| last.exit_code == 126);
                (None, Explanation { evidence: None, fix })
            }
        },
    };
    let words = words.map(|text| format!(": {text}")).unwrap_or_default();
    let message =
        format!("container {} exited with code {} ({reason}){words}", container.name, last.exit_code);
    let (message, fix) = (explanation.after(&message), explanation.fix.or(has_log.then_some(logs)));
    let log = has_log.then(|| Log::of_ended(pod, container));
    let finding = with_error(finding(pod, "CrashLoopBackOff", message, fix.unwrap_or_default()), error);
    Some(Problem { finding: finding.quoting("the termination message is", &excerpt(last_words)), log })
}

pub(super) fn spec_of<'a>(pod: &'a Pod, name: &str) -> Option<&'a Container> {
    containers(pod).find(|container| container.name == name)
}

/// Its own, or the pod's.
fn has_memory_limit(pod: &Pod, container: &str) -> bool {
    let limits = spec_of(pod, container).and_then(|spec| spec.resources.as_ref()?.limits.as_ref());
    let pod_limits = pod.spec.as_ref().and_then(|spec| spec.resources.as_ref()?.limits.as_ref());
    limits.iter().chain(&pod_limits).any(|all| all.contains_key("memory"))
}

/// If a word of the command is a file of a ConfigMap or Secret that nobody may execute.
fn mode_fix(pod: &Pod, container: &str) -> Option<String> {
    let container = spec_of(pod, container)?;
    let mut words = container
        .command
        .iter()
        .chain(&container.args)
        .flatten()
        .flat_map(|word| word.split([' ', ';', '\n']));
    words.find_map(|path| start_faults::mode_fix(pod, container, path))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_command_that_may_not_be_executed_gets_a_fix_only_if_the_volume_explains_it() {
        for (command, mode, has_fix) in [
            ("/data/run.sh", 0o644, true),
            ("/data/run.sh", 0o755, false),
            ("/database/run.sh", 0o644, false),
        ] {
            let pod = json!({"metadata": {}, "spec": {"volumes": [{"name": "v", "configMap": {"defaultMode": mode}}],
                "containers": [{"name": "c", "command": ["sh", "-c", command], "volumeMounts": [{"name": "v", "mountPath": "/data"}]}]}});
            let fix = mode_fix(&from_value(pod).unwrap(), "c");
            assert_eq!(fix.is_some_and(|fix| fix.contains("defaultMode")), has_fix, "{command}");
        }
    }
}
