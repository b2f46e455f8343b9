//! The decisions of an autoscaler, with made-up pods and a made-up clock.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscalerSpec, HorizontalPodAutoscalerStatus};
use serde_json::{Value, json};

use super::decide::{Facts, Fault, Report, decide};
use super::history::History;

/// A target whose pods have the containers `app` and `proxy`, each of which requests 500m and 100Mi.
struct World {
    spec: Value,
    replicas: i32,
    pods: Vec<Value>,
    metrics: Result<Vec<Value>, String>,
    selector_fault: Option<Fault>,
    /// What the API answers to a write of the scale.
    write: Result<(), String>,
    now: Timestamp,
    history: History,
    status: HorizontalPodAutoscalerStatus,
    events: Vec<String>,
}

fn utilization(resource: &str, percent: i32) -> Value {
    json!({"type": "Resource", "resource": {"name": resource, "target": {"type": "Utilization", "averageUtilization": percent}}})
}

fn ago(now: Timestamp, seconds: i64) -> String {
    (now - SignedDuration::from_secs(seconds)).to_string()
}

impl World {
    /// An autoscaler for 50 % of CPU that does not stabilize, and pods that use so many millicores.
    fn new(millicores: &[i64]) -> Self {
        let target = json!({"kind": "Deployment", "name": "web"});
        let mut world = Self {
            spec: json!({"scaleTargetRef": target, "maxReplicas": 100, "metrics": [utilization("cpu", 50)]}),
            replicas: i32::try_from(millicores.len()).unwrap(),
            pods: Vec::new(),
            metrics: Ok(Vec::new()),
            selector_fault: None,
            write: Ok(()),
            now: Timestamp::from_second(1_800_000_000).unwrap(),
            history: History::default(),
            status: HorizontalPodAutoscalerStatus::default(),
            events: Vec::new(),
        };
        world.behave(json!({}), json!({}));
        world.load(millicores);
        world
    }

    /// Sets the rules for both directions, on top of ones without window and practically without a rate limit.
    fn behave(&mut self, up: Value, down: Value) {
        for (direction, given) in [("scaleUp", up), ("scaleDown", down)] {
            let policies = json!([{"type": "Pods", "value": 1000, "periodSeconds": 15}]);
            let mut rules = json!({"stabilizationWindowSeconds": 0, "policies": policies});
            json_patch::merge(&mut rules, &given);
            self.spec["behavior"][direction] = rules;
        }
    }

    /// Replaces the pods by ones that have been ready for an hour. A negative usage stands for no metrics.
    fn load(&mut self, millicores: &[i64]) {
        let container =
            |name| json!({"name": name, "resources": {"requests": {"cpu": "500m", "memory": "100Mi"}}});
        let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": ago(self.now, 3590)});
        let status = json!({"phase": "Running", "startTime": ago(self.now, 3600), "conditions": [ready]});
        let spec = json!({"containers": [container("app"), container("proxy")]});
        let mut metrics = Vec::new();
        self.pods.clear();
        for (index, cpu) in millicores.iter().enumerate() {
            let metadata = json!({"name": format!("web-{index}")});
            self.pods.push(json!({"metadata": metadata, "spec": spec, "status": status}));
            let containers = json!([
                {"name": "app", "usage": {"cpu": format!("{cpu}m"), "memory": "150Mi"}},
                {"name": "proxy", "usage": {"cpu": "0", "memory": "10Mi"}},
            ]);
            let sample = json!({"metadata": metadata, "timestamp": ago(self.now, 0), "window": "10s", "containers": containers});
            metrics.extend((*cpu >= 0).then_some(sample));
        }
        self.metrics = Ok(metrics);
    }

    /// Sets how many seconds ago a pod started, and since when it is ready or not.
    fn started(&mut self, pod: usize, start: i64, ready: &str, since: i64) {
        let ready = json!({"type": "Ready", "status": ready, "lastTransitionTime": ago(self.now, since)});
        self.pods[pod]["status"] =
            json!({"phase": "Running", "startTime": ago(self.now, start), "conditions": [ready]});
    }

    /// Lets time pass, spreads a load over the replicas, and syncs.
    fn after(&mut self, seconds: i64, millicores: i64) -> i32 {
        self.now += SignedDuration::from_secs(seconds);
        self.load(&vec![millicores / i64::from(self.replicas); usize::try_from(self.replicas).unwrap()]);
        self.sync()
    }

    /// Syncs once and returns the size of the target.
    fn sync(&mut self) -> i32 {
        let spec: HorizontalPodAutoscalerSpec = serde_json::from_value(self.spec.clone()).unwrap();
        let pods: Vec<_> = serde_json::from_value(json!(self.pods)).unwrap();
        let named = |sample: Value| {
            (sample["metadata"]["name"].as_str().unwrap().to_owned(), serde_json::from_value(sample).unwrap())
        };
        let facts = Facts {
            spec: &spec,
            replicas: self.replicas,
            selector_fault: self.selector_fault.clone(),
            pods: &pods,
            metrics: self.metrics.clone().map(|all| all.into_iter().map(named).collect()),
            downscale_stabilization: SignedDuration::from_mins(5),
            now: self.now,
        };
        let mut report = Report::new(self.status.clone(), self.now);
        if let Some(rescale) = decide(&facts, &mut self.history, &mut report) {
            report.rescaled(&rescale, self.write.clone(), &mut self.history);
            self.replicas = if self.write.is_ok() { rescale.to } else { rescale.from };
        }
        self.events =
            report.events.iter().map(|event| format!("{}: {}", event.reason, event.message)).collect();
        self.status = report.status;
        self.replicas
    }

    /// Status, reason and message of a condition.
    fn condition(&self, type_: &str) -> String {
        let found =
            self.status.conditions.iter().flatten().find(|condition| condition.type_ == type_).unwrap();
        format!("{} {}: {}", found.status, found.reason.as_ref().unwrap(), found.message.as_ref().unwrap())
    }

    #[track_caller]
    fn assert_condition(&self, type_: &str, start: &str) {
        assert!(self.condition(type_).starts_with(start), "{}", self.condition(type_));
    }
}

#[test]
fn a_cut_off_pod_and_its_stand_in_are_one_replica() {
    let mut world = World::new(&[-1, 900]);
    world.replicas = 1;
    assert_eq!(world.sync(), 1, "a pod without metrics dampens the change");
    world.pods[1]["metadata"]["annotations"] = json!({"litek8s.dev/stand-in-for": "web-0"});
    assert_eq!(world.sync(), 2);
}

#[test]
fn the_size_follows_usage_over_target_outside_of_the_tolerance() {
    for (millicores, size) in [
        ([1000; 4], 8),
        ([560; 4], 5),
        ([550; 4], 4),
        ([450; 4], 4),
        ([370; 4], 3),
        ([0; 4], 1),
        ([0, 0, 0, 2000], 4),
    ] {
        assert_eq!(World::new(&millicores).sync(), size, "{millicores:?}");
    }
    let mut world = World::new(&[520; 4]);
    world.behave(json!({"tolerance": "0.01"}), json!({"tolerance": "0.5"}));
    assert_eq!(world.sync(), 5);
    assert_eq!(world.after(15, 5 * 260), 5);
}

#[test]
fn a_rescale_is_reported_as_upstream_reports_it() {
    let mut world = World::new(&[900, 700]);
    assert_eq!(world.sync(), 4);
    let reason = "cpu resource utilization (percentage of request) above target";
    assert_eq!(world.events, [format!("SuccessfulRescale: New size: 4; reason: {reason}")]);
    world.assert_condition("AbleToScale", "True SucceededRescale");
    world.assert_condition("ScalingActive", "True ValidMetricFound");
    world.assert_condition("ScalingLimited", "False DesiredWithinRange");
    let status = json!(world.status);
    assert_eq!((&status["currentReplicas"], &status["desiredReplicas"]), (&json!(2), &json!(4)));
    let current = json!({"averageUtilization": 80, "averageValue": "800m"});
    assert_eq!(
        status["currentMetrics"],
        json!([{"type": "Resource", "resource": {"name": "cpu", "current": current}}])
    );

    world.after(15, 2000);
    let settled = world.status.clone();
    assert_eq!(world.after(15, 2000), 4);
    assert_eq!((&world.status, world.events.len()), (&settled, 0), "a steady load needs no write");
}

#[test]
fn average_values_and_single_containers_are_targets() {
    let by_value = json!({"type": "AverageValue", "averageValue": "40Mi"});
    let half = json!({"type": "Utilization", "averageUtilization": 50});
    let of_container = |container: &str, target: &Value| json!({"type": "ContainerResource", "containerResource": {"name": "memory", "container": container, "target": target}});
    for (metric, size) in [
        (json!({"type": "Resource", "resource": {"name": "memory", "target": by_value}}), 16),
        (utilization("memory", 40), 8),
        (of_container("app", &half), 12),
        (of_container("proxy", &by_value), 1),
        (of_container("absent", &half), 4),
    ] {
        let mut world = World::new(&[500; 4]);
        world.spec["metrics"] = json!([metric]);
        assert_eq!(world.sync(), size, "{metric}");
    }
}

#[test]
fn requests_are_those_of_containers_and_sidecars_or_of_the_pod() {
    let mut world = World::new(&[1000]);
    let init = |policy: Value| json!({"name": "i", "restartPolicy": policy, "resources": {"requests": {"cpu": "1"}}});
    world.pods[0]["spec"]["initContainers"] = json!([init(json!("Always")), init(Value::Null)]);
    assert_eq!(world.sync(), 1);
    world.pods[0]["spec"]["containers"][1]["resources"] = json!({});
    assert_eq!(world.sync(), 1);
    let message = "failed to get cpu utilization: missing request for cpu in container proxy of Pod web-0";
    assert!(world.condition("ScalingActive").ends_with(message), "{}", world.condition("ScalingActive"));
    world.pods[0]["spec"]["resources"] = json!({"requests": {"cpu": "0"}});
    assert_eq!(world.sync(), 1);
    world.pods[0]["spec"]["resources"] = json!({"requests": {"cpu": "400m"}});
    assert_eq!(world.sync(), 5);
}

#[test]
fn pods_without_metrics_only_dampen_a_change() {
    for (millicores, size) in [
        ([1500, 1500, -1, -1], 6),
        ([900, 900, -1, -1], 4),
        ([600, -1, -1, -1], 4),
        ([50, 50, 50, -1], 3),
        ([200, 200, -1, -1], 4),
        ([-1; 4], 4),
    ] {
        assert_eq!(World::new(&millicores).sync(), size, "{millicores:?}");
    }
}

#[test]
fn the_cpu_of_a_starting_pod_does_not_count() {
    // With the second pod the size is 8; as an idle pod it makes it 3.
    for (start, ready, since, size) in [
        (60, "False", 60, 3),
        (60, "True", 5, 3),
        (60, "True", 20, 8),
        (600, "False", 590, 3),
        (600, "False", 100, 8),
    ] {
        let mut world = World::new(&[1500, 2500]);
        world.started(1, start, ready, since);
        assert_eq!(world.sync(), size, "started {start} s ago, {ready} for {since} s");
    }
}

#[test]
fn pending_pods_count_as_idle_and_ended_ones_not_at_all() {
    let mut world = World::new(&[900, 0]);
    world.pods[1]["status"] = json!({"phase": "Pending"});
    assert_eq!(world.sync(), 2);
    let mut world = World::new(&[500, 500, 9000, 9000]);
    world.replicas = 2;
    world.pods[2]["status"]["phase"] = json!("Failed");
    world.pods[3]["metadata"]["deletionTimestamp"] = json!(ago(world.now, 1));
    assert_eq!(world.sync(), 2);
}

#[test]
fn the_highest_metric_wins_and_an_unknown_one_prevents_scaling_down() {
    let mut world = World::new(&[100; 4]);
    world.spec["metrics"] = json!([utilization("cpu", 50), utilization("memory", 40)]);
    assert_eq!(world.sync(), 8);

    let external =
        json!({"type": "External", "external": {"metric": {"name": "q"}, "target": {"type": "Value"}}});
    world.spec["metrics"] = json!([external, utilization("cpu", 50)]);
    assert_eq!(world.after(15, 100), 8);
    let refusal = "False FailedGetExternalMetric: the HPA was unable to compute the replica count: metrics of type External";
    world.assert_condition("ScalingActive", refusal);
    assert!(
        world.events[1].starts_with("FailedComputeMetricsReplicas: invalid metrics (1 invalid out of 2)")
    );
    assert_eq!(world.after(15, 8000), 16);
    assert_eq!(json!(world.status)["currentMetrics"][1]["resource"]["name"], "cpu");
}

#[test]
fn without_behavior_it_doubles_at_most_and_shrinks_after_five_minutes() {
    let mut world = World::new(&[0]);
    world.spec["behavior"] = Value::Null;
    assert_eq!([0, 15].map(|seconds| world.after(seconds, 6000)), [4, 8]);
    world.assert_condition("ScalingLimited", "True ScaleUpLimit");
    assert_eq!(world.after(15, 6000), 12);
    assert_eq!(world.after(299, 600), 12);
    world.assert_condition("AbleToScale", "True ScaleDownStabilized");
    assert_eq!(world.after(1, 600), 2);
    assert_eq!(world.events, ["SuccessfulRescale: New size: 2; reason: All metrics below target"]);

    // A new leader has no history.
    world.history = History::default();
    assert_eq!([0, 299, 1].map(|seconds| world.after(seconds, 0)), [2, 2, 1]);
}

#[test]
fn a_spike_shorter_than_the_window_is_not_followed() {
    let mut world = World::new(&[500; 2]);
    world.behave(json!({"stabilizationWindowSeconds": 60}), json!({}));
    assert_eq!([(0, 1000), (30, 9000)].map(|(seconds, load)| world.after(seconds, load)), [2, 2]);
    world.assert_condition("AbleToScale", "True ScaleUpStabilized");
    assert_eq!(world.after(30, 3000), 6);
}

#[test]
fn policies_limit_the_change_per_period() {
    let policies = json!([
        {"type": "Pods", "value": 4, "periodSeconds": 60}, {"type": "Percent", "value": 25, "periodSeconds": 60},
    ]);
    for (select, load, sizes) in [
        ("Max", 40_000, [14, 14, 18, 23]),
        ("Min", 40_000, [13, 13, 17, 21]),
        ("Max", 0, [6, 6, 2, 1]),
        ("Min", 0, [7, 7, 5, 3]),
        ("Disabled", 40_000, [10; 4]),
        ("Disabled", 0, [10; 4]),
    ] {
        let mut world = World::new(&[0; 10]);
        let rules = json!({"policies": policies, "selectPolicy": select});
        world.behave(rules.clone(), rules);
        assert_eq!([0, 59, 1, 60].map(|seconds| world.after(seconds, load)), sizes, "{select} at {load}m");
    }
}

#[test]
fn the_range_holds_even_without_metrics_and_zero_switches_it_off() {
    for (replicas, size) in [(9, 5), (1, 2), (3, 3), (0, 0)] {
        let mut world = World::new(&[]);
        (world.spec["minReplicas"], world.spec["maxReplicas"]) = (json!(2), json!(5));
        (world.replicas, world.metrics) = (replicas, Err("no node answers".to_owned()));
        assert_eq!(world.sync(), size);
    }
    let mut world = World::new(&[i64::MAX; 2]);
    assert_eq!(world.sync(), 100);
    world.assert_condition("ScalingLimited", "True TooManyReplicas");
    assert_eq!(world.after(15, 0), 1);
    world.assert_condition("ScalingLimited", "True TooFewReplicas");
    world.replicas = 0;
    world.sync();
    world.assert_condition("ScalingActive", "False ScalingDisabled");
}

#[test]
fn a_bad_selector_and_a_refused_write_change_nothing() {
    let mut world = World::new(&[1000; 2]);
    world.selector_fault = Some(Fault { reason: "AmbiguousSelector", message: "two".to_owned() });
    assert_eq!(world.sync(), 2);
    world.assert_condition("ScalingActive", "False AmbiguousSelector: two");

    (world.selector_fault, world.write) = (None, Err("denied".to_owned()));
    world.sync();
    world.assert_condition("AbleToScale", "False FailedUpdateScale");
    assert!(world.status.last_scale_time.is_none() && world.events[0].ends_with("error: denied"));
    let failing = world.status.clone();
    world.after(15, 2000);
    assert_eq!(world.status, failing, "the condition has been false since the first failure");
}
