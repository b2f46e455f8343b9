//! The reasons that are less certain than a fault, and their order in a chain.
//!
//! # Reasons: doctor: workloads
//!
//! - `ErrorsLogged`: A ready container keeps logging a network, DNS, file or permission error.
//! - `ContainerStillRuns`: One container of a Job's pod has succeeded, and another still runs.
//! - `UnknownServiceName`: A StatefulSet's `serviceName` names no Service.
//! - `PolicySelectsNoPod`: A NetworkPolicy or PodDisruptionBudget selects no pod.
//! - `ConfigurationOutdated`: A pod still has the earlier values of a ConfigMap or Secret.
//! - `ScheduleBlocked`: A CronJob with `concurrencyPolicy: Forbid` waits for an earlier Job.
//! - `RunsReplaced`: With `concurrencyPolicy: Replace`, two runs in a row have not succeeded.
//! - `UpdateHeld`: `OnDelete` or a `partition` keeps pods at an earlier template.
//! - `NoEvictionAllowed`: A PodDisruptionBudget needs all of its pods.
//! - `AtMaxReplicas`: An autoscaler wants more replicas than `maxReplicas`.
//! - `Restarted`: A container recently ran out of memory, or exited again.

use crate::inspect::Finding;

pub(crate) const CONTAINER_STILL_RUNS: &str = "ContainerStillRuns";
pub(crate) const UNKNOWN_SERVICE_NAME: &str = "UnknownServiceName";
pub(crate) const POLICY_SELECTS_NO_POD: &str = "PolicySelectsNoPod";
pub(crate) const CONFIGURATION_OUTDATED: &str = "ConfigurationOutdated";
pub(crate) const SCHEDULE_BLOCKED: &str = "ScheduleBlocked";
pub(crate) const RUNS_REPLACED: &str = "RunsReplaced";
pub(crate) const UPDATE_HELD: &str = "UpdateHeld";
pub(crate) const NO_EVICTION_ALLOWED: &str = "NoEvictionAllowed";
pub(crate) const AT_MAX_REPLICAS: &str = "AtMaxReplicas";
pub(crate) const RESTARTED: &str = "Restarted";
pub(crate) const ERRORS_LOGGED: &str = "ErrorsLogged";

/// A fault comes before a setting that may be meant, and that before an error which either may cause.
/// What explains no error of a program is last.
pub(super) fn rank(finding: &Finding) -> u8 {
    match finding.reason.as_str() {
        CONTAINER_STILL_RUNS | UNKNOWN_SERVICE_NAME | POLICY_SELECTS_NO_POD | CONFIGURATION_OUTDATED => 1,
        ERRORS_LOGGED => 2,
        SCHEDULE_BLOCKED | RUNS_REPLACED | UPDATE_HELD | NO_EVICTION_ALLOWED | AT_MAX_REPLICAS
        | RESTARTED => 3,
        _ => 0,
    }
}
