//! The CPU and memory of containers and pods, and whom the kernel kills first when memory runs out.

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use litek8s_podspec::{CPU, MEMORY, QosClass, container_limits, container_requests, is_sidecar, qos_class};
use litek8s_runtime::Resources;

use super::pod_spec;

/// The `oom_score_adj` of Guaranteed and node-critical pods. Only the agent and the supervisors are lower.
const PROTECTED: i32 = -997;
const BEST_EFFORT: i32 = 1000;

fn positive(amount: i64) -> Option<u64> {
    u64::try_from(amount).ok().filter(|&amount| amount > 0)
}

/// The settings of a container's cgroup.
pub fn resources(container: &Container) -> Resources {
    let limits = container_limits(container);
    Resources {
        cpu_request_millis: positive(container_requests(container).cpu()),
        cpu_limit_millis: positive(limits.cpu()),
        memory_limit_bytes: positive(limits.memory()),
    }
}

/// [`resources`], with the limits of the pod as a whole where the container has none. A container sees only its own
/// cgroup, and the JVM and Go size themselves by it.
pub(crate) fn container_resources(pod: &Pod, container: &Container) -> Resources {
    let (own, whole) = (resources(container), whole_limits(pod_spec(pod)));
    let requests = container.resources.as_ref().and_then(|own| own.requests.as_ref());
    let has_request = requests.is_some_and(|requests| requests.contains_key(CPU));
    Resources {
        cpu_request_millis: if has_request { own.cpu_request_millis } else { positive(whole.cpu()) },
        cpu_limit_millis: own.cpu_limit_millis.or(positive(whole.cpu())),
        memory_limit_bytes: own.memory_limit_bytes.or(positive(whole.memory())),
    }
}

fn whole_limits(spec: &PodSpec) -> litek8s_podspec::Resources {
    litek8s_podspec::Resources::from_list(spec.resources.as_ref().and_then(|own| own.limits.as_ref()))
}

/// Each container's share of the memory that the pod as a whole requests beyond its containers.
fn shared_memory_request(spec: &PodSpec) -> i64 {
    let containers = spec.containers.len() + spec.init_containers.as_ref().map_or(0, Vec::len);
    let of_containers = litek8s_podspec::requests(&PodSpec { resources: None, ..spec.clone() });
    let beyond = litek8s_podspec::requests(spec).memory().saturating_sub(of_containers.memory());
    beyond / i64::try_from(containers.max(1)).unwrap_or(i64::MAX)
}

/// The settings of a pod's cgroup, with its RuntimeClass overhead. It has a limit only if the pod as a whole has that
/// one, or every container.
pub fn pod_resources(pod: &Pod) -> Resources {
    let spec = pod_spec(pod);
    let whole = whole_limits(spec);
    let limit = |name| {
        let mut containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
        let bounded =
            whole.get(name) > 0 || containers.all(|container| container_limits(container).get(name) > 0);
        positive(litek8s_podspec::limits(spec).get(name)).filter(|_| bounded)
    };
    Resources {
        cpu_request_millis: positive(litek8s_podspec::requests(spec).cpu()),
        cpu_limit_millis: limit(CPU),
        memory_limit_bytes: limit(MEMORY),
    }
}

/// A Burstable container is the safer the larger its share of the node's memory, `capacity` in bytes.
pub(crate) fn oom_score_adj(pod: &Pod, container: &Container, capacity: i64) -> i32 {
    let spec = pod_spec(pod);
    match qos_class(spec) {
        _ if spec.priority_class_name.as_deref() == Some("system-node-critical") => PROTECTED,
        QosClass::Guaranteed => PROTECTED,
        QosClass::BestEffort => BEST_EFFORT,
        QosClass::Burstable => {
            let mut request = container_requests(container).memory();
            // A sidecar is not killed before the containers that it serves.
            if spec
                .init_containers
                .iter()
                .flatten()
                .any(|init| init.name == container.name && is_sidecar(init))
            {
                let least = spec.containers.iter().map(|other| container_requests(other).memory()).min();
                request = request.max(least.unwrap_or(0));
            }
            if spec.resources.is_some() {
                request = request.saturating_add(shared_memory_request(spec));
            }
            let share =
                i32::try_from(i128::from(request) * 1000 / i128::from(capacity.max(1))).unwrap_or(1000);
            (1000 - share).clamp(1000 + PROTECTED, BEST_EFFORT - 1)
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::config::fixtures::{first, pod, pod_with};

    #[test]
    fn oom_scores_follow_the_class_and_the_request() {
        let all = json!({"cpu": "1", "memory": "1Gi"});
        let cases = [
            (json!({}), 1000),
            (json!({"requests": all, "limits": all}), -997),
            (json!({"requests": {"memory": "1Gi"}}), 750),
            (json!({"requests": {"cpu": "1"}}), 999),
            (json!({"requests": {"memory": "1Ei"}}), 3),
        ];
        for (resources, score) in cases {
            let pod = pod_with(json!({"resources": resources}));
            assert_eq!(oom_score_adj(&pod, first(&pod), 4 << 30), score);
        }
        let critical = pod(json!({"priorityClassName": "system-node-critical"}));
        assert_eq!(oom_score_adj(&critical, first(&critical), 4 << 30), -997);
    }

    #[test]
    fn a_sidecar_is_as_safe_as_its_containers() {
        let pod = pod(json!({
            "initContainers": [{"name": "sidecar", "restartPolicy": "Always"}, {"name": "init"}],
            "containers": [{"name": "c", "resources": {"requests": {"memory": "2Gi"}}}],
        }));
        let scores =
            pod_spec(&pod).init_containers.iter().flatten().map(|init| oom_score_adj(&pod, init, 4 << 30));
        assert_eq!(scores.collect::<Vec<_>>(), [500, 999]);
    }

    #[test]
    fn a_pod_has_the_limits_that_all_its_containers_have_plus_the_overhead() {
        let pod = pod(json!({
            "overhead": {"cpu": "10m", "memory": "1Mi"},
            "containers": [
                {"name": "a", "resources": {"requests": {"cpu": "100m"}, "limits": {"cpu": "1", "memory": "2Mi"}}},
                {"name": "b", "resources": {"limits": {"memory": "4Mi"}}},
            ],
        }));
        let of = |request, cpu, memory| Resources {
            cpu_request_millis: Some(request),
            cpu_limit_millis: cpu,
            memory_limit_bytes: Some(memory),
        };
        assert_eq!(pod_resources(&pod), of(110, None, 7 << 20));
        assert_eq!(resources(first(&pod)), of(100, Some(1000), 2 << 20));
    }
}
