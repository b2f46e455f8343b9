//! Whether a pod that was bound to the node may run on it, and whether new resources of a running one fit. Pure.
//!
//! The scheduler has decided the same before, but it may have been bypassed, or may not have known all.
//!
//! A pod waits for room that terminating pods will free, because rejecting it would fail a Job's pod for a brief
//! overlap. A pod that has started here is never rejected: its data may exist only on this node, and there may be no
//! server to replace it.

use std::cmp::Reverse;

use k8s_openapi::api::core::v1::{Container, Node, Pod, PodSpec, Taint};
use litek8s_pod_worker::{Failure, ResizePending};
use litek8s_podspec::{HostPort, PODS, QosClass, Resources};

use crate::eviction::Pressure;
use crate::pod::{is_critical, pod_spec};

/// What pods take of a node.
#[derive(Debug, Clone, Default)]
pub(crate) struct Demand {
    requests: Resources,
    ports: Vec<HostPort>,
}

impl Demand {
    pub(crate) fn of(pod: &Pod) -> Self {
        let Some(spec) = &pod.spec else { return Self::default() };
        let mut requests = litek8s_podspec::requests(spec);
        requests.set(PODS, 1);
        Self { requests, ports: litek8s_podspec::host_ports(spec) }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.requests.add(&other.requests);
        self.ports.extend_from_slice(&other.ports);
    }

    pub(crate) fn includes(&self, resource: &str) -> bool {
        self.requests.get(resource) > 0
    }

    /// Why this does not fit beside `used`.
    fn misfit(&self, used: &Self, allocatable: &Resources) -> Option<Failure> {
        let short = self.requests.iter().find_map(|(name, requested)| {
            let (used, capacity) = (used.requests.get(name), allocatable.get(name));
            let message = format!(
                "Node didn't have enough resource: {name}, requested: {requested}, used: {used}, capacity: {capacity}"
            );
            (requested > capacity.saturating_sub(used)).then(|| Failure::new(&format!("OutOf{name}"), message))
        });
        let taken = "Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports";
        short.or_else(|| {
            litek8s_podspec::conflicts(&self.ports, &used.ports).then(|| Failure::new("NodePorts", taken))
        })
    }
}

/// The node as admission sees it.
#[derive(Debug)]
pub(crate) struct Room<'a> {
    pub(crate) node: &'a Node,
    pub(crate) allocatable: &'a Resources,
    pub(crate) pressure: Pressure,
    /// Of the pods that go on, and of all pods, with those that are ending.
    pub(crate) staying: Demand,
    pub(crate) all: Demand,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Admit,
    /// It fits as soon as pods have ended that are ending now.
    Wait,
    Reject(Failure),
}

impl Room<'_> {
    /// A pod that has started here was admitted then. It is seen again if a power cut has damaged its checkpoint.
    pub(crate) fn admit(&self, pod: &Pod) -> Verdict {
        if has_started(pod) {
            return Verdict::Admit;
        }
        let demand = Demand::of(pod);
        let unfit = pod.spec.as_ref().and_then(|spec| self.unsuitable(spec, is_critical(pod)));
        match unfit.or_else(|| demand.misfit(&self.staying, self.allocatable)) {
            Some(why) => {
                Verdict::Reject(Failure { message: format!("Pod was rejected: {}", why.message), ..why })
            }
            None if demand.misfit(&self.all, self.allocatable).is_some() => Verdict::Wait,
            None => Verdict::Admit,
        }
    }

    fn unsuitable(&self, spec: &PodSpec, critical: bool) -> Option<Failure> {
        let taints = self.node.spec.as_ref().and_then(|node| node.taints.as_deref()).unwrap_or_default();
        // A node that was unreachable has this taint until a moment after its return.
        let mut untolerated = litek8s_podspec::untolerated(spec, taints, &["NoExecute"]);
        let best_effort = litek8s_podspec::qos_class(spec) == QosClass::BestEffort;
        let (reason, message) = if !litek8s_podspec::matches_node(spec, self.node) {
            (
                "NodeAffinity",
                "Predicate NodeAffinity failed: node(s) didn't match Pod's node affinity/selector",
            )
        } else if untolerated.any(|taint| !taint.key.starts_with("node.kubernetes.io/")) {
            (
                "TaintToleration",
                "Predicate TaintToleration failed: node(s) had taints that the pod didn't tolerate",
            )
        } else if self.pressure.disk && !critical {
            ("Evicted", "The node had condition: [DiskPressure]. ")
        } else if self.pressure.pids && !critical {
            ("Evicted", "The node had condition: [PIDPressure]. ")
        } else if self.pressure.memory && best_effort && !critical && !tolerates_memory_pressure(spec) {
            ("Evicted", "The node had condition: [MemoryPressure]. ")
        } else {
            return None;
        };
        Some(Failure::new(reason, message))
    }

    /// Why a running pod, which this room does not count, cannot have the resources of `pod` now.
    pub(crate) fn refuse_resize(&self, pod: &Pod) -> Option<ResizePending> {
        let demand = Demand { ports: Vec::new(), ..Demand::of(pod) };
        let never = demand.misfit(&Demand::default(), self.allocatable).map(|why| ("Infeasible", why));
        let (reason, why) =
            never.or_else(|| demand.misfit(&self.all, self.allocatable).map(|why| ("Deferred", why)))?;
        Some(Failure::new(reason, why.message))
    }
}

pub(crate) fn has_started(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(|status| status.start_time.is_some())
}

/// The pods of a DaemonSet do.
fn tolerates_memory_pressure(spec: &PodSpec) -> bool {
    let (key, effect) = ("node.kubernetes.io/memory-pressure".to_owned(), "NoSchedule".to_owned());
    let taint = Taint { key, effect, ..Taint::default() };
    spec.tolerations.iter().flatten().any(|toleration| litek8s_podspec::tolerates(toleration, &taint))
}

fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers))
}

/// Whether two revisions of a pod differ in its resources or those of a container.
pub(crate) fn is_resized(before: &Pod, after: &Pod) -> bool {
    pod_spec(before).resources != pod_spec(after).resources
        || containers(before).map(|one| &one.resources).ne(containers(after).map(|one| &one.resources))
}

/// The order in which resizes get room: those that need none, then by priority, then by QoS class.
pub(crate) fn resize_rank(allocated: &Demand, pod: &Pod) -> (bool, Reverse<(i32, QosClass)>) {
    let spec = pod_spec(pod);
    let grows = Demand::of(pod).requests.iter().any(|(name, amount)| amount > allocated.requests.get(name));
    (grows, Reverse((spec.priority.unwrap_or(0), litek8s_podspec::qos_class(spec))))
}

/// `pod` with the resources of `allocated`.
pub(crate) fn with_resources_of(allocated: &Pod, pod: &Pod) -> Pod {
    let mut pod = pod.clone();
    pod.spec.get_or_insert_default().resources.clone_from(&pod_spec(allocated).resources);
    let all = pod
        .spec
        .iter_mut()
        .flat_map(|spec| spec.init_containers.iter_mut().flatten().chain(&mut spec.containers));
    all.zip(containers(allocated)).for_each(|(one, had)| one.resources.clone_from(&had.resources));
    pod
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(cpu: &str, more: Value) -> Pod {
        let mut spec = json!({"containers": [{"name": "app", "resources": {"requests": {"cpu": cpu}}}]});
        spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap()
    }

    /// A node of two cores and three pods, of which one core stays in use and half of one is being freed.
    fn with_room(pressure: Pressure, test: impl FnOnce(&Room)) {
        let taints = json!([{"key": "node.kubernetes.io/unreachable", "effect": "NoExecute"}]);
        let node =
            serde_json::from_value(json!({"metadata": {"labels": {"a": "b"}}, "spec": {"taints": taints}}));
        let mut allocatable = Resources::default();
        allocatable.set("cpu", 2000);
        allocatable.set(PODS, 3);
        let web = json!({"initContainers": [{"name": "p", "restartPolicy": "Always", "ports": [{"containerPort": 80, "hostPort": 80}]}]});
        let staying = Demand::of(&pod("1", web));
        let mut all = staying.clone();
        all.add(&Demand::of(&pod("500m", json!({}))));
        test(&Room { node: &node.unwrap(), allocatable: &allocatable, pressure, staying, all });
    }

    fn reason(verdict: Verdict) -> String {
        let Verdict::Reject(failure) = verdict else { return format!("{verdict:?}") };
        failure.reason
    }

    #[test]
    fn a_pod_waits_for_room_that_is_being_freed_and_is_rejected_for_what_stays() {
        let port = json!({"containers": [{"name": "app", "ports": [{"containerPort": 1, "hostPort": 80}]}]});
        let gpu = json!({"containers": [{"name": "app", "resources": {"requests": {"a.io/gpu": "1"}}}]});
        with_room(Pressure::default(), |room| {
            for (cpu, more, expected) in [
                ("500m", json!({"nodeSelector": {"a": "b"}}), "Admit"),
                ("1", json!({}), "Wait"),
                ("1001m", json!({}), "OutOfcpu"),
                ("0", gpu, "OutOfa.io/gpu"),
                ("0", port, "NodePorts"),
                ("0", json!({"nodeSelector": {"a": "c"}}), "NodeAffinity"),
            ] {
                assert_eq!(reason(room.admit(&pod(cpu, more))), expected);
            }
        });
    }

    #[test]
    fn pressure_keeps_out_all_but_critical_pods_or_only_best_effort_ones() {
        let pods = [pod("0", json!({})), pod("1m", json!({})), pod("0", json!({"priority": 2_000_000_000}))];
        with_room(Pressure { memory: true, ..Pressure::default() }, |room| {
            assert_eq!(pods.each_ref().map(|pod| reason(room.admit(pod))), ["Evicted", "Admit", "Admit"]);
            let toleration = json!({"key": "node.kubernetes.io/memory-pressure", "operator": "Exists"});
            assert_eq!(room.admit(&pod("0", json!({"tolerations": [toleration]}))), Verdict::Admit);
        });
        for pressure in
            [Pressure { disk: true, ..Pressure::default() }, Pressure { pids: true, ..Pressure::default() }]
        {
            with_room(pressure, |room| {
                assert_eq!(
                    pods.each_ref().map(|pod| reason(room.admit(pod))),
                    ["Evicted", "Evicted", "Admit"]
                );
            });
        }
    }

    #[test]
    fn a_resize_is_deferred_if_it_could_fit_and_infeasible_if_not() {
        with_room(Pressure::default(), |room| {
            let refusal = |cpu| room.refuse_resize(&pod(cpu, json!({}))).map(|pending| pending.reason);
            assert_eq!(
                ["500m", "2", "3"].map(refusal),
                [None, Some("Deferred".into()), Some("Infeasible".into())]
            );
        });
        let (before, after) = (pod("1", json!({})), pod("2", json!({"activeDeadlineSeconds": 5})));
        let held = with_resources_of(&before, &after);
        assert!(is_resized(&before, &after) && !is_resized(&before, &held));
        assert_eq!(held.spec.unwrap().active_deadline_seconds, Some(5));
        let after = pod("1", json!({"resources": {"requests": {"cpu": "2"}}}));
        assert!(is_resized(&before, &after) && !is_resized(&before, &with_resources_of(&before, &after)));
    }

    #[test]
    fn resizes_that_free_room_come_first_and_then_those_of_the_more_important_pods() {
        let amounts = json!({"cpu": "2", "memory": "1Gi"});
        let guaranteed = json!({"resources": {"requests": amounts, "limits": amounts}});
        let pods = [
            pod("1m", json!({})),
            pod("2", json!({"priority": 1})),
            pod("2", guaranteed),
            pod("2", json!({})),
        ];
        let allocated = Demand::of(&pod("1", json!({})));
        assert!(pods.map(|pod| resize_rank(&allocated, &pod)).is_sorted_by(|a, b| a < b));
    }

    #[test]
    fn a_pod_that_has_started_is_never_rejected() {
        let mut pod = pod("2", json!({"nodeSelector": {"a": "c"}}));
        with_room(Pressure { disk: true, ..Pressure::default() }, |room| {
            assert_eq!(reason(room.admit(&pod)), "NodeAffinity");
            pod.status = serde_json::from_value(json!({"startTime": "2026-01-02T03:04:05Z"})).unwrap();
            assert_eq!(room.admit(&pod), Verdict::Admit);
        });
    }
}
