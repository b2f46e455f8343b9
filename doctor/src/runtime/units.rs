//! Quantities in a pod's spec whose unit cannot have been meant, such as a memory limit of `512m`. Pure.
//!
//! # Reasons: doctor: workloads
//!
//! - `CreateContainerError`: The node cannot create a container.

use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use litek8s_podspec::{CPU, MEMORY, Resources};

use crate::Finding;
use crate::inspect::objects::containers;
use crate::inspections::Explanation;

/// No OCI runtime starts a process in less memory.
const MIN_MEMORY_BYTES: i64 = 256 << 10;
/// How a pod fails with less, depending on the runtime and the version of cgroups.
const WITHOUT_MEMORY: [&str; 5] =
    ["FailedCreatePodSandBox", "CreateContainerError", "RunContainerError", "CrashLoopBackOff", "PodFailed"];

/// Gives the finding about a pod the cause and the fix, if such a quantity explains it.
pub(super) fn explain(pod: &Pod, finding: Finding) -> Finding {
    let check = match finding.reason.as_str() {
        "Unschedulable" => cpu_in_millions,
        reason if WITHOUT_MEMORY.contains(&reason) => memory_in_bytes,
        _ => return finding,
    };
    let own = pod.spec.iter().filter_map(|spec| Some(("the pod".to_owned(), spec.resources.as_ref()?)));
    let of_containers =
        containers(pod).filter_map(|one| Some((format!("container {}", one.name), one.resources.as_ref()?)));
    let Some(cause) = of_containers.chain(own).find_map(|(owner, resources)| check(&owner, resources)) else {
        return finding;
    };
    let mut finding = finding;
    finding.message = cause.after(finding.message.trim_end_matches('.'));
    finding.with_cure(cause.fix.unwrap_or_default())
}

fn memory_in_bytes(owner: &str, resources: &ResourceRequirements) -> Option<Explanation> {
    let written = &resources.limits.as_ref()?.get(MEMORY)?.0;
    let fix = match written.strip_suffix('m') {
        Some(number) => {
            format!("write {number}Mi in resources.limits.memory, because m means a thousandth of a byte")
        }
        None => "raise resources.limits.memory, and give it a unit such as Mi or Gi".to_owned(),
    };
    (1..MIN_MEMORY_BYTES).contains(&Resources::from_list(resources.limits.as_ref()).memory()).then(|| {
        Explanation::new(
            format!("{owner} has the memory limit {written}, which is too little for any program"),
            fix,
        )
    })
}

fn cpu_in_millions(owner: &str, resources: &ResourceRequirements) -> Option<Explanation> {
    let written = &resources.requests.as_ref()?.get(CPU)?.0;
    let number = written.trim_end_matches('i').strip_suffix('M')?;
    Some(Explanation::new(
        format!("{owner} requests {written} CPUs, which is millions"),
        format!("write {number}m for the cpu in resources, because m means a thousandth of a CPU"),
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::runtime::pods::finding;

    #[test]
    fn a_wrong_unit_is_the_cause_of_the_failures_that_it_explains() {
        let limit = |amount: &str| json!({"limits": {"memory": amount}});
        for (reason, resources, expected) in [
            ("CreateContainerError", limit("512m"), "write 512Mi"),
            ("FailedCreatePodSandBox", limit("512m"), "write 512Mi"),
            ("CrashLoopBackOff", limit("512"), "raise resources.limits.memory, and give it a unit"),
            ("CrashLoopBackOff", limit("512Mi"), "earlier"),
            ("ErrImagePull", limit("512m"), "earlier"),
            ("Unschedulable", json!({"requests": {"cpu": "500M"}}), "write 500m"),
            ("Unschedulable", json!({"requests": {"cpu": "500m"}}), "earlier"),
        ] {
            let container = json!([{"name": "c", "resources": resources}]);
            for spec in [
                json!({"containers": container}),
                json!({"containers": [], "initContainers": container}),
                json!({"containers": [], "resources": resources}),
            ] {
                let pod = from_value(json!({"metadata": {}, "spec": spec})).unwrap();
                let fix = explain(&pod, finding(&pod, reason, "m", "earlier")).cure;
                assert!(fix.starts_with(expected), "{reason}, {spec}: {fix}");
            }
        }
    }
}
